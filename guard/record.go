package guard

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"skein.dev/skein/internal/lib/statefile"
)

// processRecord is the file of guarded processes, from which the next guard adopts them.
type processRecord struct {
	path string

	mu   sync.Mutex // guards the field below and the file
	data recordData
}

type recordData struct {
	BootID    string                     `json:"bootID"`
	Processes map[string]recordedProcess `json:"processes"`
}

type recordedProcess struct {
	processID
	Command string `json:"command"` // Command.digest of what it was started as
	// Sockets are the descriptors of those it was given.
	Sockets sockets `json:"sockets,omitempty"`
}

// openRecord reads the record in dir. That of another boot counts as empty: its processes are gone.
// So does one that cannot be decoded: only a power cut leaves such a file (package atomicfile).
func openRecord(dir, boot string) (*processRecord, error) {
	r := &processRecord{path: filepath.Join(dir, "guard-processes.json"), data: recordData{BootID: boot, Processes: map[string]recordedProcess{}}}
	var old recordData
	switch err := statefile.Read(r.path, &old); {
	case errors.Is(err, os.ErrNotExist), statefile.IsDamaged(err): // the record starts empty
	case err != nil:
		return nil, fmt.Errorf("read guard record: %w", err)
	case old.BootID == boot && old.Processes != nil:
		r.data = old
	}
	return r, nil
}

func (r *processRecord) findProcess(name string) (recordedProcess, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e, ok := r.data.Processes[name]
	return e, ok
}

func (r *processRecord) saveProcess(name string, e recordedProcess) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.data.Processes[name] = e
	if err := statefile.Write(r.path, r.data, statefile.Unsynced); err != nil {
		return fmt.Errorf("write guard record: %w", err)
	}
	return nil
}

// ErrRunning says that a guard of the same state directory runs already.
var ErrRunning = errors.New("a guard is running already")

// lockStateDir makes this process the only guard of dir until the file is closed or
// the process ends. The file is not inherited by what the guard executes.
func lockStateDir(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return nil, fmt.Errorf("make guard state directory: %w", err)
	}
	f, err := os.OpenFile(filepath.Join(dir, "guard.lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open guard lock: %w", err)
	}
	err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		err = ErrRunning
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", dir, err), f.Close())
	}
	return f, nil
}

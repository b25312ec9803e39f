// Package gate starts, calls and stops gates: the small processes that stand between a volume's
// engines and the network. A gate outlives its starter, and is found again by its directory.
//
// Its invariant: a directory has one gate at a time, and is free only when that one's engine has ended too.
package gate

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"skein.dev/skein/api/atomicfile"
)

// The errors that callers branch on.
var (
	// ErrRunning is wrapped when a directory is in use by a gate or its engine.
	ErrRunning = errors.New("in use by a running gate or its engine")
	// ErrNotRunning is wrapped when a directory has no gate.
	ErrNotRunning = errors.New("the gate does not run")
)

const (
	controlSocket = "control.sock"
	logFile       = "log"
	aliveFile     = "alive" // the gate has a record lock on it, for which the kernel names the process
	readyMark     = "ready"
	pollInterval  = 10 * time.Millisecond
)

// Role says which side of a volume a gate serves.
type Role string

// Config says how and where a gate runs.
type Config struct {
	// Program is a command that calls volume.RunGate.
	Program []string
	// Dir is an absolute path for the gate's sockets and log. It need not survive a boot.
	Dir string
}

// order is what a gate reads from its stdin.
type order struct {
	Role     Role
	Dir      string
	Settings json.RawMessage
	// IsChild says that the process works for the gate in Dir, and is none itself.
	IsChild bool
}

// Start starts a gate in a session of its own, and returns when it serves. A gate that fails to
// start, or is not ready when ctx ends, is killed.
func Start(ctx context.Context, cfg Config, role Role, settings any) error {
	if len(cfg.Program) == 0 || !filepath.IsAbs(cfg.Dir) {
		return errors.New("a gate needs a program and an absolute directory")
	}
	encoded, err := json.Marshal(settings)
	if err != nil {
		return fmt.Errorf("encode the gate's settings: %w", err)
	}
	cmd, ready, err := spawnProcess(ctx, cfg, order{Role: role, Dir: cfg.Dir, Settings: encoded})
	if err != nil {
		return fmt.Errorf("start the %s's gate: %w", role, err)
	}
	defer ready.Close()
	defer context.AfterFunc(ctx, func() { _ = ready.Close() })()
	mark, _ := io.ReadAll(ready) // anything else than the mark is a failure
	go func() { _ = cmd.Wait() }()
	if string(mark) == readyMark {
		return nil
	}
	_ = cmd.Process.Kill() // it may have ended
	if err := waitUntilFree(ctx, cfg.Dir); err != nil {
		return fmt.Errorf("start the %s's gate: %w", role, err)
	}
	log, _ := os.ReadFile(filepath.Join(cfg.Dir, logFile)) // the engine's messages, or a crash
	if !bytes.Contains(log, mark) {
		log = append(log, mark...)
	}
	why := cmp.Or(strings.TrimSpace(string(log)), "it ended without a message")
	return errors.Join(fmt.Errorf("start the %s's gate: %s", role, strings.ReplaceAll(why, "\n", "; ")), ctx.Err())
}

// spawnProcess returns the process, and the pipe on which it reports readyMark or its error.
func spawnProcess(ctx context.Context, cfg Config, o order) (*exec.Cmd, *os.File, error) {
	if err := atomicfile.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, nil, err
	}
	lock, err := Lock(cfg.Dir)
	if err != nil {
		return nil, nil, err
	}
	defer lock.Close()
	if err := os.Chmod(cfg.Dir, 0o700); err != nil { // who reaches the sockets reaches the data
		return nil, nil, err
	}
	path := filepath.Join(cfg.Dir, logFile)
	if err := atomicfile.Write(path, nil, 0o600); err != nil {
		return nil, nil, err
	}
	log, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return nil, nil, err
	}
	defer log.Close()
	stdin, err := json.Marshal(o)
	if err != nil {
		return nil, nil, err
	}
	ready, report, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	defer report.Close()
	cmd := exec.CommandContext(context.WithoutCancel(ctx), cfg.Program[0], cfg.Program[1:]...)
	cmd.Dir, cmd.Stdin, cmd.Stderr = "/", bytes.NewReader(stdin), log
	cmd.ExtraFiles = []*os.File{lock, report}
	// A second thread would only be woken for each request, and the default heap is 4 MiB.
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "GOGC=25")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return nil, nil, errors.Join(err, ready.Close())
	}
	return cmd, ready, nil
}

// Stop kills the gate in dir, if there is one, and waits until it and its engine have ended.
func Stop(ctx context.Context, dir string) error {
	return pollUntilDone(ctx, func() error {
		pid, err := FindPID(dir)
		if err == nil {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have ended
		}
		return checkFree(dir)
	})
}

// FindPID returns the process id of the gate in dir, also of one that hangs.
func FindPID(dir string) (int, error) {
	f, err := os.Open(filepath.Join(dir, aliveFile))
	if err != nil {
		return 0, fmt.Errorf("identify the gate: %w", err)
	}
	defer f.Close()
	lock := syscall.Flock_t{Type: syscall.F_WRLCK}
	switch err := syscall.FcntlFlock(f.Fd(), syscall.F_GETLK, &lock); {
	case err != nil:
		return 0, fmt.Errorf("identify the gate in %s: %w", dir, err)
	case lock.Type == syscall.F_UNLCK:
		return 0, fmt.Errorf("identify the gate in %s: %w", dir, ErrNotRunning)
	case lock.Pid <= 0:
		return 0, fmt.Errorf("the gate in %s runs in another PID namespace", dir)
	}
	return int(lock.Pid), nil
}

func waitUntilFree(ctx context.Context, dir string) error {
	return pollUntilDone(ctx, func() error { return checkFree(dir) })
}

// pollUntilDone calls try until it returns something else than ErrRunning.
func pollUntilDone(ctx context.Context, try func() error) error {
	for {
		err := try()
		if !errors.Is(err, ErrRunning) {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", err, ctx.Err())
		case <-time.After(pollInterval):
		}
	}
}

func checkFree(dir string) error {
	lock, err := Lock(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer lock.Close()
	return syscall.Flock(int(lock.Fd()), syscall.LOCK_UN) // a child that is being forked shares the file
}

// Lock takes a directory until the file is closed here and in all processes that inherit it.
// It wraps ErrRunning if the directory is taken.
func Lock(dir string) (*os.File, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = f.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			err = ErrRunning
		}
		return nil, fmt.Errorf("lock %s: %w", dir, err)
	}
	return f, nil
}

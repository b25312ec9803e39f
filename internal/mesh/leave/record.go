package leave

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/lib/statefile"
)

// leaveRecord says what a leave has changed in the mesh. Each part is written down
// before the change: however the process ends that makes them, the daemon finds out
// what to undo, or to complete (see FollowLeave).
type leaveRecord struct {
	Cordoned bool `json:"cordoned,omitempty"` // the Node was schedulable before
	Resigned bool `json:"resigned,omitempty"` // the Peer was marked as leaving
	// Final says that the peer's objects are being deleted: it cannot stay any more.
	Final bool `json:"final,omitempty"`
}

// readLeaveRecord returns the record in dataDir, nil if no leave is under way.
func readLeaveRecord(dataDir string) (*leaveRecord, error) {
	r := &leaveRecord{}
	err := statefile.Read(filepath.Join(dataDir, datadir.LeaveFile), r)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read leave progress: %w", err)
	}
	return r, nil
}

func (r *leaveRecord) writeRecord(dataDir string) error {
	if err := statefile.Write(filepath.Join(dataDir, datadir.LeaveFile), r, statefile.Synced|statefile.IfChanged); err != nil {
		return fmt.Errorf("save leave progress: %w", err)
	}
	return nil
}

func removeLeaveRecord(dataDir string) error {
	if err := atomicfile.Remove(filepath.Join(dataDir, datadir.LeaveFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the leave record: %w", err)
	}
	return nil
}

// progressKeeper writes down what taking a peer out has changed so far. nil says that
// it stays, and is what it was.
type progressKeeper func(ctx context.Context, r *leaveRecord) error

// keepIn writes progress down in the data directory of the peer that leaves.
func keepIn(dataDir string) progressKeeper {
	return func(_ context.Context, r *leaveRecord) error {
		if r == nil {
			return removeLeaveRecord(dataDir)
		}
		return r.writeRecord(dataDir)
	}
}

// undoneSoon is how long a leave waits for another one to end. The daemon undoes one that was cut
// off in less, if the mesh is well.
const undoneSoon = 5 * time.Second

// waitForLeaveLock is datadir.Lock for whoever says `skein leave` again after Ctrl-C, while the daemon
// undoes what the first one has begun.
func waitForLeaveLock(ctx context.Context, stateDir string) (release func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, undoneSoon)
	defer cancel()
	for {
		release, err = datadir.Lock(stateDir)
		if !errors.Is(err, datadir.ErrLocked) || sleep.For(ctx, 100*time.Millisecond) != nil {
			return release, err
		}
	}
}

// HasLeftByItself reports whether `skein leave` has taken the peer in dataDir out, or is at its last step.
func HasLeftByItself(dataDir string) bool {
	if r, err := readLeaveRecord(dataDir); err == nil && r != nil && r.Final { // first: it goes after the farewell is written
		return true
	}
	f, err := datadir.ReadFarewell(dataDir)
	return err == nil && f != nil && !f.Removed
}

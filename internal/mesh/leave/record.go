package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"k8s.io/client-go/rest"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/internal/host/datadir"
)

// leaveCheck is how often the daemon looks for a leave that was cut off.
const leaveCheck = 3 * time.Second

// leaveRecord says what a leave has changed in the mesh. Each part is written down
// before the change: however the process ends that makes them, the daemon finds out
// what to undo, or to complete (see followLeave).
type leaveRecord struct {
	Cordoned bool `json:"cordoned,omitempty"` // the Node was schedulable before
	Resigned bool `json:"resigned,omitempty"` // the Peer was marked as leaving
	// Final says that the peer's objects are being deleted: it cannot stay any more.
	Final bool `json:"final,omitempty"`
}

// readLeaveRecord returns the record in dataDir, nil if no leave is under way.
func readLeaveRecord(dataDir string) (*leaveRecord, error) {
	raw, err := os.ReadFile(filepath.Join(dataDir, datadir.LeaveFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil //nolint:nilnil // it stays
	}
	r := &leaveRecord{}
	if err == nil {
		err = json.Unmarshal(raw, r)
	}
	if err != nil {
		return nil, fmt.Errorf("read how far the leave has come: %w", err)
	}
	return r, nil
}

func (r *leaveRecord) write(dataDir string) error {
	raw, err := json.Marshal(r)
	if err == nil {
		err = datadir.ReplaceFile(filepath.Join(dataDir, datadir.LeaveFile), raw)
	}
	if err != nil {
		return fmt.Errorf("write down how far the leave has come: %w", err)
	}
	return nil
}

func removeLeaveRecord(dataDir string) error {
	if err := atomicfile.Remove(filepath.Join(dataDir, datadir.LeaveFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the record of the leave: %w", err)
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
		return r.write(dataDir)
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

// followLeave ends a `skein leave` that was cut off, by a signal, a power cut or the
// loss of all other peers: it makes the peer what it was before, or deletes the rest
// of its objects if some are gone already. It tries until that is done, also after
// the next start of the daemon.
func (p *peer) followLeave(ctx context.Context) error {
	for warned := false; sleep.For(ctx, leaveCheck) == nil; {
		err := p.endLeave(ctx)
		if err != nil && !warned {
			p.log.WarnContext(ctx, "a leave that was cut off is not undone yet, trying again", "err", err)
		}
		warned = err != nil
	}
	return nil
}

func (p *peer) endLeave(ctx context.Context) error {
	if r, err := readLeaveRecord(p.DataDir); r == nil {
		return err
	}
	release, err := datadir.Lock(p.StateDir)
	if errors.Is(err, datadir.ErrLocked) {
		return nil
	}
	if err != nil {
		return err
	}
	defer release()
	r, err := readLeaveRecord(p.DataDir) // as the other process has left it
	if r == nil {
		return err
	}
	l, err := newLeaving(p.helperConfigs(), string(p.record.Name), true)
	if err != nil {
		return err
	}
	l.progress, l.keep = *r, keepIn(p.DataDir)
	ctx, cancel := context.WithTimeout(ctx, undoWithin)
	defer cancel()
	if r.Final {
		if err := l.retryUntilDone(ctx, func(ctx context.Context) error {
			m, err := meshStatus(ctx, l.client)
			if err != nil || isReplaced(m, p.record.Name, p.record.ServerID, p.record.Next) {
				return err // the objects of that name are another machine's by now
			}
			return l.complete(ctx)
		}); err != nil {
			return err
		}
		if err := datadir.WriteFarewell(p.DataDir, &datadir.Farewell{Since: time.Now()}); err != nil {
			return err
		}
	} else if err := l.undo(ctx); err != nil {
		return err
	}
	p.log.InfoContext(ctx, "a leave that was cut off has been ended", "left", r.Final)
	return removeLeaveRecord(p.DataDir)
}

// helperConfigs returns how to speak to each other peer, and in the end to this one,
// which cannot write once it has no part in raft.
func (p *peer) helperConfigs() []*rest.Config {
	p.recordMu.Lock()
	others := p.record.Seeds
	p.recordMu.Unlock()
	var out []*rest.Config
	for _, other := range others {
		out = append(out, p.configForPeer(other))
	}
	return append(out, p.api.ClientConfig(selfUser))
}

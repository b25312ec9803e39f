package trial

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/guard"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/upgrade"
)

// Tester has the guard of that state directory try programs, when it is the peer's turn.
type Tester struct {
	StateDir string
	Turn     Turn
}

// Try implements upgrade.Tester.
func (t Tester) Try(ctx context.Context, next, previous string, within time.Duration) error {
	if trying, _, err := t.LastTrial(ctx); err != nil {
		return err
	} else if trying {
		return errors.New("it is already trying another binary") // and that one has the turn
	}
	if err := t.Turn.takeTurn(ctx, within); err != nil {
		return err
	}
	if err := guard.TryProgram(ctx, t.StateDir, guard.Trial{Program: next, Previous: previous, Within: within}); err != nil {
		return errors.Join(err, t.Turn.giveBack(ctx))
	}
	return nil
}

// LastTrial implements upgrade.Tester.
func (t Tester) LastTrial(ctx context.Context) (trying bool, failure string, err error) {
	r, err := guard.Ask(ctx, t.StateDir, guard.Look)
	if err != nil || r.Trial == nil {
		return false, "", err
	}
	return r.Trial.Failure == "", r.Trial.Failure, nil
}

var _ upgrade.Tester = Tester{}

// FindProgramPath returns the file from which this machine starts its peer. This process may run
// from another, which is being tried.
func FindProgramPath(stateDir string) (string, error) {
	cfg, err := guard.Load(filepath.Join(stateDir, datadir.GuardFile))
	if err == nil {
		return cfg.Daemon.Path, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	path, err := os.Executable() // it was started without a guard
	if err != nil {
		return "", fmt.Errorf("find own binary: %w", err)
	}
	return path, nil
}

// runsInstalledProgram reports whether this process runs the file from which the machine starts its peer.
func (p Prover) runsInstalledProgram() bool {
	path, err := FindProgramPath(p.StateDir)
	if err != nil {
		return false
	}
	same, err := datadir.IsSameFile(path, "/proc/self/exe")
	return err == nil && same
}

// Prover is the side of a trial that runs in the new program. All fields are required.
type Prover struct {
	StateDir string
	Version  string
	Turn     Turn
	// Kept is set once the guard will not go back to the program before.
	Kept *atomic.Bool
	// CheckWell returns why the peer does not do its work yet.
	CheckWell func() error
	// RenewPrograms has the guard, which is the process pid, become the one that comes with this program.
	RenewPrograms func(ctx context.Context, pid int, upgraded bool) error
	Log           *slog.Logger
}

// settleFor is the time for which a peer must have been well before it keeps a new program.
const settleFor = 3 * time.Second

// Run tells the guard that the program on trial works, once the peer has been well with
// it for a while; otherwise the guard takes the one before. Then the guard gets the program that
// comes with this one.
func (p Prover) Run(ctx context.Context) error {
	r, err := guard.Ask(ctx, p.StateDir, guard.Look)
	if errors.Is(err, guard.ErrNotRunning) {
		p.Kept.Store(p.runsInstalledProgram()) // else the next guard goes back to that
		<-ctx.Done()                           // the daemon starts one
		return nil
	}
	if err != nil {
		return err
	}
	tries := r.Trial != nil && r.Trial.Failure == ""
	if tries && p.waitUntilWell(ctx) != nil {
		return nil //nolint:nilerr // ctx has ended
	}
	// Before the program is kept: who upgrades the mesh sees that, and goes on with the next peer.
	if err := p.Turn.giveBack(ctx); err != nil {
		p.Log.DebugContext(ctx, "upgrades of other peers are blocked for a while", "err", err)
	}
	if r.Trial != nil && !tries {
		_ = os.Remove(r.Trial.Program) // it is large, and may be gone
	} else if tries {
		if err := guard.KeepProgram(ctx, p.StateDir); err != nil {
			return err
		}
		p.Log.InfoContext(ctx, "the peer is healthy with its new binary and keeps it", "version", p.Version)
	}
	p.Kept.Store(true)
	if err := p.RenewPrograms(ctx, r.PID, tries); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}

// waitUntilWell waits until the peer does its work, for settleFor without a break.
func (p Prover) waitUntilWell(ctx context.Context) error {
	var since time.Time
	last := ""
	for {
		switch err := p.CheckWell(); {
		case err == nil && since.IsZero():
			since = time.Now()
		case err == nil && time.Since(since) >= settleFor:
			return nil
		case err != nil:
			since = time.Time{}
			if err.Error() != last {
				last = err.Error()
				p.Log.InfoContext(ctx, "the peer is not healthy yet with its new binary", "reason", last)
			}
		}
		if err := sleep.For(ctx, 200*time.Millisecond); err != nil {
			return err
		}
	}
}

package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"time"

	corev1 "k8s.io/api/core/v1"
	genericapirequest "k8s.io/apiserver/pkg/endpoints/request"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/engine/programs"
	"skein.dev/skein/guard"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/link"
	"skein.dev/skein/raftstore"
	"skein.dev/skein/raftstore/fsm"
	"skein.dev/skein/upgrade"
)

// DescribeProgram says which version this program is, and which data it reads.
func DescribeProgram(version string) upgrade.Output {
	return upgrade.Output{
		Version: version, Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH,
		Data: upgrade.Data{FeatureLevel: fsm.MaxLevel, Formats: raftstore.Formats()},
	}
}

// makePrograms makes what replaces the program of this peer, and passes on what is for others.
func (p *peer) makePrograms() error {
	l, err := p.newLinks()
	if err != nil {
		return err
	}
	path, err := p.findProgramPath()
	if err != nil {
		return err
	}
	p.programs = upgrade.NewServer(upgrade.ServerConfig{
		Self: p.record.Name, Installation: upgrade.NewInstallation(path, DescribeProgram(p.version)), Tester: programTester{p.StateDir, p.upgradeTurn()},
		UsedLevel: p.usedLevel,
		Listener:  p.port.Listener(link.Program), Dial: p.dialByName(l, link.Program),
		User: func(r *http.Request) string {
			if u, ok := genericapirequest.UserFrom(r.Context()); ok {
				return u.GetName()
			}
			return ""
		},
		Log: p.log.With("component", "upgrade"),
	})
	return nil
}

// usedLevel returns the feature level of the store that the mesh uses.
func (p *peer) usedLevel() uint32 { return p.store.Status().FeatureLevel }

// findProgramPath returns the file from which this machine starts its peer. This process may run
// from another, which is being tried.
func (p *peer) findProgramPath() (string, error) {
	cfg, err := guard.Load(filepath.Join(p.StateDir, datadir.GuardFile))
	if err == nil {
		return cfg.Daemon.Path, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	path, err := os.Executable() // it was started without a guard
	if err != nil {
		return "", fmt.Errorf("find my own program: %w", err)
	}
	return path, nil
}

// runsInstalledProgram reports whether this process runs the file from which the machine starts its peer.
func (p *peer) runsInstalledProgram() bool {
	path, err := p.findProgramPath()
	if err != nil {
		return false
	}
	same, err := datadir.IsSameFile(path, "/proc/self/exe")
	return err == nil && same
}

func (p *peer) upgradeTurn() upgradeTurn {
	return upgradeTurn{p.store, p.record.Name, func() []*v1alpha1.Peer { return p.membership.listPeers() }} // which may be made later
}

// programTester has the guard of that state directory try programs, when it is the peer's turn.
type programTester struct {
	stateDir string
	turn     upgradeTurn
}

var _ upgrade.Tester = programTester{}

// Try implements upgrade.Tester.
func (t programTester) Try(ctx context.Context, next, previous string, within time.Duration) error {
	if trying, _, err := t.LastTrial(ctx); err != nil {
		return err
	} else if trying {
		return errors.New("it is just trying another program") // and that one has the turn
	}
	if err := t.turn.takeTurn(ctx, within); err != nil {
		return err
	}
	if err := guard.TryProgram(ctx, t.stateDir, guard.Trial{Program: next, Previous: previous, Within: within}); err != nil {
		return errors.Join(err, t.turn.giveBack(ctx))
	}
	return nil
}

// LastTrial implements upgrade.Tester.
func (t programTester) LastTrial(ctx context.Context) (trying bool, failure string, err error) {
	r, err := guard.Ask(ctx, t.stateDir, guard.Look)
	if err != nil || r.Trial == nil {
		return false, "", err
	}
	return r.Trial.Failure == "", r.Trial.Failure, nil
}

// settleFor is the time for which a peer must have been well before it keeps a new program.
const settleFor = 3 * time.Second

// proveProgram tells the guard that the program on trial works, once the peer has been well with
// it for a while; otherwise the guard takes the one before. Then the guard gets the program that
// comes with this one.
func (p *peer) proveProgram(ctx context.Context) error {
	r, err := guard.Ask(ctx, p.StateDir, guard.Look)
	if errors.Is(err, guard.ErrNotRunning) {
		p.programKept.Store(p.runsInstalledProgram()) // else the next guard goes back to that
		<-ctx.Done()                                  // keepGuard sees to it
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
	if err := p.upgradeTurn().giveBack(ctx); err != nil {
		p.log.DebugContext(ctx, "other peers are not upgraded for a while", "err", err)
	}
	if r.Trial != nil && !tries {
		_ = os.Remove(r.Trial.Program) // it is large, and may be gone
	} else if tries {
		if err := guard.KeepProgram(ctx, p.StateDir); err != nil {
			return err
		}
		p.log.InfoContext(ctx, "the peer is well with its new program and keeps it", "version", p.version)
	}
	p.programKept.Store(true)
	if err := p.renewPrograms(ctx, r.PID, tries); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}

// waitUntilWell waits until the peer does its work, for settleFor without a break.
func (n *node) waitUntilWell(ctx context.Context) error {
	var since time.Time
	last := ""
	for {
		switch err := n.checkWell(); {
		case err == nil && since.IsZero():
			since = time.Now()
		case err == nil && time.Since(since) >= settleFor:
			return nil
		case err != nil:
			since = time.Time{}
			if err.Error() != last {
				last = err.Error()
				n.log.InfoContext(ctx, "the peer is not well yet with its new program", "reason", last)
			}
		}
		if err := sleep.For(ctx, 200*time.Millisecond); err != nil {
			return err
		}
	}
}

// checkWell returns why the peer does not do its work yet.
func (n *node) checkWell() error {
	if !n.replicaVerified() {
		return errors.New("its data are not known to be those of the mesh")
	}
	for part, reason := range ReadFailures(n.Config) {
		return fmt.Errorf("%s does not run: %s", part, reason)
	}
	if n.APIOnly() {
		return nil
	}
	node, err := n.informers.Core().V1().Nodes().Lister().Get(string(n.record.Name))
	if err != nil {
		return fmt.Errorf("read own node: %w", err)
	}
	if node.Status.NodeInfo.KubeletVersion != n.version {
		return errors.New("its kubelet has not reported")
	}
	for _, c := range node.Status.Conditions {
		if c.Type == corev1.NodeReady && c.Status != corev1.ConditionTrue {
			return fmt.Errorf("its node is not ready: %s", c.Message)
		}
	}
	return nil
}

// renewPrograms unpacks the small programs that come with this one, and has the guard, which is the
// process pid, become that of them if it is another: after an upgrade. What it guards goes on.
func (n *node) renewPrograms(ctx context.Context, pid int, upgraded bool) error {
	if programs.IsCurrent(programs.Guard, fmt.Sprintf("/proc/%d/exe", pid)) {
		if !upgraded {
			return nil
		}
		e, err := newEngine(n.Config, "", nil)
		if err != nil {
			return err
		}
		return programs.Unpack(e.ProgramsDir())
	}
	exe, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find my own program: %w", err)
	}
	made, err := Prepare(ctx, n.Config, exe)
	if err != nil {
		return err
	}
	if err := made.Config.Save(filepath.Join(n.StateDir, datadir.GuardFile)); err != nil {
		return err
	}
	n.log.InfoContext(ctx, "the guard is replaced by that of this program")
	return guard.ReplaceGuard(ctx, n.StateDir, made.Guard)
}

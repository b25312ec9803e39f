package daemon

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"runtime"

	corev1 "k8s.io/api/core/v1"
	genericapirequest "k8s.io/apiserver/pkg/endpoints/request"

	"skein.dev/skein/engine/programs"
	"skein.dev/skein/guard"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/trial"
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
func (p *peer) makePrograms(context.Context) error {
	l, err := p.newLinks()
	if err != nil {
		return err
	}
	path, err := trial.FindProgramPath(p.StateDir)
	if err != nil {
		return err
	}
	turn := trial.Turn{Store: p.store, Self: p.record.Name, ListPeers: p.membership.ListPeers}
	p.prover = trial.Prover{
		StateDir: p.StateDir, Version: p.version, Turn: turn, Kept: &p.programKept,
		CheckWell: p.checkWell, RenewPrograms: p.renewPrograms, Log: p.log,
	}
	p.programs = upgrade.NewServer(upgrade.ServerConfig{
		Self: p.record.Name, Installation: upgrade.NewInstallation(path, DescribeProgram(p.version)), Tester: trial.Tester{StateDir: p.StateDir, Turn: turn},
		UsedLevel: func() uint32 { return p.store.Status().FeatureLevel },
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
		e, err := config.NewEngine(n.Config, "", nil)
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

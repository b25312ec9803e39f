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

// upgrader is a full peer's side of an upgrade.
type upgrader struct {
	server *upgrade.Server // replaces the program of this peer, and passes on what is for others
	prover trial.Prover    // keeps a new program if all is well
}

func newUpgrader(cp *controlPlane) (*upgrader, error) {
	l, err := newPeerDialer(cp.base, cp.peerIdentity)
	if err != nil {
		return nil, err
	}
	path, err := trial.FindProgramPath(cp.StateDir)
	if err != nil {
		return nil, err
	}
	turn := trial.Turn{Store: cp.store, Self: cp.record.Name, ListPeers: cp.membership.ListPeers}
	prover := trial.Prover{
		StateDir: cp.StateDir, Version: cp.version, Turn: turn, Kept: cp.programKept,
		CheckWell: cp.checkWell, RenewPrograms: cp.renewPrograms, Log: cp.log,
	}
	server := upgrade.NewServer(upgrade.ServerConfig{
		Self: cp.record.Name, Installation: upgrade.NewInstallation(path, DescribeProgram(cp.version)), Tester: trial.Tester{StateDir: cp.StateDir, Turn: turn},
		UsedLevel: func() uint32 { return cp.store.Status().FeatureLevel },
		Listener:  cp.port.Listener(link.Program), Dial: l.dialByName(cp.membership, link.Program),
		User: func(r *http.Request) string {
			if u, ok := genericapirequest.UserFrom(r.Context()); ok {
				return u.GetName()
			}
			return ""
		},
		Log: cp.log.With("component", "upgrade"),
	})
	return &upgrader{server: server, prover: prover}, nil
}

// checkWell returns why the peer does not do its work yet.
func (a *clusterAccess) checkWell() error {
	if !a.replicaVerified() {
		return errors.New("its data are not yet verified against the cluster")
	}
	for part, reason := range ReadFailures(a.Config) {
		return fmt.Errorf("%s is not running: %s", part, reason)
	}
	if a.APIOnly() {
		return nil
	}
	node, err := a.informers.Core().V1().Nodes().Lister().Get(string(a.record.Name))
	if err != nil {
		return fmt.Errorf("read own node: %w", err)
	}
	if node.Status.NodeInfo.KubeletVersion != a.version {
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
func (b *base) renewPrograms(ctx context.Context, pid int, upgraded bool) error {
	if programs.IsCurrent(programs.Guard, fmt.Sprintf("/proc/%d/exe", pid)) {
		if !upgraded {
			return nil
		}
		e, err := config.NewEngine(b.Config, "", nil)
		if err != nil {
			return err
		}
		return programs.Unpack(e.ProgramsDir())
	}
	exe, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find the running binary: %w", err)
	}
	made, err := Prepare(ctx, b.Config, exe)
	if err != nil {
		return err
	}
	if err := made.Config.Save(filepath.Join(b.StateDir, datadir.GuardFile)); err != nil {
		return err
	}
	b.log.InfoContext(ctx, "replacing the guard with this version's")
	return guard.ReplaceGuard(ctx, b.StateDir, made.Guard)
}

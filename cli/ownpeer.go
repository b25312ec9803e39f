//go:build linux && !clientonly

package cli

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/status"
	"skein.dev/skein/daemon"
	"skein.dev/skein/guard"
	"skein.dev/skein/lab"
)

// findPeerKubeconfig returns where this machine's peer keeps the administrator's
// kubeconfig, "" if there is none. It fails if only root may know.
func findPeerKubeconfig() (string, error) {
	if usual := daemon.DefaultConfig().Kubeconfig; fileExists(usual) {
		return usual, nil
	}
	c, err := loadOwnPeer()
	if errors.Is(err, fs.ErrPermission) {
		return "", err
	}
	if err == nil && fileExists(c.Kubeconfig) {
		return c.Kubeconfig, nil
	}
	return "", nil
}

// loadOwnPeer returns the settings of this machine's peer.
func loadOwnPeer() (daemon.Config, error) { return (&ownPeerFlags{}).loadPeer() }

// suggestCluster returns the hint for a user who has named no cluster.
func suggestCluster() string {
	if _, err := loadOwnPeer(); err == nil {
		return "`skein start` starts this machine's peer and rewrites its kubeconfig"
	}
	if labRuns() {
		return "a lab is running: export KUBECONFIG=$(skein lab kubeconfig)"
	}
	return "`skein up` creates a cluster, `skein join` joins one"
}

// labRuns says that the lab in the usual place has a peer that runs.
func labRuns() bool {
	l, err := (&labFlags{dir: defaultLab}).openLab(Config{})
	if err != nil {
		return false
	}
	s, err := l.Status()
	return err == nil && slices.ContainsFunc(s.Peers, func(p lab.PeerStatus) bool { return p.Processes > 0 })
}

// checkOwnMembership fails if this machine's peer has left the cluster or was removed from it.
func checkOwnMembership() error {
	if c, err := loadOwnPeer(); err == nil {
		return daemon.CheckMember(c.DataDir, member.Name(c.Name))
	}
	return nil
}

// findLocalPeer returns this machine's peer. It returns nil if there is none that the user may
// see, unless --data-dir names one.
func (p *ownPeerFlags) findLocalPeer() (*localPeer, error) {
	local, err := daemon.LoadLocal(p.findDataDir())
	if p.dataDir == "" && (errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission)) {
		return nil, nil //nolint:nilnil // most machines that ask are not peers
	}
	if err != nil {
		return nil, explainNoPeer(p.findDataDir(), err)
	}
	return &localPeer{
		Name: local.Name, ServerID: local.ServerID, Addresses: local.Addresses, APIs: local.APIs(), Others: local.Others,
		LogFile:      filepath.Join(local.DataDir, daemon.LogFile),
		checkMember:  func() error { return daemon.CheckMember(local.DataDir, member.Name(local.Name)) },
		lookAtDaemon: func(ctx context.Context) (*status.Daemon, bool) { return lookAtDaemon(ctx, local) },
	}, nil
}

// lookAtDaemon asks the guard of this machine's peer about the daemon, and reports whether that runs.
func lookAtDaemon(ctx context.Context, local *daemon.Local) (*status.Daemon, bool) {
	ctx, cancel := context.WithTimeout(ctx, hereTimeout)
	defer cancel()
	r, err := guard.Ask(ctx, local.StateDir, guard.Look)
	if err != nil {
		return &status.Daemon{State: "off"}, false
	}
	d := &status.Daemon{State: string(r.Daemon), Since: r.Since}
	if r.Daemon != guard.Running {
		if words, err := lastTroubles(filepath.Join(local.DataDir, daemon.LogFile), 1); err == nil && len(words) > 0 {
			d.LastWords = strings.TrimPrefix(words[0], "skein: ")
		}
	}
	return d, r.Daemon == guard.Running
}

// describeProgram returns the result of `skein version -o json`.
func describeProgram(version string) any { return daemon.DescribeProgram(version) }

package daemon

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"skein.dev/skein/internal/host/cgroups"
	"skein.dev/skein/internal/host/firewall"
	"skein.dev/skein/kubelet/volume"
	"skein.dev/skein/localdisk"
	"skein.dev/skein/network"
	"skein.dev/skein/network/nft"
)

// EndContainers kills all processes of the peer that c describes, containers
// and their shims included, and takes down what they had mounted. The guard
// and all that it started must have stopped.
func EndContainers(ctx context.Context, c Config) error {
	if c.APIOnly() {
		return nil // it started none
	}
	if strings.Trim(c.CgroupParent, "/") == "" {
		return errors.New("cgroup parent is the root: the peer's containers cannot be told from other processes")
	}
	// On a disk that fails the steps for volumes may, too. All is unmounted then all the same.
	errs := errors.Join(localdisk.ThawAll(c.volumesPath()), stopExternalPods(ctx, c))
	if err := cgroups.Kill(ctx, c.CgroupParent); err != nil {
		return errors.Join(errs, err)
	}
	errs = errors.Join(errs, volume.ReleaseDevices(filepath.Join(c.kubeletPath(), "pods")))
	if err := unbindAgentDirs(c, volume.UnmountBelow); err != nil {
		return errors.Join(errs, err)
	}
	return errors.Join(errs, unmountOwn(c), localdisk.DetachAll(c.volumesPath()))
}

// Clean removes what the peer's parts have written into the kernel.
func Clean(ctx context.Context, c Config) error {
	if c.APIOnly() {
		return nil
	}
	r, err := loadRecord(c.DataDir)
	if err != nil {
		return err
	}
	datapath, err := network.ChooseDatapath(network.ProxyUserspace) // the mode that needs least
	if err != nil {
		return err
	}
	datapath.Proxy = "" // all modes are others
	n, err := network.New(network.Config{
		Peer: r.Name, Peers: &network.Feed{}, Datapath: datapath, ClusterCIDRs: r.Settings.ClusterCIDRs, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return err
	}
	e, err := newEngine(c, "", nil)
	if err != nil {
		return err
	}
	err = e.Clean(ctx, c.ownPodLabels()) // while it has the network's configuration
	if !datapath.NoNftables {
		err = errors.Join(err, nft.NewFilter("").Clean(ctx), nft.WriteRelays("", nil))
	}
	err = errors.Join(err, firewall.New(firewall.Config{Pods: r.Settings.ClusterCIDRs}).Clean(ctx))
	return errors.Join(err, n.Clean(ctx), cleanOtherProxyModes(ctx, datapath), network.RemoveCNIConfig(e.CNIConfDir()))
}

// RemoveTree removes path and all below it. A directory on which a file system is mounted
// stays, and is empty then.
func RemoveTree(path string) error {
	err := os.RemoveAll(path)
	if errors.Is(err, unix.EBUSY) {
		if left, readErr := os.ReadDir(path); readErr == nil && len(left) == 0 {
			return nil
		}
	}
	return err
}

package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/guard"
	"skein.dev/skein/internal/host/cgroups"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/firewall"
	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/network"
	"skein.dev/skein/network/nft"
)

// followDropIns keeps the runtime handlers of the embedded containerd as its drop-ins say. What
// is wrong in those is a trouble of the Node.
func (n *node) followDropIns(ctx context.Context) error {
	restart := func(ctx context.Context) error {
		_, err := guard.Ask(ctx, n.StateDir, guard.RestartEngine)
		return err
	}
	return n.engine.FollowDropIns(ctx, restart, n.troubles.reporterFor("drop-ins"))
}

// listPodLabels returns the labels by which this peer's pods are known in a container engine.
func listPodLabels(c Config) map[string]string { return map[string]string{cri.LabelNode: c.Name} }

// checkEngineChange refuses another engine while pods of the one before run: the new one would
// start them a second time.
func (c *Config) checkEngineChange(before Config) error {
	was, err := newEngine(before, "", nil)
	if err != nil {
		return nil //nolint:nilerr // no pod was started with it
	}
	is, err := newEngine(*c, "", nil)
	if err != nil || is.Endpoint() == was.Endpoint() {
		return err
	}
	if cgroups.HasProcesses(path.Join(c.CgroupParent, "kubepods")) {
		return hint.Add(fmt.Errorf("runtime-endpoint: pods still run in %s", cmp.Or(before.RuntimeEndpoint, "the embedded containerd")), "say `skein stop --all` first")
	}
	return nil
}

// Clean removes what the peer's parts have written into the kernel.
func Clean(ctx context.Context, c Config) error {
	if c.APIOnly() {
		return nil
	}
	r, err := datadir.LoadRecord(c.DataDir)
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
	err = e.Clean(ctx, listPodLabels(c)) // while it has the network's configuration
	if !datapath.NoNftables {
		err = errors.Join(err, nft.NewFilter("").Clean(ctx), nft.WriteRelays("", nil))
	}
	err = errors.Join(err, firewall.New(firewall.Config{Pods: r.Settings.ClusterCIDRs}).Clean(ctx))
	return errors.Join(err, n.Clean(ctx), cleanOtherProxyModes(ctx, datapath), network.RemoveCNIConfig(e.CNIConfDir()))
}

// ProbeEngine returns why the container engine of another program does not answer or could
// run no pod, if c names one. The embedded one comes with the peer.
func ProbeEngine(ctx context.Context, c Config) error {
	if c.RuntimeEndpoint == "" {
		return nil
	}
	e, err := ContainerEngine(c)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if err := e.Probe(ctx); err != nil {
		return hint.Add(fmt.Errorf("no container engine answers at --runtime-endpoint: %w", err), "start it, or leave the flag out: skein has containerd in it")
	}
	return e.CheckSettings(ctx)
}

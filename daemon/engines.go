package daemon

import (
	"context"
	"errors"
	"log/slog"

	"skein.dev/skein/guard"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/firewall"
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
	e, err := config.NewEngine(c, "", nil)
	if err != nil {
		return err
	}
	err = e.Clean(ctx, config.ListPodLabels(c)) // while it has the network's configuration
	if !datapath.NoNftables {
		err = errors.Join(err, nft.NewFilter("").Clean(ctx), nft.WriteRelays("", nil))
	}
	err = errors.Join(err, firewall.New(firewall.Config{Pods: r.Settings.ClusterCIDRs}).Clean(ctx))
	return errors.Join(err, n.Clean(ctx), cleanOtherProxyModes(ctx, datapath), network.RemoveCNIConfig(e.CNIConfDir()))
}

// replaceEngine has the guard replace a containerd that hangs. The containers go on.
func (c nodeConfig) replaceEngine(ctx context.Context) {
	if !c.engine.Embedded() {
		return
	}
	if _, err := guard.Ask(ctx, c.StateDir, guard.ReplaceEngine); err != nil {
		c.log.WarnContext(ctx, "containerd is not responding and cannot be restarted", "err", err)
		return
	}
	c.log.ErrorContext(ctx, "containerd is not responding, restarting it")
}

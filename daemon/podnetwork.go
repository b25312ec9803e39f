package daemon

import (
	"context"
	"path/filepath"

	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/link/presence"
	"skein.dev/skein/network"
)

// makeNetwork makes the pod network, which also tells the container runtime how pods
// join it, and the part that lets it through the machine's firewall.
func (n *node) makeNetwork() (err error) {
	c := network.Config{
		Peer: n.record.Name, Peers: n.feed, Addresses: n.Addresses, ClusterCIDRs: n.ClusterCIDRs, Local: n.record.Settings.DNSAddresses(),
		Overlay: network.Overlay(n.Overlay), ReportMTU: func(mtu int) { n.uplink.Change(func(u *presence.Uplink) { u.MTU = int32(mtu) }) },
		CNI:             &network.CNIConfig{Dir: n.engine.CNIConfDir(), Version: n.engine.CNIVersion(), Ranges: n.record.PodCIDRs, DataDir: filepath.Join(n.DataDir, datadir.NetworkDir)},
		ReplicaVerified: n.replicaVerified, Log: n.log.With("component", "network"), Datapath: n.datapath, ServiceCIDRs: n.ServiceCIDRs,
	}
	if c.Overlay == network.OverlayWireGuard {
		if c.WireGuardKey, err = network.EnsureWireGuardKey(filepath.Join(n.DataDir, datadir.WireGuardKeyFile)); err != nil {
			return parts.Fatal(err)
		}
		n.uplink.Change(func(u *presence.Uplink) { u.WireGuardKey = c.WireGuardKey.String() })
	}
	n.network, err = network.New(c)
	n.firewall = newHostFirewall(n)
	return err
}

// sayUplink tells the full peers of the worker's uplink until ctx ends.
func (w *worker) sayUplink(ctx context.Context) error {
	w.uplink.Follow(ctx, func(u presence.Uplink) { w.peers.ChangeHello(func(h *presence.Hello) { h.Uplink = u }) })
	return nil
}

package daemon

import (
	"context"
	"path/filepath"

	"skein.dev/skein/dnsaddon"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/host/podprobe"
	"skein.dev/skein/link/presence"
	"skein.dev/skein/network"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/userspace"
	"skein.dev/skein/proxy"
)

// nodeNetwork is what connects the pods of a node, and what they ask at once.
type nodeNetwork struct {
	datapath  network.Datapath
	network   *network.Network
	firewall  *hostFirewall
	proxy     *proxy.Proxy
	forwarder *userspace.Forwarder // nil: the kernel forwards services
	hostPorts *lb.Feed             // from kubelet to proxy
	policies  podPolicies
	dns       *dnsaddon.DNS
	podProbe  *podprobe.Probe
}

func newNodeNetwork(ctx context.Context, c nodeConfig) (*nodeNetwork, error) {
	datapath, err := network.ChooseDatapath(c.ProxyMode)
	if err != nil {
		return nil, err
	}
	pods, err := newPodNetwork(c, datapath)
	if err != nil {
		return nil, err
	}
	wall, hostPorts := newHostFirewall(c, pods, datapath), &lb.Feed{}
	services, forwarder, err := newProxy(ctx, c, datapath, wall.Keeper, hostPorts)
	if err != nil {
		return nil, err
	}
	policies, err := newPodPolicies(ctx, c, datapath)
	if err != nil {
		return nil, err
	}
	dns, err := newDNS(ctx, c.clusterAccess)
	if err != nil {
		return nil, err
	}
	probe, err := newPodProbe(c.clusterAccess, pods, datapath)
	if err != nil {
		return nil, err
	}
	return &nodeNetwork{
		datapath: datapath, network: pods, firewall: wall, proxy: services, forwarder: forwarder, hostPorts: hostPorts,
		policies: policies, dns: dns, podProbe: probe,
	}, nil
}

// newPodNetwork makes the pod network, which also tells the container runtime how pods
// join it.
func newPodNetwork(n nodeConfig, datapath network.Datapath) (_ *network.Network, err error) {
	c := network.Config{
		Peer: n.record.Name, Peers: n.feed, Addresses: n.Addresses, ClusterCIDRs: n.ClusterCIDRs, Local: n.record.Settings.DNSAddresses(),
		Overlay: network.Overlay(n.Overlay), ReportMTU: func(mtu int) { n.uplink.Change(func(u *presence.Uplink) { u.MTU = int32(mtu) }) },
		CNI:             &network.CNIConfig{Dir: n.engine.CNIConfDir(), Version: n.engine.CNIVersion(), Ranges: n.record.PodCIDRs, DataDir: filepath.Join(n.DataDir, datadir.NetworkDir)},
		ReplicaVerified: n.replicaVerified, Log: n.log.With("component", "network"), Datapath: datapath, ServiceCIDRs: n.ServiceCIDRs,
	}
	if c.Overlay == network.OverlayWireGuard {
		if c.WireGuardKey, err = network.EnsureWireGuardKey(filepath.Join(n.DataDir, datadir.WireGuardKeyFile)); err != nil {
			return nil, parts.Fatal(err)
		}
		n.uplink.Change(func(u *presence.Uplink) { u.WireGuardKey = c.WireGuardKey.String() })
	}
	return network.New(c)
}

// sayUplink tells the full peers of the worker's uplink until ctx ends.
func (w *worker) sayUplink(ctx context.Context) error {
	w.uplink.Follow(ctx, func(u presence.Uplink) { w.peers.ChangeHello(func(h *presence.Hello) { h.Uplink = u }) })
	return nil
}

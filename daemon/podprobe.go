package daemon

import "skein.dev/skein/internal/host/podprobe"

// newPodProbe returns the probe of pods' traffic for a node whose pod network has been made.
func newPodProbe(n *node) (*podprobe.Probe, error) {
	return podprobe.New(podprobe.Config{
		Cluster: podprobe.Cluster{
			Name: n.record.Name, PodCIDRs: n.record.PodCIDRs, ClusterCIDRs: n.ClusterCIDRs,
			DNS: n.record.Settings.DNSAddresses(), Domain: n.ClusterDomain,
			APIPort: uint16(n.Port), GuardPort: uint16(n.GuardPort), NoMasquerade: n.datapath.NoNftables,
		},
		Off: !n.PodProbe, Version: n.version, Network: n.network, Peers: n.feed, View: n.view,
		Client: n.client, Informers: n.informers, Log: n.log.With("component", "pod-probe"),
	})
}

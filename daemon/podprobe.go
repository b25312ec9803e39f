package daemon

import (
	"skein.dev/skein/internal/host/podprobe"
	"skein.dev/skein/network"
)

// newPodProbe returns the probe of pods' traffic.
func newPodProbe(a *clusterAccess, pods *network.Network, datapath network.Datapath) (*podprobe.Probe, error) {
	return podprobe.New(podprobe.Config{
		Cluster: podprobe.Cluster{
			Name: a.record.Name, PodCIDRs: a.record.PodCIDRs, ClusterCIDRs: a.ClusterCIDRs,
			DNS: a.record.Settings.DNSAddresses(), Domain: a.ClusterDomain,
			APIPort: uint16(a.Port), GuardPort: uint16(a.GuardPort), NoMasquerade: datapath.NoNftables,
		},
		Off: !a.PodProbe, Version: a.version, Network: pods, Peers: a.feed, View: a.view,
		Client: a.client, Informers: a.informers, Log: a.log.With("component", "pod-probe"),
	})
}

package config

import (
	"cmp"
	"context"
	"fmt"

	"skein.dev/skein/engine"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/preflight"
	"skein.dev/skein/internal/host/teardown"
	"skein.dev/skein/internal/mesh/join"
)

// The other packages under internal/ do not know Config. Each gets the few settings that it needs.

// DescribeMachine returns the settings for the mesh's protocols.
func DescribeMachine(c Config) datadir.Machine {
	return datadir.Machine{
		Name: c.Name, DataDir: c.DataDir, StateDir: c.StateDir, Kubeconfig: c.Kubeconfig,
		Addresses: c.Addresses, FoundAddresses: c.foundAddresses, Port: c.Port, Zone: c.Zone, APIOnly: c.APIOnly(), Declines: listDeclinedRoles(c),
	}
}

// ForPreflight returns the settings for the checks of the machine.
func ForPreflight(c Config) preflight.Config {
	return preflight.Config{
		Machine: DescribeMachine(c), GuardPort: c.GuardPort, NodePort: c.NodePort, ServiceCIDRs: c.ServiceCIDRs,
		Overlay: c.Overlay, ProxyMode: c.ProxyMode, ManageFirewall: c.ManageFirewall, DiskReserve: c.computeDiskReserve,
		CheckVolumes: func() error { return checkVolumesDir(c.VolumesDir) },
		ProbeEngine:  func(ctx context.Context) error { return ProbeEngine(ctx, c) },
	}
}

// ForTeardown returns the settings for taking the peer off the machine.
func ForTeardown(c Config) teardown.Config {
	t := teardown.Config{
		Machine: DescribeMachine(c), CgroupParent: c.CgroupParent, VolumesDir: FindVolumesDir(c), VolumeDirs: ListVolumeDirs(c),
		Engine: func() (*engine.Engine, error) { return ContainerEngine(c) },
	}
	if c.RuntimeEndpoint != "" {
		t.ExternalPods = ListPodLabels(c)
	}
	return t
}

// ExtractSettings returns those of c's settings that all peers share.
func ExtractSettings(c Config) datadir.Settings {
	return datadir.Settings{
		ClusterCIDRs: c.ClusterCIDRs, ServiceCIDRs: c.ServiceCIDRs, ClusterDomain: c.ClusterDomain,
		Overlay: c.Overlay, FencingTime: c.FencingTime.String(), NodePorts: c.NodePorts,
	}
}

// AdoptSettings puts the cluster-wide settings in the place of the peer's own flags.
func AdoptSettings(c *Config, s datadir.Settings) {
	c.ClusterCIDRs, c.ServiceCIDRs, c.ClusterDomain, c.Overlay = s.ClusterCIDRs, s.ServiceCIDRs, s.ClusterDomain, s.Overlay
	c.FencingTime, c.NodePorts = s.LeaseTime(), cmp.Or(s.NodePorts, datadir.DefaultNodePorts)
}

// ForJoin returns the settings for joining a cluster.
func ForJoin(c Config) join.Applicant {
	return join.Applicant{
		Config: ForPreflight(c), Wanted: ExtractSettings(c), Given: c.given, VIP: c.VIP,
		Volumes: func() string {
			if n := CountVolumes(c); n > 0 {
				return fmt.Sprintf("%d in %s", n, FindVolumesDir(c))
			}
			return ""
		},
		SaveConfig: func(m datadir.Machine, s datadir.Settings) error {
			joined := c
			joined.DataDir, joined.Kubeconfig = m.DataDir, m.Kubeconfig
			AdoptSettings(&joined, s)
			return joined.Save()
		},
	}
}

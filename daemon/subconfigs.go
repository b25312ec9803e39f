package daemon

import (
	"cmp"
	"context"
	"fmt"

	"skein.dev/skein/engine"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/preflight"
	"skein.dev/skein/internal/host/teardown"
	"skein.dev/skein/internal/mesh/join"
)

// The packages under internal/ do not know Config. Each gets the few settings that it goes by.

// machine returns the settings for the mesh's protocols.
func (c Config) machine() datadir.Machine {
	return datadir.Machine{
		Name: c.Name, DataDir: c.DataDir, StateDir: c.StateDir, Kubeconfig: c.Kubeconfig,
		Addresses: c.Addresses, FoundAddresses: c.foundAddresses, Port: c.Port, Zone: c.Zone, APIOnly: c.APIOnly(), Declines: c.declinedRoles(),
	}
}

func (c Config) forPreflight() preflight.Config {
	return preflight.Config{
		Machine: c.machine(), GuardPort: c.GuardPort, NodePort: c.NodePort, ServiceCIDRs: c.ServiceCIDRs,
		Overlay: c.Overlay, ProxyMode: c.ProxyMode, ManageFirewall: c.ManageFirewall, DiskReserve: c.diskReserve,
		CheckVolumes: func() error { return checkVolumesDir(c.VolumesDir) },
		ProbeEngine:  func(ctx context.Context) error { return ProbeEngine(ctx, c) },
	}
}

func (c Config) forTeardown() teardown.Config {
	t := teardown.Config{
		Machine: c.machine(), CgroupParent: c.CgroupParent, VolumesDir: c.volumesPath(), VolumeDirs: c.listVolumeDirs(),
		Engine: func() (*engine.Engine, error) { return ContainerEngine(c) },
	}
	if c.RuntimeEndpoint != "" {
		t.ExternalPods = c.ownPodLabels()
	}
	return t
}

// sharedSettings returns those of c's settings that all peers share.
func (c Config) sharedSettings() datadir.Settings {
	return datadir.Settings{
		ClusterCIDRs: c.ClusterCIDRs, ServiceCIDRs: c.ServiceCIDRs, ClusterDomain: c.ClusterDomain,
		Overlay: c.Overlay, FencingTime: c.FencingTime.String(), NodePorts: c.NodePorts,
	}
}

// adoptSettings puts the cluster-wide settings in the place of the peer's own flags.
func (c *Config) adoptSettings(s datadir.Settings) {
	c.ClusterCIDRs, c.ServiceCIDRs, c.ClusterDomain, c.Overlay = s.ClusterCIDRs, s.ServiceCIDRs, s.ClusterDomain, s.Overlay
	c.FencingTime, c.NodePorts = s.LeaseTime(), cmp.Or(s.NodePorts, datadir.DefaultNodePorts)
}

// keyringDir returns the directory of the peer's certificates and authorities.
func (c Config) keyringDir() identity.Dir { return c.machine().Keys() }

func (c Config) forJoin() join.Applicant {
	return join.Applicant{
		Config: c.forPreflight(), Wanted: c.sharedSettings(), Given: c.given, VIP: c.VIP,
		Volumes: func() string {
			if n := CountVolumes(c); n > 0 {
				return fmt.Sprintf("%d in %s", n, c.volumesPath())
			}
			return ""
		},
		SaveConfig: func(m datadir.Machine, s datadir.Settings) error {
			joined := c
			joined.DataDir, joined.Kubeconfig = m.DataDir, m.Kubeconfig
			joined.adoptSettings(s)
			return joined.Save()
		},
	}
}

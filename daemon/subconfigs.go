package daemon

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

// The packages under internal/ do not know Config. Each gets the few settings that it goes by.

// describeMachine returns the settings for the mesh's protocols.
func describeMachine(c Config) datadir.Machine {
	return datadir.Machine{
		Name: c.Name, DataDir: c.DataDir, StateDir: c.StateDir, Kubeconfig: c.Kubeconfig,
		Addresses: c.Addresses, FoundAddresses: c.foundAddresses, Port: c.Port, Zone: c.Zone, APIOnly: c.APIOnly(), Declines: listDeclinedRoles(c),
	}
}

func forPreflight(c Config) preflight.Config {
	return preflight.Config{
		Machine: describeMachine(c), GuardPort: c.GuardPort, NodePort: c.NodePort, ServiceCIDRs: c.ServiceCIDRs,
		Overlay: c.Overlay, ProxyMode: c.ProxyMode, ManageFirewall: c.ManageFirewall, DiskReserve: c.computeDiskReserve,
		CheckVolumes: func() error { return checkVolumesDir(c.VolumesDir) },
		ProbeEngine:  func(ctx context.Context) error { return ProbeEngine(ctx, c) },
	}
}

func forTeardown(c Config) teardown.Config {
	t := teardown.Config{
		Machine: describeMachine(c), CgroupParent: c.CgroupParent, VolumesDir: findVolumesDir(c), VolumeDirs: listVolumeDirs(c),
		Engine: func() (*engine.Engine, error) { return ContainerEngine(c) },
	}
	if c.RuntimeEndpoint != "" {
		t.ExternalPods = listPodLabels(c)
	}
	return t
}

// extractSettings returns those of c's settings that all peers share.
func extractSettings(c Config) datadir.Settings {
	return datadir.Settings{
		ClusterCIDRs: c.ClusterCIDRs, ServiceCIDRs: c.ServiceCIDRs, ClusterDomain: c.ClusterDomain,
		Overlay: c.Overlay, FencingTime: c.FencingTime.String(), NodePorts: c.NodePorts,
	}
}

// adoptSettings puts the cluster-wide settings in the place of the peer's own flags.
func adoptSettings(c *Config, s datadir.Settings) {
	c.ClusterCIDRs, c.ServiceCIDRs, c.ClusterDomain, c.Overlay = s.ClusterCIDRs, s.ServiceCIDRs, s.ClusterDomain, s.Overlay
	c.FencingTime, c.NodePorts = s.LeaseTime(), cmp.Or(s.NodePorts, datadir.DefaultNodePorts)
}

func forJoin(c Config) join.Applicant {
	return join.Applicant{
		Config: forPreflight(c), Wanted: extractSettings(c), Given: c.given, VIP: c.VIP,
		Volumes: func() string {
			if n := CountVolumes(c); n > 0 {
				return fmt.Sprintf("%d in %s", n, findVolumesDir(c))
			}
			return ""
		},
		SaveConfig: func(m datadir.Machine, s datadir.Settings) error {
			joined := c
			joined.DataDir, joined.Kubeconfig = m.DataDir, m.Kubeconfig
			adoptSettings(&joined, s)
			return joined.Save()
		},
	}
}

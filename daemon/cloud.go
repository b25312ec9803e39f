package daemon

import (
	"skein.dev/skein/cloud"
	"skein.dev/skein/controllers"
	"skein.dev/skein/network"
)

// selectControllers returns the controllers that run while this peer has their role. In a cloud our own
// load balancers run only if they are named: a Service that the cloud is to keep inside would be open
// at the machines' public addresses until the cloud has answered.
func selectControllers(c Config) (controllers.Selection, error) {
	s, err := controllers.Select(c.Controllers)
	if err == nil && c.Cloud.Name != "" {
		s.DisableUnlessNamed(controllers.LoadBalancers)
	}
	return s, err
}

// makeCloud makes the controllers of a cloud provider that is not external.
func (p *peer) makeCloud(selection controllers.Selection) (err error) {
	if !p.Cloud.RunsHere() {
		return nil
	}
	cfg := cloud.Config{
		Provider: p.Cloud, Cluster: p.keyring.Load().Cluster.ID, As: p.api.ClientConfig, LeaveServices: selection.Runs(controllers.LoadBalancers),
		HasQuorum: func() bool { return p.store.Status().Quorum }, Report: p.troubles.reporterFor("cloud-provider"), Log: p.log.With("component", "cloud"),
	}
	if p.Overlay == string(network.OverlayNever) { // else pods need no route, and a node without would take none
		cfg.PodCIDRs = p.ClusterCIDRs
	}
	p.cloud, err = cloud.New(cfg)
	return err
}

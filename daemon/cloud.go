package daemon

import (
	"skein.dev/skein/cloud"
	"skein.dev/skein/controllers"
	"skein.dev/skein/network"
)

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

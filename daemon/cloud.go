package daemon

import (
	"skein.dev/skein/cloud"
	"skein.dev/skein/controllers"
	"skein.dev/skein/network"
)

// newCloudControllers makes the controllers of a cloud provider that is not external, nil if there is none.
func newCloudControllers(cp *controlPlane, selection controllers.Selection) (*cloud.Controllers, error) {
	if !cp.Cloud.RunsHere() {
		return nil, nil
	}
	cfg := cloud.Config{
		Provider: cp.Cloud, Cluster: cp.keyring.Load().Cluster.ID, As: cp.api.ClientConfig, LeaveServices: selection.Runs(controllers.LoadBalancers),
		HasQuorum: func() bool { return cp.store.Status().Quorum }, Report: cp.troubles.reporterFor("cloud-provider"), Log: cp.log.With("component", "cloud"),
	}
	if cp.Overlay == string(network.OverlayNever) { // else pods need no route, and a node without would take none
		cfg.PodCIDRs = cp.ClusterCIDRs
	}
	return cloud.New(cfg)
}

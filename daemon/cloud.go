package daemon

import (
	"context"

	"skein.dev/skein/api/role"
	"skein.dev/skein/cloud"
	"skein.dev/skein/controllers"
)

// selectControllers returns the controllers that run while this peer has their role. In a cloud our own
// load balancers run only if they are named: a Service that the cloud is to keep inside would be open
// at the machines' public addresses until the cloud has answered.
func (c *Config) selectControllers() (controllers.Selection, error) {
	s, err := controllers.Select(c.Controllers)
	if err == nil && c.Cloud.Name != "" {
		s.DisableUnlessNamed(controllers.LoadBalancers)
	}
	return s, err
}

// makeCloud makes the controllers of a cloud provider that is not external.
func (p *peer) makeCloud(selection controllers.Selection) (err error) {
	if p.Cloud.RunsHere() {
		p.cloud, err = cloud.New(cloud.Config{
			Provider: p.Cloud, Cluster: p.keyring.Load().Cluster.ID, PodCIDRs: p.ClusterCIDRs, As: p.api.ClientConfig,
			LeaveServices: selection.Runs(controllers.LoadBalancers),
			Report:        p.troubles.reporterFor("cloud-provider"), Log: p.log.With("component", "cloud"),
		})
	}
	return err
}

// runCloud runs them beside the other controllers, whose progress alone keeps the role.
func (p *peer) runCloud(ctx context.Context, f role.Fence, _ func()) error {
	return p.cloud.Run(ctx, f)
}

// Package cloud runs the controllers of a cloud-controller-manager, upstream's own, in the daemon:
// those of nodes, their life cycle, routes and load balancers.
//
// Its invariant: all that they write carries the fence of the epoch for which they were started,
// though they know nothing of fences, and pass no context to some of their requests.
package cloud

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	cloudprovider "k8s.io/cloud-provider"
	"k8s.io/cloud-provider/controllers/node"
	"k8s.io/cloud-provider/controllers/nodelifecycle"
	"k8s.io/cloud-provider/controllers/route"
	"k8s.io/cloud-provider/controllers/service"
	controllermetrics "k8s.io/component-base/metrics/prometheus/controllers"
	"k8s.io/controller-manager/pkg/features"

	"skein.dev/skein/api/role"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/cloud/rpc"
)

// The periods are the defaults of upstream's flags.
const (
	addressPeriod   = 5 * time.Minute  // node-status-update-frequency
	lifecyclePeriod = 5 * time.Second  // node-monitor-period
	routePeriod     = 10 * time.Second // route-reconciliation-period
)

const (
	// workers of each controller. Upstream has one, which a load balancer that takes minutes holds up.
	workers = 4
	// retryPause is between two attempts to reach the provider.
	retryPause = 5 * time.Second
	// quorumDeadline is upstream's leader-elect-renew-deadline: so long the controllers go on without the mesh.
	quorumDeadline = 10 * time.Second
)

// Config configures the controllers.
type Config struct {
	Provider Provider
	// Cluster is the name by which the provider tells this cluster's routes and load balancers.
	Cluster string
	// PodCIDRs are the ranges in which the cloud is to have a route to each node; none: it gets no routes.
	PodCIDRs []netip.Prefix
	// As returns the way to the API for a user. Required.
	As func(user string) *rest.Config
	// LeaveServices leaves Services of type LoadBalancer to another controller.
	LeaveServices bool
	// HasQuorum reports whether this peer is in touch with the mesh. Required.
	HasQuorum func() bool
	// Report is told why the controllers do not run, and nil once that is over. Required.
	Report func(error)
	// Log is required.
	Log *slog.Logger
}

// Controllers are those of one provider.
type Controllers struct{ cfg Config }

// New declares the feature gates that upstream's controllers ask for.
func New(cfg Config) (*Controllers, error) {
	if err := features.SetupCurrentKubernetesSpecificFeatureGates(utilfeature.DefaultMutableFeatureGate); err != nil {
		return nil, fmt.Errorf("declare feature gates of the cloud's controllers: %w", err)
	}
	return &Controllers{cfg}, nil
}

// Run runs the controllers of all that the provider offers until ctx ends. It waits for a provider
// that does not answer, and so never fails: the other controllers of the role should stay where they are.
func (c *Controllers) Run(ctx context.Context, fence role.Fence) error {
	defer c.cfg.Report(nil)
	said := ""
	for {
		err := c.runProvider(ctx, fence, func() { said = ""; c.cfg.Report(nil) })
		if ctx.Err() != nil {
			return nil
		}
		if err.Error() != said {
			said = err.Error()
			c.cfg.Log.ErrorContext(ctx, "cloud controllers are not running", "err", err)
			c.cfg.Report(err)
		}
		_ = sleep.For(ctx, retryPause) // the next attempt sees that ctx has ended
	}
}

// runProvider calls started once the controllers are made, and returns why they have ended. Their informers
// are their own, not those of the replica: upstream's controllers never take their handlers back.
func (c *Controllers) runProvider(ctx context.Context, fence role.Fence, started func()) error {
	if !c.cfg.HasQuorum() {
		return errNoQuorum
	}
	provider, err := c.cfg.Provider.openProvider(ctx)
	if err != nil {
		return err
	}
	defer closeProvider(provider)
	ctx, cancel := context.WithCancelCause(ctx)
	clients := fencedClients{c.cfg.As, fence}
	factory := informers.NewSharedInformerFactory(clients.ClientOrDie("service-controller"), 0)
	defer factory.Shutdown()
	defer cancel(nil)
	provider.Initialize(clients, ctx.Done())
	if user, ok := provider.(cloudprovider.InformerUser); ok {
		user.SetInformers(factory)
	}
	loops, err := c.makeLoops(provider, clients, factory)
	if err != nil {
		return fmt.Errorf("create controllers for provider %s: %w", provider.ProviderName(), err)
	}
	started()
	c.cfg.Log.InfoContext(ctx, "starting cloud controllers", "provider", provider.ProviderName(), "controllers", len(loops))
	factory.Start(ctx.Done())
	metrics := controllermetrics.NewControllerManagerMetrics("cloud-controller-manager")
	var all sync.WaitGroup
	for _, run := range loops {
		all.Go(func() { run(ctx, metrics) })
	}
	all.Go(func() { cancel(c.watchQuorum(ctx)) })
	if program, ok := provider.(*rpc.Client); ok {
		all.Go(func() { cancel(watchProgram(ctx, program)) })
	}
	all.Wait()
	return context.Cause(ctx)
}

var errNoQuorum = errors.New("no quorum")

// watchQuorum returns when ctx ends or the peer is cut off. That one does not learn that its role has moved,
// and no fence keeps it from the cloud: it would delete the routes of nodes that it has not heard of.
func (c *Controllers) watchQuorum(ctx context.Context) error {
	for seen := time.Now(); time.Since(seen) < quorumDeadline; {
		if err := sleep.For(ctx, time.Second); err != nil {
			return err
		}
		if c.cfg.HasQuorum() {
			seen = time.Now()
		}
	}
	return errNoQuorum
}

// watchProgram returns when ctx ends or the provider's program does not answer.
func watchProgram(ctx context.Context, program *rpc.Client) (err error) {
	for err == nil {
		if err = sleep.For(ctx, retryPause); err == nil {
			err = program.Ping(ctx)
		}
	}
	return err
}

// loop runs one controller until its context ends.
type loop func(context.Context, *controllermetrics.ControllerManagerMetrics)

// makeLoops makes the controllers of all that the provider offers, each as upstream's user.
func (c *Controllers) makeLoops(p cloudprovider.Interface, clients fencedClients, factory informers.SharedInformerFactory) (all []loop, _ error) {
	nodes := factory.Core().V1().Nodes()
	_, old := p.Instances()
	if _, current := p.InstancesV2(); old || current {
		client := clients.ClientOrDie("node-controller")
		initializer, err := node.NewCloudNodeController(nodes, client, p, addressPeriod, workers, workers)
		if err != nil {
			return nil, err
		}
		lifecycle, err := nodelifecycle.NewCloudNodeLifecycleController(nodes, client, p, lifecyclePeriod, workers)
		if err != nil {
			return nil, err
		}
		all = append(all, initializer.RunWithContext, lifecycle.Run)
	}
	if routes, ok := p.Routes(); ok && len(c.cfg.PodCIDRs) > 0 {
		router, err := route.New(routes, clients.ClientOrDie("route-controller"), nodes, c.cfg.Cluster, toIPNets(c.cfg.PodCIDRs))
		if err != nil {
			return nil, err
		}
		all = append(all, func(ctx context.Context, m *controllermetrics.ControllerManagerMetrics) {
			router.Run(ctx, routePeriod, m)
		})
	}
	if _, ok := p.LoadBalancer(); ok && !c.cfg.LeaveServices {
		balancer, err := service.New(p, clients.ClientOrDie("service-controller"), factory.Core().V1().Services(), nodes, c.cfg.Cluster, utilfeature.DefaultFeatureGate)
		if err != nil {
			return nil, err
		}
		all = append(all, func(ctx context.Context, m *controllermetrics.ControllerManagerMetrics) {
			balancer.Run(ctx, workers, m)
		})
	}
	return all, nil
}

func toIPNets(prefixes []netip.Prefix) (all []*net.IPNet) {
	for _, p := range prefixes {
		all = append(all, &net.IPNet{IP: p.Masked().Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())})
	}
	return all
}

// fencedClients makes clients of service accounts of kube-system, whose requests all carry one fence.
type fencedClients struct {
	as    func(user string) *rest.Config
	fence role.Fence
}

var _ cloudprovider.ControllerClientBuilder = fencedClients{}

// ConfigOrDie implements cloudprovider.ControllerClientBuilder.
func (f fencedClients) ConfigOrDie(account string) *rest.Config {
	cfg := f.as("system:serviceaccount:kube-system:" + account)
	cfg.Wrap(func(next http.RoundTripper) http.RoundTripper { return fencedTransport{next, f.fence} })
	return cfg
}

// Config implements cloudprovider.ControllerClientBuilder.
func (f fencedClients) Config(account string) (*rest.Config, error) {
	return f.ConfigOrDie(account), nil
}

// ClientOrDie implements cloudprovider.ControllerClientBuilder. The daemon's own configuration is valid.
func (f fencedClients) ClientOrDie(account string) kubernetes.Interface {
	return kubernetes.NewForConfigOrDie(f.ConfigOrDie(account))
}

// Client implements cloudprovider.ControllerClientBuilder.
func (f fencedClients) Client(account string) (kubernetes.Interface, error) {
	return f.ClientOrDie(account), nil
}

type fencedTransport struct {
	next  http.RoundTripper
	fence role.Fence
}

// RoundTrip implements http.RoundTripper.
func (t fencedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	return t.next.RoundTrip(r.WithContext(role.WithFence(r.Context(), t.fence)))
}

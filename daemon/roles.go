package daemon

import (
	"context"
	"net/http"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/api/metrics"
	"skein.dev/skein/api/role"
	"skein.dev/skein/cloud"
	"skein.dev/skein/clusterset"
	"skein.dev/skein/controllers"
	"skein.dev/skein/controllers/csr"
	"skein.dev/skein/controllers/nodegroup"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/mesh/fence"
	"skein.dev/skein/internal/mesh/join"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/raftstore"
	"skein.dev/skein/sched"
)

// roles are the components that work only on the peer that holds their role. A peer that declines a
// role never does, and has nil for it.
type roles struct {
	scheduler   *schedulerRole
	controllers *controllersRole
}

type schedulerRole struct {
	*sched.Scheduler

	common *metrics.Common // of its process and requests
}

func (s *schedulerRole) newMetricsHandler() http.Handler { return s.common.Handler(s.Metrics()) }

type controllersRole struct {
	*controllers.Controllers

	common   *metrics.Common    // of their process and requests
	cloud    *cloud.Controllers // nil: there is no provider, or an external one
	importer *clusterset.Importer
}

func (c *controllersRole) newMetricsHandler() http.Handler { return c.common.Handler(c.Metrics()) }

func newRoles(ctx context.Context, cp *controlPlane, tokens *join.Tokens, importer *clusterset.Importer) (*roles, error) {
	var (
		scheduler *schedulerRole
		rules     *sched.Scheduler
		control   *controllersRole
		err       error
	)
	if !slices.Contains(cp.machine.Declines, role.Scheduler) {
		if scheduler, err = newSchedulerRole(ctx, cp); err != nil {
			return nil, err
		}
		rules = scheduler.Scheduler
	}
	if !slices.Contains(cp.machine.Declines, role.Controllers) {
		groups, err := configureNodeGroups(ctx, cp, rules, tokens)
		if err != nil {
			return nil, err
		}
		if control, err = newControllersRole(ctx, cp, groups, importer); err != nil {
			return nil, err
		}
	}
	return &roles{scheduler: scheduler, controllers: control}, nil
}

// newSchedulerRole makes the scheduler. A new holder of the role waits until its informers have
// reached the revision of the assignment: before that it could repeat the last holder's bindings.
func newSchedulerRole(ctx context.Context, cp *controlPlane) (*schedulerRole, error) {
	kits := cp.newKits()
	kit, err := kits.makeKit(ctx, corev1.EventSource{Component: "default-scheduler"}, "system:kube-scheduler")
	if err != nil {
		return nil, err
	}
	s, err := sched.New(sched.Config{Kit: kit, MinRevision: assignedAt(cp.store), Volumes: true, ConfigMaps: kit.Informers.Core().V1().ConfigMaps().Informer()})
	if err != nil {
		return nil, err
	}
	return &schedulerRole{Scheduler: s, common: kits.metrics}, nil
}

// newControllersRole makes the controllers that the flags select, each as a user of its own.
func newControllersRole(ctx context.Context, cp *controlPlane, groups *nodegroup.Config, importer *clusterset.Importer) (*controllersRole, error) {
	selection, err := config.SelectControllers(cp.Config)
	if err != nil {
		return nil, err
	}
	ofCloud, err := newCloudControllers(cp, selection)
	if err != nil {
		return nil, err
	}
	options, err := controllers.ParseOptions(cp.ControllerFlags)
	if err != nil {
		return nil, err
	}
	kits := cp.newKits()
	all, err := controllers.New(controllers.Config{
		Selection: selection, Options: options, ClientCA: signingAuthority(cp.keyring, identity.Clients), ServingCA: signingAuthority(cp.keyring, identity.Serving),
		As: kits.accessByUser(ctx), Log: cp.log.With("component", "controllers"), Members: cp.pool, Monitor: cp.api.MetadataInformer, RootCA: cp.keyring.Trusted(identity.Serving),
		Losses: fence.Losses{Store: cp.store}, FencingTime: cp.FencingTime, Definitions: cp.api.Definitions(), NodeGroups: groups, Spreader: importer,
		Serves: cp.api.Serves, MinRevision: assignedAt(cp.store), MintToken: cp.api.MintToken,
	})
	if err != nil {
		return nil, err
	}
	return &controllersRole{Controllers: all, common: kits.metrics, cloud: ofCloud, importer: importer}, nil
}

// signingAuthority returns a function that returns the authority that signs approved
// certificate requests now.
func signingAuthority(l *keys.Keyring, a identity.Authority) func() *csr.Authority {
	return func() *csr.Authority {
		ca := l.Load().Signer(a)
		return &csr.Authority{Cert: ca.Cert, Key: ca.Key}
	}
}

// assignedAt returns a function that gives the revision which a holder's informers must have reached
// before it decides anything under a fence.
func assignedAt(s *raftstore.Store) func(role.Fence) uint64 {
	return func(f role.Fence) uint64 { return uint64(s.AssignedAt(f.Role)) }
}

// listParts returns the parts that work only while this peer holds their role.
func (r *roles) listParts(cp *controlPlane) (all []Part) {
	add := func(name string, held role.Name, work func(context.Context, role.Fence, func()) error) {
		runner := &parts.RoleRunner{Role: held, Self: cp.record.Name, Store: cp.store, Work: work, Log: cp.log.With("component", "roles")}
		all = append(all, Part{Name: name, Run: cp.whenAuthorized(runner.Run), Restart: true})
	}
	if r.scheduler != nil {
		add("scheduler", role.Scheduler, r.scheduler.Run)
	}
	c := r.controllers
	if c == nil {
		return all
	}
	add("controllers", role.Controllers, c.Run)
	// These two report no progress: that of the controllers alone keeps the role.
	add("importer", role.Controllers, func(ctx context.Context, _ role.Fence, _ func()) error {
		return runImporter(ctx, c.importer, cp.troubles.reporterFor("importer"))
	})
	if c.cloud != nil {
		add("cloud", role.Controllers, func(ctx context.Context, f role.Fence, _ func()) error { return c.cloud.Run(ctx, f) })
	}
	return all
}

package daemon

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/api/role"
	"skein.dev/skein/controllers"
	"skein.dev/skein/controllers/csr"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/mesh/fence"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/raftstore"
	"skein.dev/skein/sched"
)

// makeRoles makes scheduler and controllers. They run on the peer that holds the role;
// a peer that declines a role never does, and makes nothing for it.
func (p *peer) makeRoles(ctx context.Context) error {
	declines := config.DescribeMachine(p.Config).Declines
	if !slices.Contains(declines, role.Scheduler) {
		if err := p.makeScheduler(ctx); err != nil {
			return err
		}
	}
	if slices.Contains(declines, role.Controllers) {
		return nil
	}
	return p.makeControllers(ctx)
}

// makeScheduler makes the scheduler. A new holder of the role waits until its informers have
// reached the revision of the assignment: before that it could repeat the last holder's bindings.
func (p *peer) makeScheduler(ctx context.Context) error {
	kits := p.newKits()
	p.schedMetrics = kits.metrics
	kit, err := kits.makeKit(ctx, corev1.EventSource{Component: "default-scheduler"}, "system:kube-scheduler")
	if err != nil {
		return err
	}
	p.sched, err = sched.New(sched.Config{Kit: kit, MinRevision: assignedAt(p.store), Volumes: true, ConfigMaps: kit.Informers.Core().V1().ConfigMaps().Informer()})
	return err
}

// makeControllers makes the controllers that the flags select, each as a user of its own.
func (p *peer) makeControllers(ctx context.Context) error {
	selection, err := config.SelectControllers(p.Config)
	if err != nil {
		return err
	}
	if err := p.makeCloud(selection); err != nil {
		return err
	}
	options, err := controllers.ParseOptions(p.ControllerFlags)
	if err != nil {
		return err
	}
	groups, err := p.configureNodeGroups(ctx)
	if err != nil {
		return err
	}
	kits := p.newKits()
	p.controlMetrics = kits.metrics
	p.control, err = controllers.New(controllers.Config{
		Selection: selection, Options: options, ClientCA: signingAuthority(p.keyring, identity.Clients), ServingCA: signingAuthority(p.keyring, identity.Serving),
		As: kits.accessByUser(ctx), Log: p.log.With("component", "controllers"), Members: p.pool, Monitor: p.api.MetadataInformer, RootCA: p.keyring.Trusted(identity.Serving),
		Losses: fence.Losses{Store: p.store}, FencingTime: p.FencingTime, Definitions: p.api.Definitions(), NodeGroups: groups, Spreader: p.importer,
		Serves: p.api.Serves, MinRevision: assignedAt(p.store), MintToken: p.api.MintToken,
	})
	return err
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

// listRoleParts returns the parts that work only while this peer holds their role.
func (p *peer) listRoleParts() (all []Part) {
	add := func(name string, held role.Name, work func(context.Context, role.Fence, func()) error) {
		r := &parts.RoleRunner{Role: held, Self: p.record.Name, Store: p.store, Work: work, Log: p.log.With("component", "roles")}
		all = append(all, Part{Name: name, Run: p.whenAuthorized(r.Run), Restart: true})
	}
	if p.sched != nil {
		add("scheduler", role.Scheduler, p.sched.Run)
	}
	if p.control != nil {
		add("controllers", role.Controllers, p.control.Run)
		// These two report no progress: that of the controllers alone keeps the role.
		add("importer", role.Controllers, func(ctx context.Context, _ role.Fence, _ func()) error {
			return runImporter(ctx, p.importer, p.troubles.reporterFor("importer"))
		})
	}
	if p.cloud != nil {
		add("cloud", role.Controllers, func(ctx context.Context, f role.Fence, _ func()) error { return p.cloud.Run(ctx, f) })
	}
	return all
}

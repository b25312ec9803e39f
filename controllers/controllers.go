// Package controllers gathers the controllers of the mesh: one package each,
// all on the loop of controllers/run.
//
// Its invariant: controllers meet only in API objects, each as a user of its
// own; none calls another.
package controllers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/clusterset"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/metrics"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/trust"
	"skein.dev/skein/controllers/accounttoken"
	"skein.dev/skein/controllers/csr"
	"skein.dev/skein/controllers/nodegroup"
	"skein.dev/skein/controllers/nodelifecycle"
	"skein.dev/skein/controllers/run"
)

// Access is one controller's access to the API: its clients, informers and
// recorder.
type Access struct {
	// Kit reads the informers that all components of the peer share, and
	// writes and records as the controller's own user.
	component.Kit
	// Metadata reaches objects of every kind as that user; nil leaves out the
	// controllers that need it.
	Metadata metadata.Interface
}

// Config wires the controllers.
type Config struct {
	// As returns the access of a user. Each controller has one with the least
	// rights that serve it, upstream's, by the first roles; so a controller
	// that goes astray can do no more harm than its own. Required.
	As func(user string) (Access, error)
	// Log is for the loop that runs all controllers; nil discards.
	Log *slog.Logger
	// Members tells which peers are alive.
	Members member.View
	// Losses and FencingTime replace the pods that must not run twice when their machine is
	// lost; see nodelifecycle.Fencing. The zero values leave that to humans.
	Losses      nodelifecycle.Losses
	FencingTime time.Duration
	// Monitor returns an informer of the metadata of a kind, which the garbage
	// collector runs. Nil, or where it returns nil: the collector watches the
	// metadata itself.
	Monitor func(schema.GroupVersionResource) cache.SharedIndexInformer
	// Definitions is the informer of CustomResourceDefinitions, which its owner runs. Without it
	// or Monitor there is no vertical autoscaler.
	Definitions cache.SharedIndexInformer
	// NodeGroups configures the cluster autoscaler; nil: there is none.
	NodeGroups *nodegroup.Config
	// Spreader tells this cluster's share of Deployments that name several; nil: all of them.
	Spreader clusterset.Spreader
	// RootCA has the authorities published as kube-root-ca.crt in every
	// namespace; nil: not published.
	RootCA *trust.Bundle
	// ClientCA returns the authority that signs approved certificate requests of
	// clients now, ServingCA that of kubelets' servers; nil: approved requests stay
	// unsigned.
	ClientCA, ServingCA func() *csr.Authority
	// MintToken makes the tokens of Secrets of type
	// kubernetes.io/service-account-token; nil: they stay empty.
	MintToken accounttoken.Mint
	// Selection says which controllers run; see [Select].
	Selection Selection
	// Options change how they work; nil: the defaults. See [ParseOptions].
	Options *Options
	// Serves reports whether the API serves a resource; a controller runs only
	// where all kinds that it needs are served. Nil: only the controllers run
	// that need no optional kind.
	Serves func(schema.GroupResource) bool
	// MinRevision returns the revision at which a fence's role was assigned.
	// Informers should show it before the first reconcile: see [run.Config].
	// Nil or 0: their first sync is enough.
	MinRevision func(role.Fence) uint64
}

// Controllers runs all selected controllers.
type Controllers struct {
	loop *run.Loop
}

// New takes all informers from the kits; the caller starts the factory
// afterwards.
func New(cfg Config) (*Controllers, error) {
	if cfg.Members == nil || cfg.As == nil {
		return nil, errors.New("controllers: access and members are required")
	}
	if cfg.Options == nil {
		cfg.Options = defaultOptions()
	}
	var all []run.Controller
	for _, m := range cfg.listMakers() {
		if !cfg.Selection.Runs(m.name) || !cfg.servesAll(m.needs) {
			continue
		}
		access, err := cfg.As(m.userName())
		if err != nil {
			return nil, fmt.Errorf("create clients of %s for user %s: %w", m.name, m.userName(), err)
		}
		if m.allKinds && access.Metadata == nil {
			continue
		}
		c, err := m.make(access)
		if err != nil {
			return nil, fmt.Errorf("create %s: %w", m.name, err)
		}
		c.Recorder, c.Workers = access.Recorder, cmp.Or(cfg.Options.workers[m.name], c.Workers)
		all = append(all, c)
	}
	loop, err := run.New(run.Config{Controllers: all, Log: cfg.Log, MinRevision: cfg.MinRevision})
	if err != nil {
		return nil, fmt.Errorf("create controller loop: %w", err)
	}
	return &Controllers{loop: loop}, nil
}

// Run runs the controllers under the fence until ctx ends and returns nil; an
// error means that the role should move. progress (may be nil) is called at
// least every [run.Heartbeat] while no reconcile hangs. Run may be called
// again for a later epoch.
func (c *Controllers) Run(ctx context.Context, fence role.Fence, progress func()) error {
	return c.loop.Run(ctx, fence, progress)
}

// Metrics returns the metrics of the controllers' workqueues.
func (c *Controllers) Metrics() metrics.Group { return c.loop.Metrics() }

// Package run has the loop on which every controller runs: informers fill a
// rate-limited workqueue with keys, and workers reconcile them, each key by one
// worker at a time.
//
// Its invariant: a reconcile that fails, hangs or panics delays no key but its
// own, and the context of every reconcile carries the fence of the epoch for
// which the loop was started.
package run

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/role"
)

// Key identifies the subject of a reconcile: an object of the controller's
// primary kind. Namespace is empty for cluster-scoped kinds.
type Key = types.NamespacedName

// Source is a kind that a controller reads, with the reconciles that its
// changes cause.
type Source struct {
	// Informer delivers the kind's changes. Required.
	Informer cache.SharedIndexInformer
	// Keys maps a changed object to the keys to reconcile; it is called with
	// the old and with the new state. Nil: the object's own key.
	Keys func(obj any) []Key
	// Changed returns false for updates that cause no reconcile. Nil: every
	// update with a new resource version causes one.
	Changed func(before, after any) bool
}

// Controller describes one level-triggered controller. The first source is its
// primary kind: keys name objects of that kind, and Events refer to them.
type Controller struct {
	Name  string
	Reads []Source
	// Writes lists what the controller changes as "resource.group/subresource";
	// the roles of its user must allow that.
	Writes []string
	// Recorder receives an Event when an object is parked; nil: no Events.
	Recorder events.EventRecorder
	// Workers is the number of keys that are reconciled in parallel; 0 means 2.
	Workers int
	// Timeout bounds one reconcile; 0 means 15 s.
	Timeout time.Duration
	// Paced has a key rest after a reconcile for some times as long as that took, a second at most. It is for
	// reconciles that cost as much for one change as for many: in a burst they take the changes together, and a
	// fraction of a core.
	Paced bool
	// IsUrgent, if set, names the keys of a paced controller that never rest.
	IsUrgent func(Key) bool
	// Reconcile brings the actual state closer to the one that the key's object
	// asks for. It is called again after the returned duration unless that is
	// zero, with back-off after an error, and whenever a source changes. It is
	// never called twice for the same key at the same time.
	Reconcile func(ctx context.Context, key Key) (after time.Duration, err error)
	// Feed, if set, runs beside the workers and adds keys from sources that are
	// no informers. It must return when ctx ends; an error ends the loop.
	Feed func(ctx context.Context, add func(Key)) error
	// Reset, if set, is called before the first reconcile of each Run. It must
	// drop all state in memory, because another peer may have run the
	// controller meanwhile.
	Reset func()
}

// Config configures a Loop.
type Config struct {
	Controllers []Controller
	Log         *slog.Logger // nil discards
	// MinRevision returns the revision at which a fence's role was assigned;
	// the local replica has applied it already. The loop waits until every
	// informer shows it, but no longer than [CatchUp], because the informer of
	// a kind without writes learns of revisions only by bookmarks. Nil or 0:
	// the informers' first sync is enough.
	MinRevision func(role.Fence) uint64
	// Hung is the time by which a reconcile may exceed its timeout before
	// progress is no longer called; 0 means 5 s.
	Hung time.Duration
	// CrashBudget is the number of panics after which a key is parked; 0 means
	// 3.
	CrashBudget int
}

// Loop runs controllers while this peer holds their role.
type Loop struct {
	cfg     Config
	metrics *queueMetrics
}

// New checks cfg and sets its defaults.
func New(cfg Config) (*Loop, error) {
	for i, c := range cfg.Controllers {
		if c.Name == "" || c.Reconcile == nil || (len(c.Reads) == 0 && c.Feed == nil) {
			return nil, fmt.Errorf("controller %d %q: name, reconcile, and reads or a feed are required", i, c.Name)
		}
		for j, s := range c.Reads {
			if s.Informer == nil {
				return nil, fmt.Errorf("controller %s: source %d has no informer", c.Name, j)
			}
		}
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Hung == 0 {
		cfg.Hung = 5 * time.Second
	}
	if cfg.CrashBudget == 0 {
		cfg.CrashBudget = 3
	}
	return &Loop{cfg: cfg, metrics: newQueueMetrics()}, nil
}

// Heartbeat is the longest time between two calls of progress while no
// reconcile hangs.
const Heartbeat = 400 * time.Millisecond

// ErrPanicked is the error of a reconcile or a feed that panicked.
var ErrPanicked = errors.New("panicked")

// Run runs every controller, once its informers have synced, until ctx ends and
// then returns nil; none of its goroutines survives it. progress is called at
// least every Heartbeat as long as no reconcile hangs; it may be nil. An error
// means that the role should move to another peer. Run may be called again.
func (l *Loop) Run(ctx context.Context, fence role.Fence, progress func()) error {
	ctx = role.WithFence(ctx, fence)
	p := &watchdog{progress: progress, hungAfter: l.cfg.Hung}
	g, gctx := errgroup.WithContext(ctx)
	g.Go(func() error { p.run(gctx); return nil })
	var rev uint64
	if l.cfg.MinRevision != nil {
		rev = l.cfg.MinRevision(fence)
	}
	l.cfg.Log.InfoContext(ctx, "starting controllers", "fence", fence.String(), "controllers", len(l.cfg.Controllers))
	for i := range l.cfg.Controllers {
		q := newQueue(&l.cfg, &l.cfg.Controllers[i], p, l.metrics)
		g.Go(func() error { return q.run(gctx, rev) })
	}
	err := g.Wait()
	if ctx.Err() != nil {
		return nil //nolint:nilerr // ctx ends when the role is taken away, which is no failure
	}
	return err
}

// CatchUp is the time that synced informers get to show a revision which their
// replica has applied.
const CatchUp = 2 * time.Second

// waitForInformers blocks until the controller's informers have synced, and
// have reached the fence's revision or have had [CatchUp] to do so. It returns
// false if ctx has ended. Each controller waits only for its own sources: a
// kind that is not served stops only the controllers that need it.
func (q *queue) waitForInformers(ctx context.Context, rev uint64) bool {
	all := make([]cache.SharedIndexInformer, 0, len(q.c.Reads))
	for _, s := range q.c.Reads {
		all = append(all, s.Informer)
	}
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	slow := time.NewTimer(10 * time.Second)
	defer slow.Stop()
	var synced time.Time
	for !informersReached(all, rev) {
		if synced.IsZero() && informersReached(all, 0) {
			synced = time.Now()
		}
		if !synced.IsZero() && time.Since(synced) > CatchUp {
			q.cfg.Log.DebugContext(ctx, "starting controller before its informers have reached the revision", "controller", q.c.Name, "revision", rev)
			break
		}
		select {
		case <-ctx.Done():
			return false
		case <-slow.C:
			q.cfg.Log.WarnContext(ctx, "controller is waiting for its informers", "controller", q.c.Name, "revision", rev)
		case <-tick.C:
		}
	}
	return ctx.Err() == nil
}

func informersReached(all []cache.SharedIndexInformer, rev uint64) bool {
	for _, inf := range all {
		if !inf.HasSynced() || (rev > 0 && StoreRevision(inf) < rev) {
			return false
		}
	}
	return true
}

// primaryObject returns the key's object from the first source, or nil.
func (c *Controller) primaryObject(key Key) runtime.Object {
	if len(c.Reads) == 0 {
		return nil
	}
	name := key.String()
	if key.Namespace == "" {
		name = key.Name
	}
	obj, ok, err := c.Reads[0].Informer.GetIndexer().GetByKey(name)
	if err != nil || !ok {
		return nil
	}
	o, _ := obj.(runtime.Object)
	return o
}

package run

import (
	"context"
	"fmt"
	"runtime/debug"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
)

// queue runs one controller: its workqueue and its workers.
type queue struct {
	cfg      *Config
	c        *Controller
	keys     workqueue.TypedRateLimitingInterface[Key]
	watchdog *watchdog
	crashes  *crashes
	metrics  *queueMetrics
}

func newQueue(cfg *Config, c *Controller, p *watchdog, m *queueMetrics) *queue {
	limiter := workqueue.NewTypedItemExponentialFailureRateLimiter[Key](10*time.Millisecond, time.Minute)
	return &queue{
		cfg: cfg, c: c, watchdog: p, metrics: m,
		keys: workqueue.NewTypedRateLimitingQueueWithConfig(limiter, workqueue.TypedRateLimitingQueueConfig[Key]{
			DelayingQueue: m.newWorkqueue(c.Name),
		}),
		crashes: newCrashes(cfg.CrashBudget),
	}
}

func (q *queue) run(ctx context.Context, rev uint64) error {
	if !q.waitForInformers(ctx, rev) {
		q.keys.ShutDown()
		return nil
	}
	if q.c.Reset != nil {
		q.c.Reset()
	}
	regs := make([]cache.ResourceEventHandlerRegistration, len(q.c.Reads))
	for i, s := range q.c.Reads {
		reg, err := s.Informer.AddEventHandler(q.newHandler(ctx, s))
		if err != nil {
			return fmt.Errorf("watch source %d of %s: %w", i, q.c.Name, err)
		}
		regs[i] = reg
		defer func() { _ = s.Informer.RemoveEventHandler(reg) }() // fails only for informers that have stopped
	}
	for _, reg := range regs {
		select {
		case <-reg.HasSyncedChecker().Done():
		case <-ctx.Done():
			q.keys.ShutDown()
			return nil
		}
	}
	g, gctx := errgroup.WithContext(ctx)
	workers := q.c.Workers
	if workers == 0 {
		workers = 2
	}
	for range workers {
		b := q.watchdog.addWorker()
		g.Go(func() error {
			for q.processNextItem(gctx, b) {
			}
			return nil
		})
	}
	if q.c.Feed != nil {
		g.Go(func() error { return q.runFeed(gctx) })
	}
	g.Go(func() error {
		<-gctx.Done()
		q.keys.ShutDown()
		return nil
	})
	return g.Wait()
}

func (q *queue) runFeed(ctx context.Context) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("feed %s: %w: %v\n%s", q.c.Name, ErrPanicked, r, debug.Stack())
		}
	}()
	return q.c.Feed(ctx, q.keys.Add)
}

func (q *queue) newHandler(ctx context.Context, s Source) cache.ResourceEventHandler {
	add := func(obj any) {
		defer func() {
			if r := recover(); r != nil {
				q.cfg.Log.ErrorContext(ctx, "event handler panicked", "controller", q.c.Name, "panic", fmt.Sprint(r))
			}
		}()
		if gone, ok := obj.(cache.DeletedFinalStateUnknown); ok {
			obj = gone.Obj
		}
		if s.Keys != nil {
			for _, k := range s.Keys(obj) {
				q.keys.Add(k)
			}
			return
		}
		if k, ok := KeyOf(obj); ok {
			q.keys.Add(k)
		}
	}
	return cache.ResourceEventHandlerFuncs{
		AddFunc: add,
		UpdateFunc: func(before, after any) {
			if s.Changed != nil && !isReplaced(before, after) && !s.Changed(before, after) {
				return
			}
			add(after)
			if s.Keys != nil {
				add(before)
			}
		},
		DeleteFunc: add,
	}
}

// isReplaced reports whether an update is a deletion and a creation, which an informer that lists again shows as one.
func isReplaced(before, after any) bool {
	a, ok := before.(metav1.Object)
	b, ok2 := after.(metav1.Object)
	return ok && ok2 && a.GetUID() != b.GetUID()
}

// processNextItem reconciles one key; it returns false when the workqueue has
// shut down.
func (q *queue) processNextItem(ctx context.Context, b *workerDeadline) bool {
	key, shutdown := q.keys.Get()
	if shutdown {
		return false
	}
	defer q.releaseKey(key, time.Now())
	defer q.metrics.beginWork(q.c.Name)()
	if ctx.Err() != nil {
		return true
	}
	if q.crashes.isParked(key, q.resourceVersion(key)) {
		return true
	}
	timeout := q.c.Timeout
	if timeout == 0 {
		timeout = 15 * time.Second
	}
	b.setDeadline(timeout)
	after, panicked, err := q.reconcile(ctx, key, timeout)
	b.clearDeadline()
	q.requeueKey(ctx, key, after, err, panicked)
	return true
}

// releaseKey lets the workqueue hand a key out again, whose reconcile has begun at that time.
func (q *queue) releaseKey(key Key, began time.Time) {
	const restFactor, minRest, maxRest = 4, 20 * time.Millisecond, time.Second
	if rest := restFactor * time.Since(began); q.c.Paced && rest >= minRest && (q.c.IsUrgent == nil || !q.c.IsUrgent(key)) {
		time.AfterFunc(min(rest, maxRest), func() { q.keys.Done(key) })
		return
	}
	q.keys.Done(key)
}

// requeueKey decides when a key is reconciled again.
func (q *queue) requeueKey(ctx context.Context, key Key, after time.Duration, err error, panicked bool) {
	switch {
	case ctx.Err() != nil:
	case panicked:
		if q.crashes.recordPanic(key, q.resourceVersion(key)) {
			q.cfg.Log.ErrorContext(ctx, "reconcile panicked too often, skipping the object until it changes", "controller", q.c.Name, "key", key.String(), "err", err)
			q.reportParked(key)
			return
		}
		q.cfg.Log.WarnContext(ctx, "reconcile panicked", "controller", q.c.Name, "key", key.String(), "err", err)
		q.retryKey(key)
	case err != nil:
		if !apierrors.IsConflict(err) {
			q.cfg.Log.WarnContext(ctx, "reconcile failed", "controller", q.c.Name, "key", key.String(), "err", err)
		}
		q.retryKey(key)
	default:
		q.keys.Forget(key)
		q.crashes.forgetKey(key)
		if after > 0 {
			q.keys.AddAfter(key, after)
		}
	}
}

// retryKey has a key reconciled again after its back-off.
func (q *queue) retryKey(key Key) {
	q.metrics.retries.WithLabelValues(q.c.Name).Inc()
	q.keys.AddRateLimited(key)
}

func (q *queue) reconcile(ctx context.Context, key Key, timeout time.Duration) (after time.Duration, panicked bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer func() {
		if r := recover(); r != nil {
			after, panicked = 0, true
			err = fmt.Errorf("%w: %v\n%s", ErrPanicked, r, debug.Stack())
		}
	}()
	after, err = q.c.Reconcile(ctx, key)
	return after, false, err
}

// resourceVersion returns the version of the key's object, or "" if there is
// none.
func (q *queue) resourceVersion(key Key) string {
	obj := q.c.primaryObject(key)
	if obj == nil {
		return ""
	}
	m, err := meta.Accessor(obj)
	if err != nil {
		return ""
	}
	return m.GetResourceVersion()
}

func (q *queue) reportParked(key Key) {
	obj := q.c.primaryObject(key)
	if obj == nil || q.c.Recorder == nil {
		return
	}
	q.c.Recorder.Eventf(obj, nil, corev1.EventTypeWarning, "Parked", "Reconcile",
		"The %s controller crashed on this object %d times and skips it until it changes", q.c.Name, q.cfg.CrashBudget)
}

package replica

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/store"
)

// Informer implements cache.SharedIndexInformer on the replica. It never
// resyncs: no event of the store gets lost.
type Informer struct {
	hub      *Hub
	kind     Kind
	index    indexer
	thin     *thinIndexer // nil: the index holds the objects
	detector cache.MutationDetector
	synced   syncSignal
	skipped  atomic.Bool

	mu        sync.Mutex // guards the fields below and orders notifications
	handlers  []*handler
	transform cache.TransformFunc
	started   bool
	stopped   bool
	shownRev  store.Revision // the index is that of this revision; older events are skipped
}

var _ cache.SharedIndexInformer = (*Informer)(nil)

// Informer returns an informer of k with an index by namespace.
func (h *Hub) Informer(k Kind) *Informer {
	in := &Informer{
		hub: h, kind: k, detector: cache.NewCacheMutationDetector(k.Name),
		synced: syncSignal{name: k.Name, closed: make(chan struct{})},
	}
	in.index.in = in
	if k.Read != nil {
		in.thin = newThinIndexer(k.Name, in.readObject)
		in.index.Indexer = in.thin
		return in
	}
	in.index.Indexer = cache.NewIndexer(cache.DeletionHandlingMetaNamespaceKeyFunc,
		cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
	return in
}

// indexer adds the revision that the informer has reached, also where the
// latest events were of other kinds.
type indexer struct {
	cache.Indexer

	in *Informer
}

// LastStoreSyncResourceVersion implements cache.Store.
func (i indexer) LastStoreSyncResourceVersion() string { return i.in.LastSyncResourceVersion() }

// HasSkipped reports whether the informer has ever left out an object that could not be decoded. It is the
// indexer's because client-go wraps informers.
func (i indexer) HasSkipped() bool { return i.in.skipped.Load() }

// errStopped and errStarted are what comes too late.
var (
	errStopped = errors.New("the informer has stopped")
	errStarted = errors.New("the informer has started")

	errNoIndex    = errors.New("it does not exist")
	errIndexTwice = errors.New("it exists already")
	errReadOnly   = errors.New("the index of an informer is read-only")
)

// readObject decodes e and applies the transform, which does not change once
// the informer holds objects.
func (in *Informer) readObject(e *store.KeyValue) (any, error) {
	obj, err := in.kind.Read(e)
	if err != nil || in.transform == nil {
		return obj, err
	}
	return in.transform(obj)
}

// AddEventHandler implements cache.SharedInformer.
func (in *Informer) AddEventHandler(to cache.ResourceEventHandler) (cache.ResourceEventHandlerRegistration, error) {
	return in.AddEventHandlerWithOptions(to, cache.HandlerOptions{})
}

// AddEventHandlerWithResyncPeriod implements cache.SharedInformer.
func (in *Informer) AddEventHandlerWithResyncPeriod(to cache.ResourceEventHandler, _ time.Duration) (cache.ResourceEventHandlerRegistration, error) {
	return in.AddEventHandlerWithOptions(to, cache.HandlerOptions{})
}

// AddEventHandlerWithOptions implements cache.SharedInformer.
func (in *Informer) AddEventHandlerWithOptions(to cache.ResourceEventHandler, _ cache.HandlerOptions) (cache.ResourceEventHandlerRegistration, error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.stopped {
		return nil, fmt.Errorf("add handler of %s: %w", in.kind.Name, errStopped)
	}
	h := newHandler(to, in.kind.Name+" + "+fmt.Sprintf("%T", to))
	for _, obj := range in.index.List() {
		h.enqueueNotification(notification{new: obj, initial: true})
	}
	if in.HasSynced() {
		h.enqueueNotification(notification{})
	}
	in.handlers = append(in.handlers, h)
	return h, nil
}

// RemoveEventHandler implements cache.SharedInformer.
func (in *Informer) RemoveEventHandler(r cache.ResourceEventHandlerRegistration) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	for i, h := range in.handlers {
		if h == r {
			in.handlers = append(in.handlers[:i:i], in.handlers[i+1:]...)
			h.stopDelivery()
			break
		}
	}
	return nil
}

// AddIndexers implements cache.SharedIndexInformer.
func (in *Informer) AddIndexers(more cache.Indexers) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.stopped {
		return fmt.Errorf("index %s: %w", in.kind.Name, errStopped)
	}
	return in.index.AddIndexers(more)
}

// SetTransform implements cache.SharedInformer.
func (in *Informer) SetTransform(f cache.TransformFunc) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.started {
		return fmt.Errorf("transform %s: %w", in.kind.Name, errStarted)
	}
	in.transform = f
	return nil
}

// SetWatchErrorHandler implements cache.SharedInformer: there is no watch.
func (*Informer) SetWatchErrorHandler(cache.WatchErrorHandler) error { return nil }

// SetWatchErrorHandlerWithContext implements cache.SharedInformer, likewise.
func (*Informer) SetWatchErrorHandlerWithContext(cache.WatchErrorHandlerWithContext) error {
	return nil
}

// GetStore implements cache.SharedInformer.
func (in *Informer) GetStore() cache.Store { return in.index }

// GetIndexer implements cache.SharedIndexInformer.
func (in *Informer) GetIndexer() cache.Indexer { return in.index }

// GetController implements cache.SharedInformer: it is the informer itself.
func (in *Informer) GetController() cache.Controller { return in }

// HasSynced implements cache.SharedInformer.
func (in *Informer) HasSynced() bool { return cache.IsDone(&in.synced) }

// HasSyncedChecker implements cache.SharedInformer.
func (in *Informer) HasSyncedChecker() cache.DoneChecker { return &in.synced }

// LastSyncResourceVersion implements cache.SharedInformer: empty before the
// first sync, then the revision up to which the index is complete.
func (in *Informer) LastSyncResourceVersion() string {
	if !in.HasSynced() {
		return ""
	}
	through := in.hub.dispatchedRev.Load() // read before shownRev: it must not be newer than the index
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.stopped {
		through = 0
	}
	return strconv.FormatInt(max(through, int64(in.shownRev)), 10)
}

// IsStopped implements cache.SharedInformer.
func (in *Informer) IsStopped() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.stopped
}

// Run implements cache.SharedInformer.
func (in *Informer) Run(stop <-chan struct{}) { in.RunWithContext(wait.ContextForChannel(stop)) }

// RunWithContext implements cache.SharedInformer: it runs until ctx ends, once.
// No handler is called after it has returned.
func (in *Informer) RunWithContext(ctx context.Context) {
	in.mu.Lock()
	again := in.started
	in.started = true
	in.mu.Unlock()
	if again {
		in.hub.log.WarnContext(ctx, "informer was run a second time, which does nothing", "kind", in.kind.Name)
		return
	}
	var detecting sync.WaitGroup
	defer detecting.Wait()
	detecting.Go(func() { in.detector.Run(ctx.Done()) }) // does nothing unless a test enables it
	in.hub.addInformer(ctx, in)
	<-ctx.Done()
	in.hub.removeInformer(in)
	in.mu.Lock()
	in.stopped = true
	handlers := in.handlers
	in.mu.Unlock()
	for _, h := range handlers {
		h.stopDelivery()
	}
	for _, h := range handlers {
		h.waitUntilIdle()
	}
}

func (in *Informer) notifyLocked(n notification) {
	for _, h := range in.handlers {
		h.enqueueNotification(n)
	}
}

// replaceAll replaces the index with the objects of view and notifies the
// handlers of the differences, like a reflector after a list.
func (in *Informer) replaceAll(ctx context.Context, view store.View) {
	in.mu.Lock()
	defer in.mu.Unlock()
	there := map[string]bool{}
	if in.thin != nil {
		for e := range view.Ascend(in.kind.Prefix, in.kind.Prefix) {
			key := e.Key[len(in.kind.Prefix):]
			there[key] = in.updateThinLocked(ctx, key, e, nil)
		}
	} else {
		for obj := range in.kind.Each(view) {
			key, err := cache.MetaNamespaceKeyFunc(obj)
			if err != nil {
				in.logUnreadable(ctx, key, err)
				continue
			}
			there[key] = true
			in.updateObjectLocked(ctx, key, obj)
		}
		if len(there) < view.Count(in.kind.Prefix, in.kind.Prefix) {
			in.skipped.Store(true)
		}
	}
	for _, key := range in.index.ListKeys() {
		if !there[key] {
			in.removeLocked(ctx, key, nil)
		}
	}
	in.shownRev = view.Revision()
	if !in.HasSynced() {
		in.synced.closeOnce()
		in.notifyLocked(notification{})
	}
}

// applyEvent updates the index with one event of the store and notifies the
// handlers.
func (in *Informer) applyEvent(ctx context.Context, e *store.Event) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if e.Revision <= in.shownRev {
		return
	}
	key := e.Key[len(in.kind.Prefix):]
	obj, err := in.kind.FromEvent(e)
	switch {
	case err != nil: // left out, like in a list
		in.logUnreadable(ctx, key, err)
		in.removeLocked(ctx, key, nil)
	case e.KV == nil:
		in.removeLocked(ctx, key, obj)
	case in.thin != nil:
		in.updateThinLocked(ctx, key, e.KV, in.transformedLocked(ctx, key, obj))
	default:
		in.updateObjectLocked(ctx, key, obj)
	}
}

func (in *Informer) logUnreadable(ctx context.Context, key string, err error) {
	in.skipped.Store(true)
	in.hub.log.ErrorContext(ctx, "cannot decode object, informers skip it", "kind", in.kind.Name, "key", key, "err", err)
}

func (in *Informer) transformedLocked(ctx context.Context, key string, obj any) any {
	if in.transform == nil {
		return obj
	}
	out, err := in.transform(obj)
	if err != nil {
		in.logUnreadable(ctx, key, err)
		return obj
	}
	return out
}

// updateThinLocked is updateObjectLocked for a thin index. obj is the decoded
// e, nil if it has not been decoded yet. It returns false if e cannot be
// decoded.
func (in *Informer) updateThinLocked(ctx context.Context, key string, e *store.KeyValue, obj any) bool {
	was := in.thin.getKeyValue(key)
	if was != nil && was.ModRevision == e.ModRevision {
		return true
	}
	var old any
	var err error
	if obj == nil {
		obj, err = in.readObject(e)
	}
	if was != nil && err == nil {
		old, err = in.readObject(was)
	}
	if err == nil {
		in.detector.AddObject(obj)
		err = in.thin.putKeyValue(key, e, obj)
	}
	if err != nil {
		in.logUnreadable(ctx, key, err)
		return false
	}
	in.notifyLocked(notification{old: old, new: obj, initial: old == nil && !in.HasSynced()})
	return true
}

func (in *Informer) updateObjectLocked(ctx context.Context, key string, obj any) {
	old, exists, err := in.index.GetByKey(key)
	if err != nil {
		in.logUnreadable(ctx, key, err)
		return
	}
	if exists && resourceVersionOf(old) == resourceVersionOf(obj) {
		return
	}
	obj = in.transformedLocked(ctx, key, obj)
	in.detector.AddObject(obj)
	if !exists {
		err = in.index.Add(obj)
		in.notifyLocked(notification{new: obj, initial: !in.HasSynced()})
	} else {
		err = in.index.Update(obj)
		in.notifyLocked(notification{old: old, new: obj})
	}
	if err != nil {
		in.logUnreadable(ctx, key, err)
	}
}

// removeLocked removes key from the index. last is the object's last state, nil
// if unknown.
func (in *Informer) removeLocked(ctx context.Context, key string, last any) {
	old, exists, err := in.index.GetByKey(key)
	if err == nil && !exists {
		return
	}
	if last == nil {
		last = cache.DeletedFinalStateUnknown{Key: key, Obj: old}
	} else {
		last = in.transformedLocked(ctx, key, last)
	}
	if in.thin != nil {
		in.thin.dropKey(key)
	} else if err := in.index.Delete(last); err != nil {
		in.logUnreadable(ctx, key, err)
	}
	in.notifyLocked(notification{old: last})
}

func resourceVersionOf(obj any) string {
	m, err := meta.Accessor(obj)
	if err != nil {
		return ""
	}
	return m.GetResourceVersion()
}

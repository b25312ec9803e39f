package clusterset

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/mcs-api/config/crd"
	mcs "sigs.k8s.io/mcs-api/pkg/apis/v1beta1"
	"sigs.k8s.io/yaml"

	api "skein.dev/skein/api/clusterset"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/clusterset/merge"
)

// Importer makes this mesh's objects of the catalogs of linked ones, and implements api.Spreader. It runs on
// the peer that has the controllers.
type Importer struct {
	links   *Links
	kit     component.Kit
	log     *slog.Logger
	resync  chan struct{}                          // has a value if anything may have changed
	changes *component.Dirty[item]                 // of the catalogs
	shares  *component.Dirty[types.NamespacedName] // Deployments whose share may have changed

	mu      sync.Mutex         // guards the fields below
	name    string             // this mesh's
	remotes map[string]*remote // nil while Run does not run
	// missing says since when a mesh that could has had no copy of a Deployment, by that mesh's name.
	missing map[types.NamespacedName]map[string]time.Time
}

// NewImporter returns an importer that works with the links' clients.
func (k *Links) NewImporter() *Importer {
	return &Importer{
		links: k, kit: k.cfg.Kit, log: k.cfg.Kit.Log, resync: make(chan struct{}, 1),
		changes: component.NewDirty[item](), shares: component.NewDirty[types.NamespacedName](),
	}
}

// Run imports until ctx ends, which carries the fence of its writes, and then returns nil. It may be called again.
func (m *Importer) Run(ctx context.Context) error {
	if err := m.links.loadRecord(ctx); err != nil { // an empty one would have all imports deleted
		return err
	}
	m.startOver(map[string]*remote{})
	defer m.startOver(nil)
	own, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	s := m.links.source
	if !cache.WaitForCacheSync(own.Done(), s.services.HasSynced, s.deployments.HasSynced) {
		return nil
	}
	running.Go(func() { m.followLinks(own) })
	m.noteAllShares()
	for !m.hasWork() {
		select {
		case <-own.Done():
			return nil
		case <-m.resync:
		}
	}
	if err := (&reconciler{Importer: m, source: s}).run(own); ctx.Err() == nil {
		return err
	}
	return nil
}

func (m *Importer) startOver(remotes map[string]*remote) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.remotes, m.name, m.missing = remotes, m.links.record.Load().Name, map[types.NamespacedName]map[string]time.Time{}
	for _, l := range m.links.listInForce() { // with the same lock: without them FindShare would give this mesh all
		if remotes != nil {
			remotes[l.Name] = newRemote(l)
		}
	}
}

// hasWork reports whether the mesh has a link, or what was imported over one. Until then nothing is
// installed, and nothing watched.
func (m *Importer) hasWork() bool {
	return len(m.links.listInForce()) > 0 || slices.ContainsFunc(m.links.source.services.GetStore().List(), func(obj any) bool {
		return obj.(*corev1.Service).Labels[merge.ManagedByLabel] == merge.ManagedBy
	})
}

func (m *Importer) noteChange(i item) {
	if m.changes.Add(i); i.Kind == deploymentKind {
		m.shares.Add(i.Key)
	}
}

func (m *Importer) noteAllShares() {
	for _, obj := range m.links.source.deployments.GetStore().List() {
		if d := obj.(*appsv1.Deployment); api.IsSpread(d) {
			m.shares.Add(keyOf(d))
		}
	}
}

// view is what the linked meshes say of one item.
type view struct {
	self string
	// remotes are copies without entries, entries what the catalogs have; both by the mesh's name.
	remotes map[string]remote
	entries map[string]entry
	// lost are those that are out of reach.
	lost []string
	// withholding are those that have the item and do not tell of it. They count as not current.
	withholding []string
}

// viewItem returns false while a mesh has not had its time to be read.
func (m *Importer) viewItem(i item) (view, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	v := view{self: m.name, remotes: map[string]remote{}, entries: map[string]entry{}}
	for name, r := range m.remotes {
		if !r.settled {
			return v, false
		}
		e, ok := r.entries[i]
		if e.Withheld && r.current {
			v.withholding = append(v.withholding, name)
		} else if ok && !e.Withheld {
			v.entries[name] = e
		}
		if r.entries == nil {
			v.lost = append(v.lost, name)
		}
		v.remotes[name] = remote{link: r.link, current: r.current && !e.Withheld, lastCurrent: r.lastCurrent, returned: r.returned}
	}
	return v, m.remotes != nil
}

// reconciler is one run of the importer's workqueue.
type reconciler struct {
	*Importer
	*source
	exports, imports cache.SharedIndexInformer
	queue            workqueue.TypedRateLimitingInterface[item]
}

const (
	workers          = 2
	reconcileTimeout = 15 * time.Second
)

func (r *reconciler) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	r.queue = workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[item](20*time.Millisecond, time.Minute))
	defer r.queue.ShutDown()
	unreadable := make(chan struct{}, 1)
	r.exports = newInformer(r.exportsIn(metav1.NamespaceAll), &mcs.ServiceExport{}, func() { wakeLoop(unreadable) })
	r.imports = newInformer(r.importsIn(metav1.NamespaceAll), &mcs.ServiceImport{}, func() { wakeLoop(unreadable) })
	running.Go(func() { r.keepDefinitions(ctx, unreadable) })
	running.Go(func() { r.exports.RunWithContext(ctx) })
	running.Go(func() { r.imports.RunWithContext(ctx) })
	running.Go(func() { r.keepPeersRecorded(ctx) })
	watching := &handlers{}
	defer watching.removeAll()
	r.watchOwn(watching)
	if err := watching.waitForSync(ctx); err != nil {
		return err
	}
	for range workers {
		running.Go(func() {
			for r.processNextItem(ctx) {
			}
		})
	}
	for r.enqueueAll(metav1.NamespaceAll); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-r.resync:
			r.enqueueAll(metav1.NamespaceAll)
			r.noteAllShares()
		case <-r.changes.Wake():
			for i := range r.changes.Take() {
				r.queue.Add(i)
			}
		}
	}
}

// watchOwn enqueues what changes in this mesh.
func (r *reconciler) watchOwn(h *handlers) {
	r.watchOffers(h, r.exports, r.queue.Add)
	h.add(r.imports, func(o metav1.Object) { r.queue.Add(item{serviceKind, keyOf(o)}) })
	for _, derived := range []cache.SharedIndexInformer{r.services, r.slices} {
		h.add(derived, func(o metav1.Object) {
			if labels := o.GetLabels(); labels[merge.ManagedByLabel] == merge.ManagedBy || labels[discoveryv1.LabelManagedBy] == merge.ManagedBy {
				r.queue.Add(item{serviceKind, types.NamespacedName{Namespace: o.GetNamespace(), Name: labels[mcs.LabelServiceName]}})
			}
		})
	}
	h.add(r.deployments, func(o metav1.Object) {
		if v, _ := r.viewItem(item{deploymentKind, keyOf(o)}); len(v.entries) > 0 || o.GetLabels()[api.OriginLabel] != "" {
			r.queue.Add(item{deploymentKind, keyOf(o)})
		}
	})
	h.add(r.namespaces, func(o metav1.Object) { r.enqueueAll(o.GetName()) })
}

// enqueueAll enqueues all items of a namespace, or of all, that the catalogs have or that were made of them.
func (r *reconciler) enqueueAll(namespace string) {
	var all []item
	r.mu.Lock()
	for _, remote := range r.remotes {
		all = slices.AppendSeq(all, maps.Keys(remote.entries))
	}
	r.mu.Unlock()
	list := func(informer cache.SharedIndexInformer) []any {
		if namespace == metav1.NamespaceAll {
			return informer.GetStore().List()
		}
		found, _ := informer.GetIndexer().ByIndex(cache.NamespaceIndex, namespace) // each has the index
		return found
	}
	for _, obj := range slices.Concat(list(r.exports), list(r.imports), list(r.services), list(r.deployments)) {
		switch o := obj.(type) {
		case *corev1.Service:
			if name := api.FindImport(o); name != "" {
				all = append(all, item{serviceKind, types.NamespacedName{Namespace: o.Namespace, Name: name}})
			}
		case *appsv1.Deployment:
			if o.Labels[api.OriginLabel] != "" {
				all = append(all, item{deploymentKind, keyOf(o)})
			}
		case metav1.Object:
			all = append(all, item{serviceKind, keyOf(o)})
		}
	}
	for _, i := range all {
		if namespace == metav1.NamespaceAll || i.Key.Namespace == namespace {
			r.queue.Add(i)
		}
	}
}

func (r *reconciler) processNextItem(ctx context.Context) bool {
	i, shutdown := r.queue.Get()
	if shutdown || ctx.Err() != nil {
		return false
	}
	defer r.queue.Done(i)
	v, settled := r.viewItem(i)
	if !settled {
		r.queue.AddAfter(i, time.Second) // a resync comes first, as a rule
		return true
	}
	own, cancel := context.WithTimeout(ctx, reconcileTimeout)
	defer cancel()
	reconcile := r.reconcileImport
	if i.Kind == deploymentKind {
		reconcile = r.reconcileCopy
	}
	err := reconcile(own, i.Key, v)
	if err == nil || apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
		r.queue.Forget(i)
		return true
	}
	if !isStale(err) && ctx.Err() == nil {
		r.log.WarnContext(ctx, "import failed", "kind", i.Kind, "key", i.Key.String(), "err", err)
	}
	r.queue.AddRateLimited(i)
	return true
}

// isStale reports whether a write has failed because an informer is behind.
func isStale(err error) bool {
	return apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) || apierrors.IsNotFound(err)
}

// keepDefinitions creates the CustomResourceDefinitions of the Multi-Cluster Services API whenever their kinds
// cannot be read. Those that are there stay as they are.
func (r *reconciler) keepDefinitions(ctx context.Context, unreadable <-chan struct{}) {
	for {
		for _, text := range [][]byte{crd.ServiceExportCRD, crd.ServiceImportCRD} {
			body, err := yaml.YAMLToJSON(text)
			if err == nil {
				err = r.rest.Post().AbsPath("/apis/apiextensions.k8s.io/v1/customresourcedefinitions").SetHeader("Content-Type", runtime.ContentTypeJSON).Body(body).Do(ctx).Error()
			}
			if err != nil && !apierrors.IsAlreadyExists(err) && ctx.Err() == nil {
				r.log.WarnContext(ctx, "cannot create the CRDs for multi-cluster services", "err", err)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-unreadable:
		}
	}
}

// recordPause is the least time between two writes of where linked meshes are: they choose when that changes.
const recordPause = 2 * time.Second

func (r *reconciler) keepPeersRecorded(ctx context.Context) {
	for ctx.Err() == nil {
		changed := r.links.cfg.Router.tunnel.Changed()
		err := errors.Join(r.links.recordPeers(ctx), sleep.For(ctx, recordPause))
		if err != nil {
			r.log.DebugContext(ctx, "addresses of linked clusters are not recorded yet", "err", err)
			continue
		}
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
}

// deleteObject deletes the very object that was read, by the method of a typed client.
func deleteObject(ctx context.Context, by func(context.Context, string, metav1.DeleteOptions) error, o metav1.Object) error {
	if o.GetDeletionTimestamp() != nil {
		return nil
	}
	err := by(ctx, o.GetName(), metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: new(o.GetUID()), ResourceVersion: new(o.GetResourceVersion())}})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("delete %s: %w", o.GetName(), err)
	}
	return nil
}

package clusterset

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/gentype"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	mcs "sigs.k8s.io/mcs-api/pkg/apis/v1beta1"

	"k8s.io/utils/ptr"

	api "skein.dev/skein/api/clusterset"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/store"
	"skein.dev/skein/clusterset/merge"
)

// source reads this mesh's own objects.
type source struct {
	services, slices, deployments, replicaSets, namespaces cache.SharedIndexInformer

	rest   rest.Interface // of the Multi-Cluster Services API
	params runtime.ParameterCodec
}

func newSource(cfg Config) (*source, error) {
	all := cfg.Kit.Informers
	s := &source{
		services: all.Core().V1().Services().Informer(), slices: all.Discovery().V1().EndpointSlices().Informer(), namespaces: all.Core().V1().Namespaces().Informer(),
		deployments: all.Apps().V1().Deployments().Informer(), replicaSets: all.Apps().V1().ReplicaSets().Informer(),
	}
	scheme := runtime.NewScheme()
	if err := mcs.Install(scheme); err != nil {
		return nil, fmt.Errorf("register %s: %w", mcs.GroupName, err)
	}
	c := rest.CopyConfig(cfg.API)
	c.GroupVersion, c.APIPath, c.NegotiatedSerializer = &mcs.SchemeGroupVersion, "/apis", serializer.NewCodecFactory(scheme).WithoutConversion()
	c.ContentType, c.AcceptContentTypes = runtime.ContentTypeJSON, runtime.ContentTypeJSON
	var err error
	if s.rest, err = rest.RESTClientFor(c); err != nil {
		return nil, fmt.Errorf("make client for %s: %w", mcs.GroupName, err)
	}
	s.params = runtime.NewParameterCodec(scheme)
	return s, component.IndexSlices(s.slices)
}

func (s *source) exportsIn(namespace string) *gentype.ClientWithList[*mcs.ServiceExport, *mcs.ServiceExportList] {
	return gentype.NewClientWithList(mcs.ServiceExportPluralName, s.rest, s.params, namespace,
		func() *mcs.ServiceExport { return &mcs.ServiceExport{} }, func() *mcs.ServiceExportList { return &mcs.ServiceExportList{} })
}

func (s *source) importsIn(namespace string) *gentype.ClientWithList[*mcs.ServiceImport, *mcs.ServiceImportList] {
	return gentype.NewClientWithList(mcs.ServiceImportPluralName, s.rest, s.params, namespace,
		func() *mcs.ServiceImport { return &mcs.ServiceImport{} }, func() *mcs.ServiceImportList { return &mcs.ServiceImportList{} })
}

// newInformer returns one that its user runs. failed is called when its kind cannot be read.
func newInformer[L runtime.Object](client component.ListWatcher[L], like runtime.Object, failed func()) cache.SharedIndexInformer {
	informer := cache.NewSharedIndexInformer(component.ListFirst(client), like, 0, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
	_ = informer.SetWatchErrorHandler(func(*cache.Reflector, error) { failed() }) // it fails only once it runs
	return informer
}

// getObject returns an informer's object, nil if there is none.
func getObject[T any](from cache.SharedIndexInformer, key types.NamespacedName) *T {
	obj, _, _ := from.GetStore().GetByKey(strings.TrimPrefix(key.String(), "/")) // a store in memory never fails
	found, _ := obj.(*T)
	return found
}

// listObjects returns those of one namespace.
func listObjects[T any](from cache.SharedIndexInformer, namespace string) (all []*T) {
	found, _ := from.GetIndexer().ByIndex(cache.NamespaceIndex, namespace) // each has the index
	for _, obj := range found {
		if o, ok := obj.(*T); ok {
			all = append(all, o)
		}
	}
	return all
}

// waitForRevision returns once the informers show the store's revision, or ctx ends.
func (s *source) waitForRevision(ctx context.Context, revision store.Revision) error {
	for _, informer := range []cache.SharedIndexInformer{s.services, s.slices, s.deployments, s.replicaSets} {
		for {
			if shown, _ := strconv.ParseInt(informer.LastSyncResourceVersion(), 10, 64); shown >= int64(revision) { // none: 0
				break
			}
			if err := sleep.For(ctx, 10*time.Millisecond); err != nil {
				return err
			}
		}
	}
	return nil
}

func keyOf(o metav1.Object) types.NamespacedName {
	return types.NamespacedName{Namespace: o.GetNamespace(), Name: o.GetName()}
}

// findExport returns what this mesh exports under a name, nil if nothing.
func (s *source) findExport(exports cache.SharedIndexInformer, key types.NamespacedName) *merge.Export {
	export, svc := getObject[mcs.ServiceExport](exports, key), getObject[corev1.Service](s.services, key)
	if export == nil || export.DeletionTimestamp != nil || merge.CheckService(svc).Status != metav1.ConditionTrue {
		return nil
	}
	all, _ := component.Slices(s.slices.GetIndexer(), key.String()) // newSource has made the index
	return new(merge.NewExport(export, svc, all))
}

// originAnnotation on a copy says what it was made of, as "ID of the link/generation of the original".
const originAnnotation = "mesh.skein.dev/origin-revision"

// workload is what one mesh tells another of a Deployment that names both.
type workload struct {
	// Origin is the mesh that has the original, Generation that of the original which is carried out.
	Origin     string     `json:"origin"`
	Generation int64      `json:"generation"`
	Counts     api.Counts `json:"counts"`
	// Original is set by the origin, for the meshes that are to have a copy.
	Original *appsv1.Deployment `json:"original,omitempty"`

	isLeaving bool // the Deployment does not name the reader any more
}

// readOrigin returns origin and generation of d in the mesh that is called self.
func readOrigin(d *appsv1.Deployment, self string) (origin string, generation int64) {
	origin, isCopy := d.Labels[api.OriginLabel]
	if !isCopy {
		return self, d.Generation
	}
	_, text, _ := strings.Cut(d.Annotations[originAnnotation], "/")
	generation, _ = strconv.ParseInt(text, 10, 64) // else it is of no generation
	return origin, generation
}

// findWorkload returns what the mesh self tells the mesh to of a Deployment, nil if nothing. One that was told of it
// and is named no more keeps its copy until the others have all replicas available.
func (s *source) findWorkload(key types.NamespacedName, self, to string, wasTold bool) *workload {
	d := getObject[appsv1.Deployment](s.deployments, key)
	if d == nil || d.DeletionTimestamp != nil {
		return nil
	}
	w := &workload{}
	w.Origin, w.Generation = readOrigin(d, self)
	weights, _ := api.ParseWeights(d.Annotations[api.ClustersAnnotation]) // if it is wrong, it names nobody
	isAvailable := d.Status.ObservedGeneration >= d.Generation && d.Status.AvailableReplicas >= ptr.Deref(d.Spec.Replicas, 1)
	if w.isLeaving = weights[to] == 0 && w.Origin != to; w.isLeaving && (!wasTold || isAvailable) {
		return nil
	}
	for _, set := range listObjects[appsv1.ReplicaSet](s.replicaSets, key.Namespace) {
		if !metav1.IsControlledBy(set, d) {
			continue
		}
		w.Counts.Replicas += set.Status.Replicas
		w.Counts.Ready += set.Status.ReadyReplicas
		w.Counts.Available += set.Status.AvailableReplicas
		template := set.Spec.Template.DeepCopy()
		if delete(template.Labels, appsv1.DefaultDeploymentUniqueLabelKey); equality.Semantic.DeepEqual(template, &d.Spec.Template) {
			w.Counts.Updated += set.Status.Replicas
		}
	}
	if _, isCopy := d.Labels[api.OriginLabel]; !isCopy {
		w.Original = &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Labels: d.Labels, Annotations: maps.Clone(d.Annotations)}, Spec: d.Spec}
		maps.DeleteFunc(w.Original.Annotations, func(name, _ string) bool { return isLocalAnnotation(name) })
		if !api.IsSpread(d) {
			metav1.SetMetaDataAnnotation(&w.Original.ObjectMeta, api.ClustersAnnotation, self)
		}
	}
	return w
}

// isLocalAnnotation reports whether each cluster's Deployment has an annotation of that name for itself.
func isLocalAnnotation(name string) bool {
	return name == corev1.LastAppliedConfigAnnotation || strings.HasPrefix(name, "deployment.kubernetes.io/")
}

// acceptsDeployments reports whether the namespace takes Deployments of the linked mesh.
func acceptsDeployments(ns *corev1.Namespace, link string) bool {
	return ns != nil && slices.ContainsFunc(strings.Split(ns.Annotations[api.AcceptAnnotation], ","), func(name string) bool { return strings.TrimSpace(name) == link })
}

// handlers registers event handlers, and removes them all at once.
type handlers struct {
	removals []func() error
	synced   []cache.InformerSynced
	err      error
}

func (h *handlers) add(informer cache.SharedIndexInformer, note func(metav1.Object)) {
	reg, err := informer.AddEventHandler(onChange(func(obj any) {
		if o, ok := obj.(metav1.Object); ok {
			note(o)
		}
	}))
	if err != nil {
		h.err = fmt.Errorf("watch objects: %w", err)
		return
	}
	h.removals, h.synced = append(h.removals, func() error { return informer.RemoveEventHandler(reg) }), append(h.synced, reg.HasSynced)
}

// waitForSync returns once each handler has had all objects.
func (h *handlers) waitForSync(ctx context.Context) error {
	if h.err == nil && !cache.WaitForCacheSync(ctx.Done(), h.synced...) {
		return ctx.Err()
	}
	return h.err
}

func (h *handlers) removeAll() {
	for _, remove := range h.removals {
		_ = remove() // it fails only for an informer that has stopped
	}
}

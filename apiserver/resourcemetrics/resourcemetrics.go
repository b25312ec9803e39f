// Package resourcemetrics serves metrics.k8s.io: how much CPU and memory nodes
// and pods use, for kubectl top and autoscalers.
//
// Its invariant: nodes are asked only while somebody wants to know, and figures
// are of running containers or are not given at all.
package resourcemetrics

import (
	"context"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	genericapirequest "k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/apiserver/pkg/registry/rest"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"skein.dev/skein/api/mirrorpod"
)

// Config says where figures come from.
type Config struct {
	// Nodes and Pods return the cluster's objects, read-only; an empty namespace
	// is all.
	Nodes func() []*corev1.Node
	Pods  func(namespace string) []*corev1.Pod
	// Summary reads /stats/summary of a node's kubelet.
	Summary func(ctx context.Context, node string) (*stats.Summary, error)
}

// Storages returns the REST storages of metrics.k8s.io.
func Storages(c Config) map[schema.GroupVersion]map[string]rest.Storage {
	s := &sampler{fetch: c.Summary}
	return map[schema.GroupVersion]map[string]rest.Storage{metricsv1beta1.SchemeGroupVersion: {
		"nodes": &nodeREST{resourceREST{cfg: c, sampler: s, singular: "node"}},
		"pods":  &podREST{resourceREST{cfg: c, sampler: s, singular: "pod", namespaced: true}},
	}}
}

// resourceREST has the methods that both resources share.
type resourceREST struct {
	rest.TableConvertor

	cfg        Config
	sampler    *sampler
	singular   string
	namespaced bool
}

// Destroy implements rest.Storage.
func (*resourceREST) Destroy() {}

// NamespaceScoped implements rest.Scoper.
func (r *resourceREST) NamespaceScoped() bool { return r.namespaced }

// GetSingularName implements rest.SingularNameProvider.
func (r *resourceREST) GetSingularName() string { return r.singular }

// parseSelectors returns what a list is restricted to. Only the name and the
// namespace can be asked for by field.
func parseSelectors(o *internalversion.ListOptions) (labels.Selector, func(metav1.Object) bool, error) {
	byLabel, byField := labels.Everything(), fields.Everything()
	if o != nil && o.LabelSelector != nil {
		byLabel = o.LabelSelector
	}
	if o != nil && o.FieldSelector != nil {
		byField = o.FieldSelector
	}
	for _, q := range byField.Requirements() {
		if q.Field != "metadata.name" && q.Field != "metadata.namespace" {
			return nil, nil, apierrors.NewBadRequest("field label not supported: " + q.Field)
		}
	}
	return byLabel, func(m metav1.Object) bool {
		return byField.Matches(fields.Set{"metadata.name": m.GetName(), "metadata.namespace": m.GetNamespace()})
	}, nil
}

// nodeREST serves the figures of nodes.
type nodeREST struct{ resourceREST }

var (
	_ rest.Lister = (*nodeREST)(nil)
	_ rest.Getter = (*nodeREST)(nil)
)

// New implements rest.Storage.
func (*nodeREST) New() runtime.Object { return &metricsv1beta1.NodeMetrics{} }

// NewList implements rest.Lister.
func (*nodeREST) NewList() runtime.Object { return &metricsv1beta1.NodeMetricsList{} }

// List implements rest.Lister.
func (r *nodeREST) List(ctx context.Context, o *internalversion.ListOptions) (runtime.Object, error) {
	byLabel, byField, err := parseSelectors(o)
	if err != nil {
		return nil, err
	}
	return r.listNodeMetrics(ctx, func(n *corev1.Node) bool { return byLabel.Matches(labels.Set(n.Labels)) && byField(n) }), nil
}

func (r *nodeREST) listNodeMetrics(ctx context.Context, want func(*corev1.Node) bool) *metricsv1beta1.NodeMetricsList {
	all, wanted := map[string]*corev1.Node{}, []string{}
	for _, n := range r.cfg.Nodes() {
		if all[n.Name] = n; want(n) {
			wanted = append(wanted, n.Name)
		}
	}
	r.sampler.dropNodesExcept(func(name string) bool { return all[name] != nil })
	got := r.sampler.sampleNodes(ctx, wanted)
	out := &metricsv1beta1.NodeMetricsList{Items: []metricsv1beta1.NodeMetrics{}}
	for _, name := range slices.Sorted(maps.Keys(got)) {
		if u := got[name]; u.node != nil {
			out.Items = append(out.Items, metricsv1beta1.NodeMetrics{
				ObjectMeta: metav1.ObjectMeta{Name: name, Labels: all[name].Labels, CreationTimestamp: metav1.NewTime(u.at)},
				Timestamp:  metav1.NewTime(u.at), Window: metav1.Duration{Duration: u.window}, Usage: u.node,
			})
		}
	}
	return out
}

// Get implements rest.Getter.
func (r *nodeREST) Get(ctx context.Context, name string, _ *metav1.GetOptions) (runtime.Object, error) {
	l := r.listNodeMetrics(ctx, func(n *corev1.Node) bool { return n.Name == name })
	if len(l.Items) == 0 {
		return nil, apierrors.NewNotFound(metricsv1beta1.Resource("nodes"), name)
	}
	return &l.Items[0], nil
}

// ConvertToTable implements rest.TableConvertor.
func (*nodeREST) ConvertToTable(ctx context.Context, obj, options runtime.Object) (*metav1.Table, error) {
	return toTable(ctx, "nodes", obj, options)
}

// podREST serves the figures of pods.
type podREST struct{ resourceREST }

var (
	_ rest.Lister = (*podREST)(nil)
	_ rest.Getter = (*podREST)(nil)
)

// New implements rest.Storage.
func (*podREST) New() runtime.Object { return &metricsv1beta1.PodMetrics{} }

// NewList implements rest.Lister.
func (*podREST) NewList() runtime.Object { return &metricsv1beta1.PodMetricsList{} }

// List implements rest.Lister.
func (r *podREST) List(ctx context.Context, o *internalversion.ListOptions) (runtime.Object, error) {
	byLabel, byField, err := parseSelectors(o)
	if err != nil {
		return nil, err
	}
	return r.listPodMetrics(ctx, func(p *corev1.Pod) bool { return byLabel.Matches(labels.Set(p.Labels)) && byField(p) }), nil
}

func (r *podREST) listPodMetrics(ctx context.Context, want func(*corev1.Pod) bool) *metricsv1beta1.PodMetricsList {
	var pods []*corev1.Pod
	nodes := map[string]bool{}
	for _, p := range r.cfg.Pods(genericapirequest.NamespaceValue(ctx)) {
		if p.Spec.NodeName != "" && p.Status.Phase == corev1.PodRunning && want(p) {
			pods = append(pods, p)
			nodes[p.Spec.NodeName] = true
		}
	}
	got := r.sampler.sampleNodes(ctx, slices.Collect(maps.Keys(nodes)))
	out := &metricsv1beta1.PodMetricsList{Items: []metricsv1beta1.PodMetrics{}}
	for _, p := range pods {
		u := got[p.Spec.NodeName]
		if u == nil {
			continue
		}
		if list, ok := u.pods[podKey{p.Namespace, p.Name, string(mirrorpod.UIDOnNode(p))}]; ok {
			out.Items = append(out.Items, metricsv1beta1.PodMetrics{
				ObjectMeta: metav1.ObjectMeta{Name: p.Name, Namespace: p.Namespace, Labels: p.Labels, CreationTimestamp: metav1.NewTime(u.at)},
				Timestamp:  metav1.NewTime(u.at), Window: metav1.Duration{Duration: u.window}, Containers: list,
			})
		}
	}
	return out
}

// Get implements rest.Getter.
func (r *podREST) Get(ctx context.Context, name string, _ *metav1.GetOptions) (runtime.Object, error) {
	l := r.listPodMetrics(ctx, func(p *corev1.Pod) bool { return p.Name == name })
	if len(l.Items) == 0 {
		return nil, apierrors.NewNotFound(metricsv1beta1.Resource("pods"), name)
	}
	return &l.Items[0], nil
}

// ConvertToTable implements rest.TableConvertor.
func (*podREST) ConvertToTable(ctx context.Context, obj, options runtime.Object) (*metav1.Table, error) {
	return toTable(ctx, "pods", obj, options)
}

// toTable shows names and times, as every resource without columns of its own.
func toTable(ctx context.Context, resource string, obj, options runtime.Object) (*metav1.Table, error) {
	t, err := rest.NewDefaultTableConvertor(metricsv1beta1.Resource(resource)).ConvertToTable(ctx, obj, options)
	if err != nil {
		return nil, err //nolint:wrapcheck // an API error
	}
	if m, err := meta.ListAccessor(obj); err == nil {
		t.ResourceVersion = m.GetResourceVersion()
	}
	return t, nil
}

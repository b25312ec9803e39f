// Package custommetrics serves custom.metrics.k8s.io and external.metrics.k8s.io, by which
// autoscalers go, from the mesh's own monitoring: what prometheus-adapter does elsewhere.
//
// Its invariant: a query sees only the namespace for which its request was authorized, and a
// metric without a value is an error, never 0.
package custommetrics

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/endpoints/handlers/responsewriters"
	"k8s.io/apiserver/pkg/endpoints/request"
	customv1beta1 "k8s.io/metrics/pkg/apis/custom_metrics/v1beta1"
	custom "k8s.io/metrics/pkg/apis/custom_metrics/v1beta2"
	external "k8s.io/metrics/pkg/apis/external_metrics/v1beta1"
)

// allObjects is the name by which a request asks for all objects that its labelSelector selects.
const allObjects = custom.AllObjects

// Sample is one element of a query's result.
type Sample struct {
	Labels map[string]string
	Value  float64
}

// Querier evaluates PromQL as of now, over the series of one namespace; empty: over all.
type Querier func(ctx context.Context, namespace, query string) ([]Sample, error)

// Resource is a kind of object that a metric may describe.
type Resource struct {
	Kind schema.GroupVersionKind
	// Label has the name of such an object in a series: "pod", "service".
	Label string
	// Select returns the names of the objects with such labels; nil: they cannot be listed.
	Select func(namespace string, selector labels.Selector) []string
}

// Server answers requests that the API has authorized.
type Server struct {
	// Query is nil on a peer without monitoring.
	Query Querier
	// Scalers returns the autoscalers of a namespace, read-only.
	Scalers func(namespace string) []*autoscalingv2.HorizontalPodAutoscaler
	// FindResource returns nil for a resource that the API does not have.
	FindResource func(schema.GroupResource) *Resource
	// IsReplaced reports whether an APIService hands a version to another server.
	IsReplaced func(schema.GroupVersion) bool
}

// GroupVersions returns what a Server serves.
func GroupVersions() []schema.GroupVersion {
	return []schema.GroupVersion{custom.SchemeGroupVersion, customv1beta1.SchemeGroupVersion, external.SchemeGroupVersion}
}

// ListResources returns what discovery shows of one of GroupVersions. Any series is a metric, so
// it has examples only: clients report a group without resources as failed.
func ListResources(gv schema.GroupVersion) []metav1.APIResource {
	if gv == external.SchemeGroupVersion {
		return []metav1.APIResource{{Name: "externalmetrics", Namespaced: true, Kind: "ExternalMetricValueList", Verbs: []string{"get"}}}
	}
	var all []metav1.APIResource
	for _, b := range listBuiltIns() {
		all = append(all, metav1.APIResource{Name: b.resource.String() + "/" + b.name, Namespaced: true, Kind: "MetricValueList", Verbs: []string{"get"}})
	}
	return all
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	answer, err := s.answerRequest(r)
	code := http.StatusOK
	if err != nil {
		status := responsewriters.ErrorToAPIStatus(err)
		answer, code = status, int(status.Code)
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(answer) // the client has gone
}

func (s *Server) answerRequest(r *http.Request) (any, error) {
	info, ok := request.RequestInfoFrom(r.Context())
	if !ok || r.Method != http.MethodGet || info.Verb == "watch" {
		return nil, apierrors.NewMethodNotSupported(schema.GroupResource{Resource: "metrics"}, r.Method)
	}
	for _, gv := range GroupVersions() {
		if path := "/apis/" + gv.String(); r.URL.Path == path || r.URL.Path == path+"/" {
			return &metav1.APIResourceList{
				TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "APIResourceList"}, GroupVersion: gv.String(), APIResources: ListResources(gv),
			}, nil
		}
	}
	byLabel, err := labels.Parse(r.URL.Query().Get("labelSelector"))
	if err != nil {
		return nil, apierrors.NewBadRequest("labelSelector: " + err.Error())
	}
	q := question{namespace: info.Namespace, objects: byLabel}
	if q.series, err = labels.Parse(r.URL.Query().Get("metricLabelSelector")); err != nil {
		return nil, apierrors.NewBadRequest("metricLabelSelector: " + err.Error())
	}
	isCustom := info.APIGroup == custom.GroupName
	switch parts := info.Parts; {
	case !isCustom && len(parts) == 1 && q.namespace != "":
		q.metric, q.series = parts[0], byLabel
		return s.listExternalValues(r.Context(), q)
	case isCustom && len(parts) == 2 && parts[0] == "metrics" && q.namespace != "":
		q.resource, q.name, q.metric = corev1.Resource("namespaces"), q.namespace, parts[1]
	case isCustom && len(parts) == 3:
		q.resource, q.name, q.metric = schema.ParseGroupResource(parts[0]), parts[1], parts[2]
	default:
		return nil, newNotFound("the server could not find the requested resource")
	}
	if info.APIVersion == custom.SchemeGroupVersion.Version {
		return s.listCustomValues(r.Context(), q)
	}
	if s.IsReplaced(custom.SchemeGroupVersion) { // autoscalers ask for the older version first, and must go on to the adapter
		return nil, newNotFound("another server is installed for %s: request that version", custom.SchemeGroupVersion)
	}
	list, err := s.listCustomValues(r.Context(), q)
	if err != nil {
		return nil, err
	}
	return convertToV1beta1(list), nil
}

func convertToV1beta1(list *custom.MetricValueList) *customv1beta1.MetricValueList {
	old := &customv1beta1.MetricValueList{TypeMeta: metav1.TypeMeta{APIVersion: customv1beta1.SchemeGroupVersion.String(), Kind: list.Kind}}
	for _, v := range list.Items {
		old.Items = append(old.Items, customv1beta1.MetricValue{DescribedObject: v.DescribedObject, MetricName: v.Metric.Name, Timestamp: v.Timestamp, Value: v.Value})
	}
	return old
}

// question is what a request asks for.
type question struct {
	namespace, metric string
	series            labels.Selector
	// Which objects the metric is to describe; none if it is external.
	resource schema.GroupResource
	name     string
	objects  labels.Selector
}

// runQuery returns the first of the metric's queries with results that the question selects, and these. If none
// has any, it returns the first.
func (s *Server) runQuery(ctx context.Context, q question) (string, []Sample, error) {
	if s.Query == nil {
		return "", nil, apierrors.NewServiceUnavailable("this peer runs with --monitoring=false, and no other server is installed for this API")
	}
	var scalers []*autoscalingv2.HorizontalPodAutoscaler
	if q.namespace != "" { // nobody's annotation may speak for the whole cluster
		scalers = s.Scalers(q.namespace)
	}
	queries, err := chooseQueries(scalers, q.resource, q.metric)
	if err != nil {
		return "", nil, err
	}
	for _, query := range queries {
		samples, err := s.Query(ctx, q.namespace, query)
		if err != nil {
			return "", nil, apierrors.NewServiceUnavailable(fmt.Sprintf("evaluate %s: %v", query, err))
		}
		if samples = slices.DeleteFunc(samples, func(s Sample) bool { return !q.series.Matches(labels.Set(s.Labels)) }); len(samples) > 0 {
			return query, samples, nil
		}
	}
	return queries[0], nil, nil
}

func (s *Server) listCustomValues(ctx context.Context, q question) (*custom.MetricValueList, error) {
	resource := s.FindResource(q.resource)
	if resource == nil || q.name == allObjects && resource.Select == nil && !q.objects.Empty() {
		return nil, newNotFound("the server has no resource %s to select from", q.resource)
	}
	query, samples, err := s.runQuery(ctx, q)
	if err != nil {
		return nil, err
	}
	sums, names := sumByObject(samples, resource.Label, q.name), []string{q.name}
	if q.name == allObjects {
		if names = slices.Sorted(maps.Keys(sums)); resource.Select != nil {
			names = resource.Select(q.namespace, q.objects)
		}
	}
	list := &custom.MetricValueList{TypeMeta: metav1.TypeMeta{APIVersion: custom.SchemeGroupVersion.String(), Kind: "MetricValueList"}}
	for _, name := range names {
		sum, found := sums[name]
		if value, ok := toQuantity(sum); found && ok {
			list.Items = append(list.Items, custom.MetricValue{
				DescribedObject: corev1.ObjectReference{
					APIVersion: resource.Kind.GroupVersion().String(), Kind: resource.Kind.Kind, Namespace: q.namespace, Name: name,
				},
				Metric: custom.MetricIdentifier{Name: q.metric}, Timestamp: metav1.Now(), Value: value,
			})
		}
	}
	if len(list.Items) == 0 {
		return nil, newNotFound("the query %s returned no value whose label %q matches %s %s", query, resource.Label, q.resource, q.name)
	}
	return list, nil
}

func (s *Server) listExternalValues(ctx context.Context, q question) (any, error) {
	query, samples, err := s.runQuery(ctx, q)
	if err != nil {
		return nil, err
	}
	list := &external.ExternalMetricValueList{TypeMeta: metav1.TypeMeta{APIVersion: external.SchemeGroupVersion.String(), Kind: "ExternalMetricValueList"}}
	for _, sample := range samples {
		if value, ok := toQuantity(sample.Value); ok {
			list.Items = append(list.Items, external.ExternalMetricValue{MetricName: q.metric, MetricLabels: sample.Labels, Timestamp: metav1.Now(), Value: value})
		}
	}
	if len(list.Items) == 0 {
		return nil, newNotFound("the query %s returned no value in the namespace %s", query, q.namespace)
	}
	return list, nil
}

func newNotFound(format string, args ...any) error {
	return &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: http.StatusNotFound, Reason: metav1.StatusReasonNotFound, Message: fmt.Sprintf(format, args...),
	}}
}

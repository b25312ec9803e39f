package autoscale

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path"
	"strconv"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"skein.dev/skein/controllers/scale"
)

// metricsClient reads the metrics of one autoscaler in one round.
type metricsClient struct {
	api       rest.Interface
	namespace string
	pods      labels.Selector
	usage     *metricsv1beta1.PodMetricsList // once it was read
}

// valueList has what the lists of both versions of custom metrics and that of
// external metrics have in common.
type valueList struct {
	Items []struct {
		DescribedObject corev1.ObjectReference `json:"describedObject"`
		Value           resource.Quantity      `json:"value"`
	} `json:"items"`
}

// fetchSamples reads a metric from the API that serves its type.
func (c *metricsClient) fetchSamples(ctx context.Context, m *autoscalingv2.MetricSpec) (Samples, error) {
	switch {
	case m.Resource != nil:
		return c.fetchUsage(ctx, m.Resource.Name, "")
	case m.ContainerResource != nil:
		return c.fetchUsage(ctx, m.ContainerResource.Name, m.ContainerResource.Container)
	case m.Pods != nil:
		return c.fetchCustom(ctx, "pods/*", m.Pods.Metric, c.pods)
	case m.Object != nil:
		return c.fetchObject(ctx, m.Object)
	case m.External != nil:
		return c.fetchExternal(ctx, m.External.Metric)
	default:
		return nil, errNoSource
	}
}

// fetchUsage returns the pods' usage of a resource: that of one container, or
// of all if container is empty. A pod is left out if a figure is missing.
func (c *metricsClient) fetchUsage(ctx context.Context, name corev1.ResourceName, container string) (Samples, error) {
	if c.usage == nil {
		list := &metricsv1beta1.PodMetricsList{}
		r := c.api.Get().AbsPath("/apis/metrics.k8s.io/v1beta1/namespaces", c.namespace, "pods").Param("labelSelector", c.pods.String())
		if err := scale.GetJSON(ctx, r, list); err != nil {
			return nil, fmt.Errorf("unable to get metrics for resource %s: unable to fetch metrics from resource metrics API: %w", name, err)
		}
		c.usage = list
	}
	if len(c.usage.Items) == 0 {
		return nil, fmt.Errorf("unable to get metrics for resource %s: no metrics returned from resource metrics API", name)
	}
	out := Samples{}
	for _, p := range c.usage.Items {
		s, found, complete := Sample{Since: p.Timestamp.Add(-p.Window.Duration)}, false, true
		for _, x := range p.Containers {
			if container == "" || x.Name == container {
				q, ok := x.Usage[name]
				s.Value, found, complete = s.Value+milliValue(q), true, complete && ok
			}
		}
		if found && complete {
			out[p.Name] = s
		}
	}
	return out, nil
}

func (c *metricsClient) fetchObject(ctx context.Context, m *autoscalingv2.ObjectMetricSource) (Samples, error) {
	ref := m.DescribedObject
	// Of namespaces an autoscaler sees only its own, whichever it names.
	object := "metrics"
	if schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind).GroupKind() != (schema.GroupKind{Kind: "Namespace"}) {
		r, err := scale.FindResource(ctx, c.api, ref.APIVersion, ref.Kind)
		if err != nil {
			return nil, fmt.Errorf("unable to get metric %s: %w", m.Metric.Name, err)
		}
		object = path.Join(r.GroupResource().String(), ref.Name)
	}
	out, err := c.fetchCustom(ctx, object, m.Metric, labels.Everything())
	if err == nil && len(out) != 1 {
		return nil, fmt.Errorf("unable to get metric %s: %d values for one %s", m.Metric.Name, len(out), ref.Kind)
	}
	return out, err
}

// fetchCustom returns a custom metric by the names of its objects. Some adapters register
// only the older version of the API: it is asked first, or the mesh's own figures would hide theirs.
// If one registers only the newer version, the mesh has no metrics in the older.
func (c *metricsClient) fetchCustom(ctx context.Context, objects string, m autoscalingv2.MetricIdentifier, of labels.Selector) (Samples, error) {
	series, err := selectorText(m.Selector)
	if err != nil {
		return nil, err
	}
	var list valueList
	fetch := func(version string) error {
		r := c.api.Get().AbsPath("/apis/custom.metrics.k8s.io", version, "namespaces", c.namespace, objects, m.Name)
		return scale.GetJSON(ctx, addParam(addParam(r, "labelSelector", of.String()), "metricLabelSelector", series), &list)
	}
	if err = fetch("v1beta1"); apierrors.IsNotFound(err) {
		err = fetch("v1beta2")
	}
	if err != nil {
		return nil, fmt.Errorf("unable to get metric %s: unable to fetch metrics from custom metrics API: %w", m.Name, err)
	}
	if len(list.Items) == 0 {
		return nil, fmt.Errorf("unable to get metric %s: no metrics returned from custom metrics API", m.Name)
	}
	out := Samples{}
	for _, x := range list.Items {
		out[x.DescribedObject.Name] = Sample{Value: milliValue(x.Value)}
	}
	return out, nil
}

func (c *metricsClient) fetchExternal(ctx context.Context, m autoscalingv2.MetricIdentifier) (Samples, error) {
	series, err := selectorText(m.Selector)
	if err != nil {
		return nil, err
	}
	var list valueList
	r := c.api.Get().AbsPath("/apis/external.metrics.k8s.io/v1beta1/namespaces", c.namespace, m.Name)
	if err := scale.GetJSON(ctx, addParam(r, "labelSelector", series), &list); err != nil {
		return nil, fmt.Errorf("unable to get external metric %s: unable to fetch metrics from external metrics API: %w", m.Name, err)
	}
	if len(list.Items) == 0 {
		return nil, fmt.Errorf("unable to get external metric %s: no metrics returned from external metrics API", m.Name)
	}
	out := Samples{}
	for i, x := range list.Items {
		out[strconv.Itoa(i)] = Sample{Value: milliValue(x.Value)}
	}
	return out, nil
}

var errNoSource = errors.New("the metric has no source or no target")

// selectorText returns a selector as a request has it; "" selects all.
func selectorText(s *metav1.LabelSelector) (string, error) {
	selector, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return "", fmt.Errorf("read the metric's selector: %w", err)
	}
	return selector.String(), nil
}

func addParam(r *rest.Request, name, value string) *rest.Request {
	if value == "" {
		return r
	}
	return r.Param(name, value)
}

// milliValue returns thousandths of q, and the most that there are where they would overflow.
func milliValue(q resource.Quantity) int64 {
	if q.IsZero() {
		return 0
	}
	if q.AsApproximateFloat64() >= float64(resource.MaxMilliValue) { // Cmp would write out 1e999999999
		return math.MaxInt64
	}
	return q.MilliValue()
}

// Samples are the values of one metric, by the names of pods where it is theirs.
type Samples map[string]Sample

// Sample is one value of a metric.
type Sample struct {
	Value int64     // in thousandths
	Since time.Time // when the window began over which CPU was measured
}

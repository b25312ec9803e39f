package custommetrics

import (
	"fmt"
	"math"
	"regexp"
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// AnnotationPrefix and the name of a metric make the annotation of a HorizontalPodAutoscaler
// whose value is that metric's query, in PromQL.
const AnnotationPrefix = "metrics.skein.dev/"

// builtIn is a metric of what the mesh's own Ingresses and Gateways serve.
type builtIn struct {
	resource    schema.GroupResource
	name, query string
}

func listBuiltIns() []builtIn {
	services, ingresses := schema.GroupResource{Resource: "services"}, schema.GroupResource{Group: "networking.k8s.io", Resource: "ingresses"}
	return []builtIn{
		{services, "connections", "avg_over_time(skein_ingress_backend_active_requests[1m])"},
		{services, "requests-per-second", "rate(skein_ingress_backend_requests_total[2m])"},
		{ingresses, "requests-per-second", "rate(nginx_ingress_controller_requests[2m])"},
	}
}

var seriesName = regexp.MustCompile(`^[a-zA-Z_:][a-zA-Z0-9_:]*$`)

// chooseQueries returns the queries for a metric of a resource, which is empty for external metrics. The first
// with a result counts: the one that the namespace's autoscalers give it, a built-in one, or the series of that name.
// NAME_per_second is the rate of NAME_total, as prometheus-adapter's walkthrough has it.
func chooseQueries(scalers []*autoscalingv2.HorizontalPodAutoscaler, of schema.GroupResource, metric string) ([]string, error) {
	var query, author string
	for _, h := range scalers {
		for key, value := range h.Annotations {
			if !strings.EqualFold(key, AnnotationPrefix+metric) { // clients ask for external metrics in lower case
				continue
			}
			if author != "" && value != query {
				return nil, apierrors.NewBadRequest(fmt.Sprintf("the autoscalers %s and %s have different queries for the metric %s: give them different names",
					min(author, h.Name), max(author, h.Name), metric))
			}
			query, author = value, h.Name
		}
	}
	if author != "" {
		return []string{query}, nil
	}
	for _, b := range listBuiltIns() {
		if b.resource == of && b.name == metric {
			return []string{b.query}, nil
		}
	}
	if !seriesName.MatchString(metric) {
		return nil, newNotFound("%s is not a valid series name: set the query in the autoscaler's annotation %s%[1]s", metric, AnnotationPrefix)
	}
	if counter, ok := strings.CutSuffix(metric, "_per_second"); ok {
		return []string{fmt.Sprintf("{__name__=%q} or rate({__name__=%q}[2m])", metric, counter+"_total")}, nil
	}
	return append([]string{fmt.Sprintf("{__name__=%q}", metric)}, listAdapterQueries(of, metric)...), nil // a bare name could be a keyword, or Inf
}

// listAdapterQueries returns what the default rules of prometheus-adapter's chart make of a name: the rate of
// a counter without its suffix, and for pods and namespaces a container's series without its prefix.
func listAdapterQueries(of schema.GroupResource, metric string) []string {
	if of.Empty() || strings.HasSuffix(metric, "_total") {
		return nil
	}
	queries := []string{fmt.Sprintf("rate(%s_total[5m])", metric), fmt.Sprintf("rate(%s_seconds_total[5m])", metric)}
	if of != corev1.Resource("pods") && of != corev1.Resource("namespaces") {
		return queries
	}
	// A pod's own series is the sum of its containers', which would count twice. That of its network is the only one.
	for _, form := range []string{"rate(container_%s_seconds_total%s[5m])", "rate(container_%s_total%s[5m])", "container_%s%s"} {
		queries = append(queries, fmt.Sprintf(form+" or on (namespace, pod) "+form, metric, `{container!=""}`, metric, `{pod!=""}`))
	}
	return queries
}

// sumByObject adds up the samples by the label that names their object. If one object is asked for
// by name, the samples without that label are about it, too: sum(...) needs no "by".
func sumByObject(samples []Sample, label, name string) map[string]float64 {
	sums := map[string]float64{}
	for _, s := range samples {
		if object, ok := s.Labels[label]; ok {
			sums[object] += s.Value
		} else if name != allObjects {
			sums[name] += s.Value
		}
	}
	return sums
}

// toQuantity returns v in thousandths; ok is false for NaN, and for what an autoscaler, which
// counts thousandths in 64 bits, would read as another number.
func toQuantity(v float64) (q resource.Quantity, ok bool) {
	if !(math.Abs(v) < math.MaxInt64/1024) {
		return q, false
	}
	return *resource.NewMilliQuantity(int64(math.Round(v*1000)), resource.DecimalSI), true
}

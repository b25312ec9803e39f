package ingress

import (
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"skein.dev/skein/api/metrics"
	"skein.dev/skein/ingress/route"
)

// Metrics counts the requests that went to pods, under the names that ingress-nginx has for it.
// It implements prometheus.Collector.
type Metrics struct {
	metrics.Group

	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
}

// NewMetrics returns metrics that have counted nothing.
func NewMetrics() *Metrics {
	labels := []string{"namespace", "ingress", "service"}
	m := &Metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "nginx_ingress_controller_requests", Help: "Requests that Ingresses led to pods, by the class of the answer's status, such as 2xx.",
		}, append(labels, "status")),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "nginx_ingress_controller_request_duration_seconds", Help: "Time from a request's headers to the end of the answer.",
			Buckets: prometheus.DefBuckets,
		}, labels),
	}
	m.Group = metrics.Group{m.requests, m.duration}
	return m
}

// countRequest counts a request that has been answered with a status; 0: its client had gone.
func (m *Metrics) countRequest(r *route.Rule, status int, took time.Duration) {
	if status == 0 {
		status = 499 // as nginx has it
	}
	m.requests.WithLabelValues(r.Ingress.Namespace, r.Ingress.Name, r.Service.Name, fmt.Sprintf("%dxx", status/100)).Inc()
	m.duration.WithLabelValues(r.Ingress.Namespace, r.Ingress.Name, r.Service.Name).Observe(took.Seconds())
}

// forgetIngress removes what was counted for an Ingress, given as "namespace/name".
func (m *Metrics) forgetIngress(key string) {
	namespace, name, _ := strings.Cut(key, "/")
	labels := prometheus.Labels{"namespace": namespace, "ingress": name}
	m.requests.DeletePartialMatch(labels)
	m.duration.DeletePartialMatch(labels)
}

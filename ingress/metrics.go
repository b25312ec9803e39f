package ingress

import (
	"cmp"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"skein.dev/skein/api/metrics"
	"skein.dev/skein/ingress/route"
)

// Metrics counts the requests that went to pods: those of Ingresses under the names that ingress-nginx
// has for it. It implements prometheus.Collector.
type Metrics struct {
	metrics.Group

	ingresses, routes requestMetrics
}

type requestMetrics struct {
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
}

// statusClientGone stands for the status of an answer that no client waited for, as nginx has it.
const statusClientGone = 499

// NewMetrics returns metrics that have counted nothing.
func NewMetrics() *Metrics {
	build := func(count, duration, of string, labels ...string) requestMetrics {
		return requestMetrics{
			requests: prometheus.NewCounterVec(prometheus.CounterOpts{
				Name: count, Help: "Requests that " + of + " led to pods, by the class of the answer's status, such as 2xx.",
			}, append(labels, "status")),
			duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
				Name: duration, Help: "Time from a request's headers to the end of the answer.", Buckets: prometheus.DefBuckets,
			}, labels),
		}
	}
	m := &Metrics{
		ingresses: build("nginx_ingress_controller_requests", "nginx_ingress_controller_request_duration_seconds", "Ingresses", "namespace", "ingress", "service"),
		routes:    build("skein_gateway_requests_total", "skein_gateway_request_duration_seconds", "routes", "namespace", "route", "service", "kind"),
	}
	m.Group = metrics.Group{m.ingresses.requests, m.ingresses.duration, m.routes.requests, m.routes.duration}
	return m
}

// countRequest counts a request that has ended.
func (m *Metrics) countRequest(c *call, took time.Duration) {
	of, labels := m.routes, []string{c.Owner.Namespace, c.Owner.Name, c.backend.Service.Name, c.Owner.Kind}
	if c.Owner.Kind == route.KindIngress {
		of, labels = m.ingresses, labels[:3]
	}
	of.duration.WithLabelValues(labels...).Observe(took.Seconds())
	of.requests.WithLabelValues(append(labels, strconv.Itoa(cmp.Or(c.status, statusClientGone)/100)+"xx")...).Inc()
}

// forgetOwner removes what was counted for an Ingress or a route.
func (m *Metrics) forgetOwner(o route.Owner) {
	of, labels := m.routes, prometheus.Labels{"namespace": o.Namespace, "route": o.Name, "kind": o.Kind}
	if o.Kind == route.KindIngress {
		of, labels = m.ingresses, prometheus.Labels{"namespace": o.Namespace, "ingress": o.Name}
	}
	of.requests.DeletePartialMatch(labels)
	of.duration.DeletePartialMatch(labels)
}

package dataplane

import (
	"cmp"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/route"
)

// requestCounts counts the requests that went to pods: those of Ingresses under the names that
// ingress-nginx has for it.
type requestCounts struct {
	ingresses, routes requestMetrics
	shares            pairShares
}

type requestMetrics struct {
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
}

// statusClientGone stands for the status of an answer that no client waited for, as nginx has it.
const statusClientGone = 499

func newRequestCounts() *requestCounts {
	count := func(name, help string, labels []string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, append(labels, "status"))
	}
	measure := func(name, help string, labels []string) *prometheus.HistogramVec {
		return prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: prometheus.DefBuckets}, labels)
	}
	ofIngress, ofRoute := []string{"namespace", "ingress", "service"}, []string{"namespace", "route", "service", "kind"}
	return &requestCounts{
		shares: pairShares{byNamespace: map[string]map[countedPair]bool{}},
		ingresses: requestMetrics{
			requests: count("nginx_ingress_controller_requests", "Requests that Ingresses forwarded to pods, by response status class, such as 2xx.", ofIngress),
			duration: measure("nginx_ingress_controller_request_duration_seconds", "Time from receiving the request headers to the end of the response.", ofIngress),
		},
		routes: requestMetrics{
			requests: count("skein_gateway_requests_total", "Requests that routes forwarded to pods, by response status class, such as 2xx.", ofRoute),
			duration: measure("skein_gateway_request_duration_seconds", "Time from receiving the request headers to the end of the response.", ofRoute),
		},
	}
}

// countRequest counts a request that has ended.
func (m *requestCounts) countRequest(c *call, took time.Duration) {
	if !m.shares.admitPair(countedPair{route.Owner{Kind: c.Owner.Kind, NamespacedName: c.Owner.NamespacedName}, c.backend.Service}) {
		return
	}
	of, labels := m.routes, []string{c.Owner.Namespace, c.Owner.Name, c.backend.Service.Name, c.Owner.Kind}
	if c.Owner.Kind == route.KindIngress {
		of, labels = m.ingresses, labels[:3]
	}
	of.duration.WithLabelValues(labels...).Observe(took.Seconds())
	of.requests.WithLabelValues(append(labels, strconv.Itoa(cmp.Or(c.status, statusClientGone)/100)+"xx")...).Inc()
}

// forgetOwner removes what was counted for an Ingress or a route.
func (m *requestCounts) forgetOwner(o route.Owner) {
	m.forgetPairs(func(p countedPair) bool { return p.owner == o })
}

func (m *requestCounts) forgetPairs(gone func(countedPair) bool) {
	for _, p := range m.shares.removePairs(gone) {
		o := p.owner
		of, labels := m.routes, prometheus.Labels{"namespace": o.Namespace, "route": o.Name, "service": p.service.Name, "kind": o.Kind}
		if o.Kind == route.KindIngress {
			of, labels = m.ingresses, prometheus.Labels{"namespace": o.Namespace, "ingress": o.Name, "service": p.service.Name}
		}
		of.requests.DeletePartialMatch(labels)
		of.duration.Delete(labels)
	}
}

// load is what one Service is asked. A connection that is passed on, and a client of UDP, count as a request.
type load struct{ requests, active atomic.Int64 }

// loads has those of all Services to which rules lead. It implements prometheus.Collector.
type loads map[types.NamespacedName]*load

// Describe implements prometheus.Collector. It is free to describe nothing.
func (loads) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (all loads) Collect(ch chan<- prometheus.Metric) {
	labels := []string{"namespace", "service"}
	requests := prometheus.NewDesc("skein_ingress_backend_requests_total", "Requests and connections that Ingresses and routes directed to a Service, whether or not it has pods.", labels, nil)
	active := prometheus.NewDesc("skein_ingress_backend_active_requests", "Requests and connections in flight from Ingresses and routes to a Service.", labels, nil)
	for service, l := range all {
		ch <- prometheus.MustNewConstMetric(requests, prometheus.CounterValue, float64(l.requests.Load()), service.Namespace, service.Name)
		ch <- prometheus.MustNewConstMetric(active, prometheus.GaugeValue, float64(l.active.Load()), service.Namespace, service.Name)
	}
}

// gatherMetrics returns the families of metrics that fit into one answer.
func (s *server) gatherMetrics() (out feed.Metrics) {
	m, registry := s.handler.metrics, prometheus.NewRegistry()
	m.forgetPairs(func(p countedPair) bool { return s.loads[p.service] == nil }) // no rule leads there any more
	registry.MustRegister(m.ingresses.requests, m.ingresses.duration, m.routes.requests, m.routes.duration, listShownLoads(s.targets))
	all, _ := registry.Gather() // none of them fails
	for _, family := range all {
		if text, err := proto.Marshal(family); err == nil && len(out.Families)+protowire.SizeBytes(len(text)) <= feed.MaxMetrics {
			out.Families = protowire.AppendBytes(out.Families, text)
		}
	}
	return out
}

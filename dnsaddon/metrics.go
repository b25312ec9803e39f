package dnsaddon

import (
	"context"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"

	"skein.dev/skein/api/metrics"
)

// requestMetrics counts questions and answers. The counters are plain numbers,
// because every answer updates them; they get their names in Collect.
type requestMetrics struct {
	requests     [countTypes]atomic.Uint64 // by type; index 0 counts all higher ones
	responses    [countCodes]atomic.Uint64 // by code, in the same way
	hits, misses atomic.Uint64             // of the cache
	durations    prometheus.Histogram
}

const countTypes, countCodes = 66, 24 // A to HTTPS, NOERROR to BADCOOKIE

func newRequestMetrics() *requestMetrics {
	return &requestMetrics{durations: prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: "coredns_dns_request_duration_seconds", Help: "Histogram of the time (in seconds) each request took per zone.",
		ConstLabels: prometheus.Labels{"zone": "."}, Buckets: prometheus.ExponentialBuckets(0.00025, 2, 16),
	})}
}

// countAnswer counts a question and its answer.
func (c *requestMetrics) countAnswer(req, m *dns.Msg, began time.Time) {
	if len(req.Question) == 1 {
		t := req.Question[0].Qtype
		if t >= countTypes {
			t = 0
		}
		c.requests[t].Add(1)
	}
	code := m.Rcode
	if code >= countCodes {
		code = 0
	}
	c.responses[code].Add(1)
	c.durations.Observe(time.Since(began).Seconds())
}

// descriptions has the names and texts of CoreDNS, which dashboards use.
type descriptions struct{ requests, responses, hits, misses *prometheus.Desc }

func newMetricDescriptions() descriptions {
	zone := prometheus.Labels{"zone": "."}
	return descriptions{
		requests:  prometheus.NewDesc("coredns_dns_requests_total", "Counter of DNS requests made per zone, protocol and family.", []string{"type"}, zone),
		responses: prometheus.NewDesc("coredns_dns_responses_total", "Counter of response status codes.", []string{"rcode"}, zone),
		hits:      prometheus.NewDesc("coredns_cache_hits_total", "The count of cache hits.", nil, prometheus.Labels{"type": "success"}),
		misses:    prometheus.NewDesc("coredns_cache_misses_total", "The count of cache misses.", nil, nil),
	}
}

// Describe implements prometheus.Collector.
func (c *requestMetrics) Describe(ch chan<- *prometheus.Desc) {
	d := newMetricDescriptions()
	for _, one := range []*prometheus.Desc{d.requests, d.responses, d.hits, d.misses} {
		ch <- one
	}
	c.durations.Describe(ch)
}

// Collect implements prometheus.Collector.
func (c *requestMetrics) Collect(ch chan<- prometheus.Metric) {
	d := newMetricDescriptions()
	send := func(d *prometheus.Desc, n uint64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), labels...)
	}
	for t := range c.requests {
		if n := c.requests[t].Load(); n > 0 {
			name := dns.TypeToString[uint16(t)]
			if t == 0 || name == "" {
				name = "other"
			}
			send(d.requests, n, name)
		}
	}
	for code := range c.responses {
		if n := c.responses[code].Load(); n > 0 {
			send(d.responses, n, dns.RcodeToString[code])
		}
	}
	send(d.hits, c.hits.Load())
	send(d.misses, c.misses.Load())
	c.durations.Collect(ch)
}

// serveMetrics serves the metrics until ctx ends. If the address is taken it
// only logs a warning: answers do not depend on it.
func (d *DNS) serveMetrics(ctx context.Context) {
	if d.cfg.Metrics == "" {
		return
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", d.cfg.Metrics)
	if err != nil {
		d.log.WarnContext(ctx, "serving dns metrics failed", "err", err)
		return
	}
	if d.cfg.LimitMetrics != nil {
		l = d.cfg.LimitMetrics(l)
	}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", d.cfg.Kit.Metrics.Handler(d.counts))
	if err := metrics.Serve(ctx, l, mux); err != nil {
		d.log.WarnContext(ctx, "serving dns metrics failed", "err", err)
	}
}

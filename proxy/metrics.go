package proxy

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/metrics"
)

// Upstream's ports.
const (
	HealthPort  = 10256
	MetricsPort = 10249
)

// unhealthyAfter is the time after which a node counts as unhealthy if syncing
// fails.
const unhealthyAfter = 2 * time.Minute

// taintToBeDeleted is the taint of nodes that the cluster autoscaler will
// remove.
const taintToBeDeleted = "ToBeDeletedByClusterAutoscaler"

// healthMonitor has the proxy's own health and metrics.
type healthMonitor struct {
	kit          *component.Kit
	nodes        corelisters.NodeLister
	lastSuccess  atomic.Int64 // the last successful sync, in Unix nanoseconds
	failingSince atomic.Int64 // the first failed sync since then; 0: none
	pendingSince atomic.Int64 // the first change of a service that no sync has seen; 0: none
	syncs        prometheus.Histogram
	programming  prometheus.Histogram
	lastSync     prometheus.Gauge
}

func newHealthMonitor(kit *component.Kit, nodes corelisters.NodeLister) *healthMonitor {
	return &healthMonitor{
		kit: kit, nodes: nodes,
		syncs: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "kubeproxy_sync_proxy_rules_duration_seconds", Help: "SyncProxyRules latency in seconds",
			Buckets: prometheus.ExponentialBuckets(0.001, 2, 15),
		}),
		programming: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "kubeproxy_network_programming_duration_seconds", Help: "Time from a Service change in this peer's replica until it is in the kernel, for the oldest change in each sync",
			Buckets: prometheus.ExponentialBuckets(0.001, 2, 18),
		}),
		lastSync: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "kubeproxy_sync_proxy_rules_last_timestamp_seconds", Help: "The last time proxy rules were successfully synced",
		}),
	}
}

// recordChange notes that a service has changed.
func (m *healthMonitor) recordChange() { m.pendingSince.CompareAndSwap(0, time.Now().UnixNano()) }

// recordSync notes the result of a sync that began at this time.
func (m *healthMonitor) recordSync(began time.Time, failed bool) {
	now := time.Now()
	m.syncs.Observe(now.Sub(began).Seconds())
	if failed {
		m.failingSince.CompareAndSwap(0, now.UnixNano())
		return
	}
	m.failingSince.Store(0)
	m.lastSuccess.Store(now.UnixNano())
	if since := m.pendingSince.Swap(0); since != 0 {
		m.programming.Observe(now.Sub(time.Unix(0, since)).Seconds())
	}
	m.lastSync.Set(float64(now.UnixNano()) / 1e9)
}

// isHealthy reports whether syncing works, or has failed only for a short time.
func (m *healthMonitor) isHealthy() bool {
	behind := m.failingSince.Load()
	return m.lastSuccess.Load() != 0 && (behind == 0 || time.Since(time.Unix(0, behind)) <= unhealthyAfter)
}

// isNodeEligible reports whether load balancers may send new connections to this
// node: it exists and is not about to be removed.
func (m *healthMonitor) isNodeEligible() bool {
	node, err := m.nodes.Get(string(m.kit.Peer))
	return err == nil && node.DeletionTimestamp == nil &&
		!slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == taintToBeDeleted })
}

// serveReady answers /healthz: whether load balancers may use the node.
func (m *healthMonitor) serveReady(w http.ResponseWriter, _ *http.Request) {
	eligible := m.isNodeEligible()
	m.writeHealthStatus(w, m.isHealthy() && eligible, map[string]any{"nodeEligible": eligible})
}

// serveLive answers /livez: whether the proxy works.
func (m *healthMonitor) serveLive(w http.ResponseWriter, _ *http.Request) {
	m.writeHealthStatus(w, m.isHealthy(), map[string]any{})
}

// writeHealthStatus writes the response of upstream's proxy.
func (m *healthMonitor) writeHealthStatus(w http.ResponseWriter, ok bool, say map[string]any) {
	say["lastUpdated"], say["currentTime"] = time.Unix(0, m.lastSuccess.Load()).UTC().String(), time.Now().UTC().String()
	body, err := json.Marshal(say)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if !ok {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_, _ = fmt.Fprintln(w, string(body)) // the client may be gone
}

// serveHTTP serves h until ctx ends. If the port is taken it only logs a
// warning: services do not depend on it.
func (p *Proxy) serveHTTP(ctx context.Context, listen func(context.Context) (net.Listener, error), h http.Handler) {
	l, err := listen(ctx)
	if err != nil {
		p.log.WarnContext(ctx, "serving the proxy's health or metrics failed", "err", err)
		return
	}
	if err := metrics.Serve(ctx, l, h); err != nil {
		p.log.WarnContext(ctx, "serving the proxy's health or metrics failed", "err", err)
	}
}

func (m *healthMonitor) healthHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", m.serveReady)
	mux.HandleFunc("GET /livez", m.serveLive)
	return mux
}

func (m *healthMonitor) metricsHandler(mode string) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", m.kit.Metrics.Handler(m.syncs, m.programming, m.lastSync))
	mux.HandleFunc("GET /healthz", m.serveLive)
	mux.HandleFunc("GET /proxyMode", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprint(w, mode) // the client may be gone
	})
	return mux
}

package apiserver

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"k8s.io/apiserver/pkg/server/mux"
	"k8s.io/apiserver/pkg/server/routes"
	"k8s.io/component-base/metrics/legacyregistry"
	"k8s.io/component-base/metrics/prometheus/slis"
)

// installMetrics serves /metrics and /metrics/slis: the library's metrics, which all API
// servers of a process share, and this server's own.
func (s *Server) installMetrics(at *mux.PathRecorderMux) {
	routes.DefaultMetrics{}.Install(mux.NewPathRecorderMux("metrics")) // registers them
	all := promhttp.HandlerFor(s.Gatherer(), promhttp.HandlerOpts{})
	reset := legacyregistry.HandlerWithReset()
	at.Handle("/metrics", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodDelete && s.cfg.Profiling {
			reset.ServeHTTP(w, r)
			return
		}
		all.ServeHTTP(w, r)
	}))
	slis.SLIMetrics{}.Install(at)
}

// Gatherer returns the metrics that /metrics serves.
func (s *Server) Gatherer() prometheus.Gatherer {
	own := prometheus.NewRegistry()
	own.MustRegister(objectCount{s})
	if s.cfg.Metrics != nil {
		own.MustRegister(s.cfg.Metrics)
	}
	return prometheus.Gatherers{legacyregistry.DefaultGatherer, own}
}

// objectCount counts the stored objects by resource. It implements prometheus.Collector.
type objectCount struct{ *Server }

// Describe implements prometheus.Collector. It is free to describe nothing.
func (objectCount) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c objectCount) Collect(ch chan<- prometheus.Metric) {
	count := prometheus.NewDesc("apiserver_resource_objects", "Number of stored objects split by kind.", []string{"group", "resource"}, nil)
	old := prometheus.NewDesc("apiserver_storage_objects", "Deprecated, consider using apiserver_resource_objects instead.", []string{"resource"}, nil)
	view := c.cfg.Store.Local()
	for _, r := range c.resources {
		gr, n := r.Kind.Resource.GroupResource(), float64(r.Keep.CountObjects(view))
		ch <- prometheus.MustNewConstMetric(count, prometheus.GaugeValue, n, gr.Group, gr.Resource)
		ch <- prometheus.MustNewConstMetric(old, prometheus.GaugeValue, n, gr.String())
	}
}

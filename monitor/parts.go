package monitor

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"skein.dev/skein/monitor/scrape"
)

// Parts are those of the daemon whose metrics are recorded. One that is nil or has no port is left out.
type Parts struct {
	Address netip.Addr // with a port it is the label instance
	API     prometheus.Gatherer
	APIPort int
	Ingress prometheus.Collector
	// Kubelet serves /metrics, /metrics/cadvisor and /metrics/probes.
	Kubelet, Scheduler, Controllers Served
	// Proxy and DNS are asked at these ports of the loopback address.
	ProxyPort, DNSPort int
}

// Served is a part that serves /metrics.
type Served struct {
	Handler http.Handler
	Port    int
}

// listSources returns the parts under the names that kube-prometheus has for their jobs.
func (p *Parts) listSources() []scrape.Source {
	at := func(address netip.Addr, port int) string { return netip.AddrPortFrom(address, uint16(port)).String() }
	var all []scrape.Source
	if p.API != nil {
		byVerb := map[string][]string{"apiserver_request_sli_duration_seconds": {"verb"}}
		all = append(all, scrape.Source{Job: "apiserver", Instance: at(p.Address, p.APIPort), Read: scrape.ReadGatherer(p.API, isKeptOfAPI, byVerb), MaxSeries: 5000})
	}
	if p.Ingress != nil { // apart, so that no other series crowd them out; and more often: autoscalers go by them
		registry := prometheus.NewRegistry()
		registry.MustRegister(p.Ingress)
		all = append(all, scrape.Source{Job: "ingress", Read: scrape.ReadGatherer(registry, isForAutoscalers, nil), Interval: 15 * time.Second, MaxSeries: 10_000})
	}
	if h := p.Kubelet.Handler; h != nil {
		for path, keep := range map[string]func(string) bool{"/metrics": isKeptOfPart, "/metrics/probes": isKeptOfPart, "/metrics/cadvisor": isKeptOfContainers} {
			all = append(all, scrape.Source{
				Job: "kubelet", Instance: at(p.Address, p.Kubelet.Port), Path: path, Read: scrape.ReadHandler(h, path), Keep: keep, MaxSeries: 15_000,
			})
		}
	}
	for job, part := range map[string]Served{"kube-scheduler": p.Scheduler, "kube-controller-manager": p.Controllers} {
		if part.Handler != nil {
			all = append(all, scrape.Source{Job: job, Instance: at(p.Address, part.Port), Read: scrape.ReadHandler(part.Handler, "/metrics"), Keep: isKeptOfPart})
		}
	}
	for job, port := range map[string]int{"kube-proxy": p.ProxyPort, "kube-dns": p.DNSPort} {
		if port != 0 {
			url := "http://" + at(netip.AddrFrom4([4]byte{127, 0, 0, 1}), port) + "/metrics"
			all = append(all, scrape.Source{Job: job, Instance: at(p.Address, port), Read: scrape.ReadURL(url), Keep: isKeptOfPart})
		}
	}
	return all
}

// isForAutoscalers picks the ingress's metrics that the built-in ones of apiserver/custommetrics read.
func isForAutoscalers(name string) bool {
	return strings.HasPrefix(name, "skein_ingress_backend_") || name == "nginx_ingress_controller_requests"
}

// isKeptOfAPI picks of the API server's metrics, which have thousands of series, by the name of a whole family.
func isKeptOfAPI(name string) bool {
	return scrape.HasPrefix(name, "skein_", "nginx_ingress_", "process_") && !isForAutoscalers(name) || slices.Contains([]string{
		"apiserver_request_total", "apiserver_request_sli_duration_seconds", "apiserver_request_terminations_total", "apiserver_current_inflight_requests",
		"apiserver_resource_objects", "apiserver_storage_size_bytes", "apiserver_admission_webhook_rejection_count", "aggregator_unavailable_apiservice",
		"apiserver_flowcontrol_rejected_requests_total", "workqueue_adds_total", "workqueue_depth", "kubernetes_build_info", "rest_client_requests_total",
		"go_goroutines", "go_memstats_heap_inuse_bytes",
	}, name)
}

// isKeptOfPart picks of another part's series. All parts are one process, and of most histograms sum and count must do.
func isKeptOfPart(name string) bool {
	if histogram, ok := strings.CutSuffix(name, "_bucket"); ok {
		return slices.Contains([]string{
			"kubelet_pod_start_duration_seconds", "kubelet_pleg_relist_duration_seconds", "scheduler_pod_scheduling_sli_duration_seconds",
			"scheduler_scheduling_algorithm_duration_seconds", "kubeproxy_sync_proxy_rules_duration_seconds",
			"kubeproxy_network_programming_duration_seconds", "coredns_dns_request_duration_seconds",
		}, histogram)
	}
	if scrape.HasPrefix(name, "go_", "process_") {
		return slices.Contains([]string{"go_goroutines", "process_cpu_seconds_total", "process_resident_memory_bytes", "process_start_time_seconds"}, name)
	}
	return true
}

func isKeptOfContainers(name string) bool {
	return !scrape.HasPrefix(name, "container_spec_", "container_memory_failures_total", "container_memory_mapped_file", "container_cpu_user_", "container_cpu_system_")
}

package kubelet

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/api/metrics"
	"skein.dev/skein/kubelet/volume"
)

// kubeletMetrics measures the kubelet's work under the names of upstream's.
type kubeletMetrics struct {
	podStart       prometheus.Histogram
	podWorker      *prometheus.HistogramVec
	relist         prometheus.Histogram
	relistInterval prometheus.Histogram
	cgroups        *prometheus.HistogramVec
	storage        *prometheus.HistogramVec
	evictions      *prometheus.CounterVec
	terminations   *prometheus.CounterVec
	relistedAt     time.Time // read and written by watchRuntime alone
}

func newKubeletMetrics() *kubeletMetrics {
	opts := func(name, help string, buckets []float64) prometheus.HistogramOpts {
		return prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets}
	}
	usual := prometheus.DefBuckets
	return &kubeletMetrics{
		podStart: prometheus.NewHistogram(opts("kubelet_pod_start_duration_seconds", "Duration in seconds from kubelet seeing a pod for the first time to the pod starting to run",
			[]float64{0.5, 1, 2, 3, 4, 5, 6, 8, 10, 20, 30, 45, 60, 120, 180, 240, 300, 360, 480, 600, 900, 1200, 1800, 2700, 3600})),
		podWorker:      prometheus.NewHistogramVec(opts("kubelet_pod_worker_duration_seconds", "Duration in seconds to sync a single pod. Broken down by operation type: create or sync", usual), []string{"operation_type"}),
		relist:         prometheus.NewHistogram(opts("kubelet_pleg_relist_duration_seconds", "Duration in seconds for relisting pods in PLEG.", usual)),
		relistInterval: prometheus.NewHistogram(opts("kubelet_pleg_relist_interval_seconds", "Interval in seconds between relisting in PLEG.", []float64{1, 2.5, 5, 10, 20, 30, 31, 35, 60, 120})),
		cgroups:        prometheus.NewHistogramVec(opts("kubelet_cgroup_manager_duration_seconds", "Duration in seconds for cgroup manager operations. Broken down by method.", usual), []string{"operation_type"}),
		storage: prometheus.NewHistogramVec(opts("storage_operation_duration_seconds", "Storage operation duration",
			[]float64{.1, .25, .5, 1, 2.5, 5, 10, 15, 25, 50, 120, 300, 600}), []string{"migrated", "operation_name", "status", "volume_plugin"}),
		evictions: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "kubelet_evictions", Help: "Cumulative number of pod evictions by eviction signal"}, []string{"eviction_signal"}),
		terminations: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "kubelet_terminated_containers_total", Help: "Containers that have ended, by their exit code and its reason"},
			[]string{"container_type", "exit_code", "reason"}),
	}
}

// recordRelist notes a comparison with the runtime that began at this time.
func (m *kubeletMetrics) recordRelist(began time.Time) {
	m.relist.Observe(time.Since(began).Seconds())
	if !m.relistedAt.IsZero() {
		m.relistInterval.Observe(began.Sub(m.relistedAt).Seconds())
	}
	m.relistedAt = began
}

// recordMount notes how long it took to make a volume for a pod.
func (m *kubeletMetrics) recordMount(v *corev1.Volume, began time.Time, err error) {
	status := "success"
	if err != nil {
		status = "fail-unknown"
	}
	m.storage.WithLabelValues("false", "volume_mount", status, volume.PluginName(&v.VolumeSource)).Observe(time.Since(began).Seconds())
}

// countTerminations counts the exits that a pod's status has and the one before had not.
func (m *kubeletMetrics) countTerminations(before, now *corev1.PodStatus) {
	count := func(kind string, before, now []corev1.ContainerStatus) {
		for i := range now {
			exit := findLastExit(&now[i])
			if exit == nil || slices.ContainsFunc(before, func(c corev1.ContainerStatus) bool {
				known := findLastExit(&c)
				return c.Name == now[i].Name && known != nil && known.ContainerID == exit.ContainerID
			}) {
				continue
			}
			m.terminations.WithLabelValues(kind, strconv.Itoa(int(exit.ExitCode)), exit.Reason).Inc()
		}
	}
	count("init_container", before.InitContainerStatuses, now.InitContainerStatuses)
	count("container", before.ContainerStatuses, now.ContainerStatuses)
	count("ephemeral_container", before.EphemeralContainerStatuses, now.EphemeralContainerStatuses)
}

func findLastExit(c *corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	return cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated)
}

// measureCgroups measures an operation on cgroups until the returned function is called.
func (m *kubeletMetrics) measureCgroups(operation string) (end func()) {
	began := time.Now()
	return func() { m.cgroups.WithLabelValues(operation).Observe(time.Since(began).Seconds()) }
}

// allMetrics returns what the node API serves at /metrics beside its own.
func (k *Kubelet) allMetrics() metrics.Group {
	m := k.metrics
	return metrics.Group{m.podStart, m.podWorker, m.relist, m.relistInterval, m.cgroups, m.storage, m.evictions, m.terminations, k.runtime.Metrics(), volumeCount{k}}
}

// volumeCount counts the volumes of the node's pods. It implements prometheus.Collector.
type volumeCount struct{ *Kubelet }

// Describe implements prometheus.Collector. It is free to describe nothing.
func (volumeCount) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (v volumeCount) Collect(ch chan<- prometheus.Metric) {
	type series struct{ plugin, state string }
	counts := map[series]int{}
	for _, w := range v.workers.listWorkers() {
		pod := w.currentPod()
		places := v.volumes.Places(pod.UID)
		for i := range pod.Spec.Volumes {
			plugin := volume.PluginName(&pod.Spec.Volumes[i].VolumeSource)
			if driver := places[pod.Spec.Volumes[i].Name].Driver; driver != "" {
				plugin += ":" + driver
			}
			if pod.DeletionTimestamp == nil {
				counts[series{plugin, "desired_state_of_world"}]++
			}
			if w.isInRuntime() {
				counts[series{plugin, "actual_state_of_world"}]++
			}
		}
	}
	desc := prometheus.NewDesc("volume_manager_total_volumes", "Number of volumes in Volume Manager", []string{"plugin_name", "state"}, nil)
	for s, n := range counts {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(n), s.plugin, s.state)
	}
}

// probeCount counts the results of probes. It implements prometheus.Collector.
type probeCount struct{ *Kubelet }

// Describe implements prometheus.Collector. It is free to describe nothing.
func (probeCount) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (p probeCount) Collect(ch chan<- prometheus.Metric) {
	desc := prometheus.NewDesc("prober_probe_total", "Cumulative number of a liveness, readiness or startup probe for a container by result.",
		[]string{"container", "namespace", "pod", "pod_uid", "probe_type", "result"}, nil)
	for _, w := range p.workers.listWorkers() {
		pod := w.currentPod()
		for o, n := range w.probeCounts.List() {
			ch <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(n),
				o.Container, pod.Namespace, pod.Name, string(pod.UID), string(o.Kind), o.Result)
		}
	}
}

package server

import (
	"fmt"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cgroup"
	"skein.dev/skein/kubelet/configfile"
	"skein.dev/skein/kubelet/spec"
)

// family is a metric with its lines in the text format.
type family struct {
	name, kind, help string
	lines            []string
}

// serveCadvisor serves /metrics/cadvisor: what the runtime and the cgroups know of
// containers, under the names of cAdvisor, which dashboards expect.
func (s *Server) serveCadvisor(w http.ResponseWriter, r *http.Request) {
	list, err := s.sandboxStats(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	m := newCadvisor()
	m.addMachine()
	for _, p := range list {
		s.addPod(m, p)
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4")
	for _, f := range m.families {
		if len(f.lines) > 0 {
			slices.Sort(f.lines)
			fmt.Fprintf(w, "# HELP %s %s\n# TYPE %s %s\n%s", f.name, f.help, f.name, f.kind, strings.Join(f.lines, ""))
		}
	}
}

type cadvisorMetrics struct {
	families []*family
	byName   map[string]*family
}

func newCadvisor() *cadvisorMetrics {
	m := &cadvisorMetrics{byName: map[string]*family{}}
	for _, f := range cadvisorFamilies() {
		kind := "gauge"
		if strings.HasSuffix(f.name, "_total") {
			kind = "counter"
		}
		f.kind = kind
		m.families = append(m.families, &f)
		m.byName[f.name] = &f
	}
	return m
}

// addLine adds a value to a metric. Without a time stamp it counts as measured
// now.
func (m *cadvisorMetrics) addLine(name, labels string, v float64, nanos int64) {
	f := m.byName[name]
	if labels != "" {
		labels = "{" + labels + "}"
	}
	at := ""
	if nanos > 0 {
		at = fmt.Sprintf(" %d", nanos/int64(time.Millisecond))
	}
	f.lines = append(f.lines, fmt.Sprintf("%s%s %g%s\n", name, labels, v, at))
}

// containerLabels are the labels by which cAdvisor's metrics tell containers. Those of a
// whole pod have no container and no image.
func containerLabels(container, id, image, name string, pod *runtimeapi.PodSandboxMetadata) string {
	return fmt.Sprintf("container=%q,id=%q,image=%q,name=%q,namespace=%q,pod=%q", container, id, image, name, pod.GetNamespace(), pod.GetName())
}

// addMachine adds what the machine has and uses.
func (m *cadvisorMetrics) addMachine() {
	_, total, _ := nodeMemory()
	m.addLine("machine_cpu_cores", "", float64(runtime.NumCPU()), 0)
	m.addLine("machine_memory_bytes", "", float64(total), 0)
	cpu, memory := nodeUsage()
	root := containerLabels("", "/", "", "", nil)
	m.addLine("container_cpu_usage_seconds_total", root+`,cpu="total"`, float64(cpu)/1e9, 0)
	m.addLine("container_memory_working_set_bytes", root, float64(memory), 0)
}

// addPod adds the metrics of a pod and its containers.
func (s *Server) addPod(m *cadvisorMetrics, p *runtimeapi.PodSandboxStats) {
	meta, l := p.GetAttributes().GetMetadata(), p.GetLinux()
	pod, err := s.cfg.Pods.Find(meta.GetNamespace(), meta.GetName(), types.UID(meta.GetUid()))
	if err != nil {
		return // it has just gone
	}
	id := ""
	if s.cfg.Cgroups != nil {
		id = spec.CgroupParent(s.cfg.CgroupRoot, pod)
	}
	whole := containerLabels("", id, "", "", meta)
	m.addUsage(whole, l.GetCpu(), l.GetMemory())
	if n := l.GetProcess().GetProcessCount(); n != nil {
		m.addLine("container_processes", whole, float64(n.Value), l.GetProcess().GetTimestamp())
	}
	for _, c := range l.GetContainers() {
		a := c.GetAttributes()
		name := a.GetMetadata().GetName()
		path := id
		if id != "" {
			path += "/" + a.GetId()
		}
		status := findStatus(pod, name)
		labels := containerLabels(name, path, status.Image, a.GetId(), meta)
		m.addUsage(labels, c.GetCpu(), c.GetMemory())
		if fs := c.GetWritableLayer(); fs != nil {
			m.addLine("container_fs_usage_bytes", labels, float64(fs.GetUsedBytes().GetValue()), fs.GetTimestamp())
		}
		m.addSpec(labels, spec.Container(pod, name), &s.cfg.Settings)
		if r := status.State.Running; r != nil && !r.StartedAt.IsZero() {
			m.addLine("container_start_time_seconds", labels, float64(r.StartedAt.Unix()), 0)
		}
		if s.cfg.Cgroups == nil {
			continue
		}
		if u, err := s.cfg.Cgroups.ReadUsage(path); err == nil { // else it has just ended
			m.addCgroup(labels, &u)
		}
	}
	if s.cfg.Cgroups != nil && !pod.Spec.HostNetwork { // else its traffic is the machine's
		m.addNetwork(s.cfg.Cgroups.FindProcess(id+"/"+p.GetAttributes().GetId()), id, p.GetAttributes())
	}
}

// findStatus returns the status of a container; without an image in it the spec's is taken.
func findStatus(pod *corev1.Pod, name string) corev1.ContainerStatus {
	var found corev1.ContainerStatus
	for _, list := range [][]corev1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses, pod.Status.EphemeralContainerStatuses} {
		for i := range list {
			if list[i].Name == name {
				found = list[i]
			}
		}
	}
	if c := spec.Container(pod, name); found.Image == "" && c != nil {
		found.Image = c.Image
	}
	return found
}

// addUsage adds the CPU and memory metrics that pods and containers have in
// common.
func (m *cadvisorMetrics) addUsage(labels string, cpu *runtimeapi.CpuUsage, mem *runtimeapi.MemoryUsage) {
	if v := cpu.GetUsageCoreNanoSeconds(); v != nil {
		m.addLine("container_cpu_usage_seconds_total", labels+`,cpu="total"`, float64(v.Value)/1e9, cpu.GetTimestamp())
	}
	for name, v := range map[string]*runtimeapi.UInt64Value{
		"container_memory_usage_bytes": mem.GetUsageBytes(), "container_memory_working_set_bytes": mem.GetWorkingSetBytes(), "container_memory_rss": mem.GetRssBytes(),
	} {
		if v != nil {
			m.addLine(name, labels, float64(v.Value), mem.GetTimestamp())
		}
	}
	for kind, v := range map[string]*runtimeapi.UInt64Value{"pgfault": mem.GetPageFaults(), "pgmajfault": mem.GetMajorPageFaults()} {
		if v != nil {
			m.addLine("container_memory_failures_total", fmt.Sprintf("%s,failure_type=%q,scope=%q", labels, kind, "container"), float64(v.Value), mem.GetTimestamp())
		}
	}
}

// addSpec adds what a container may use of the CPU.
func (m *cadvisorMetrics) addSpec(labels string, c *corev1.Container, settings *configfile.Settings) {
	if c == nil {
		return
	}
	period := settings.CPUCFSQuotaPeriod.Microseconds()
	m.addLine("container_spec_cpu_period", labels, float64(period), 0)
	m.addLine("container_spec_cpu_shares", labels, float64(spec.Shares(c.Resources.Requests.Cpu().MilliValue())), 0)
	if limit := c.Resources.Limits.Cpu().MilliValue(); limit > 0 && *settings.CPUCFSQuota {
		m.addLine("container_spec_cpu_quota", labels, float64(limit*period/1000), 0)
	}
}

// addCgroup adds what only the kernel knows of a container.
func (m *cadvisorMetrics) addCgroup(labels string, u *cgroup.Usage) {
	for name, v := range map[string]float64{
		"container_cpu_user_seconds_total":   u.User.Seconds(),
		"container_cpu_system_seconds_total": u.System.Seconds(),
		"container_memory_cache":             float64(u.Cache),
		"container_memory_mapped_file":       float64(u.Mapped),
		"container_memory_swap":              float64(u.Swap),
		"container_memory_max_usage_bytes":   float64(u.MaxMemory),
		"container_memory_failcnt":           float64(u.LimitHits),
		"container_oom_events_total":         float64(u.OOMKills),
		"container_spec_memory_limit_bytes":  float64(u.MemoryLimit),
	} {
		m.addLine(name, labels, v, 0)
	}
	if u.Periods > 0 {
		m.addLine("container_cpu_cfs_periods_total", labels, float64(u.Periods), 0)
		m.addLine("container_cpu_cfs_throttled_periods_total", labels, float64(u.ThrottledPeriods), 0)
		m.addLine("container_cpu_cfs_throttled_seconds_total", labels, u.Throttled.Seconds(), 0)
	}
	for device, d := range u.Disks {
		on := fmt.Sprintf("%s,device=%q", labels, device)
		m.addLine("container_fs_reads_total", on, float64(d.Reads), 0)
		m.addLine("container_fs_writes_total", on, float64(d.Writes), 0)
		m.addLine("container_fs_reads_bytes_total", on, float64(d.BytesRead), 0)
		m.addLine("container_fs_writes_bytes_total", on, float64(d.BytesWritten), 0)
	}
	for _, p := range u.Pressure {
		m.addLine("container_pressure_"+p.Resource+"_waiting_seconds_total", labels, p.Waiting.Seconds(), 0)
		m.addLine("container_pressure_"+p.Resource+"_stalled_seconds_total", labels, p.Stalled.Seconds(), 0)
	}
}

package server

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"skein.dev/skein/kubelet/cri"
)

// sandboxStats reads the statistics of this node's pods from the runtime.
func (s *Server) sandboxStats(ctx context.Context) ([]*runtimeapi.PodSandboxStats, error) {
	r, err := s.cfg.Runtime.ListPodSandboxStats(ctx, &runtimeapi.ListPodSandboxStatsRequest{
		Filter: &runtimeapi.PodSandboxStatsFilter{LabelSelector: map[string]string{cri.LabelNode: s.cfg.NodeName}},
	})
	if err == nil {
		return r.Stats, nil
	}
	if each := s.readEachSandbox(ctx); len(each) > 0 {
		return each, nil
	}
	return nil, fmt.Errorf("list pod statistics: %w", err)
}

// readEachSandbox returns the statistics of the pods that have them. containerd tells of none when it
// cannot read those of one, as while its cgroup goes.
func (s *Server) readEachSandbox(ctx context.Context) (all []*runtimeapi.PodSandboxStats) {
	sandboxes, _ := s.cfg.Runtime.ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{ // the caller has an error to tell
		Filter: &runtimeapi.PodSandboxFilter{LabelSelector: map[string]string{cri.LabelNode: s.cfg.NodeName}},
	})
	for _, sandbox := range sandboxes.GetItems() {
		if r, err := s.cfg.Runtime.ListPodSandboxStats(ctx, &runtimeapi.ListPodSandboxStatsRequest{Filter: &runtimeapi.PodSandboxStatsFilter{Id: sandbox.Id}}); err == nil {
			all = append(all, r.Stats...)
		}
	}
	return all
}

// serveSummary serves /stats/summary: CPU, memory, network, processes and file
// systems of the node and its pods.
func (s *Server) serveSummary(w http.ResponseWriter, r *http.Request) {
	list, err := s.sandboxStats(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	now := metav1.Now()
	cpu, mem := nodeUsage()
	available, _, rss := nodeMemory()
	out := stats.Summary{Node: stats.NodeStats{
		NodeName: s.cfg.NodeName, StartTime: metav1.NewTime(s.started),
		CPU:    &stats.CPUStats{Time: now, UsageCoreNanoSeconds: &cpu},
		Memory: &stats.MemoryStats{Time: now, WorkingSetBytes: &mem, UsageBytes: &mem, AvailableBytes: &available, RSSBytes: &rss},
		Swap:   readNodeSwap(),
		Fs:     ReadFsStats(s.cfg.RootDir), Runtime: s.imageFsStats(r.Context()),
	}}
	volumes := s.cfg.Pods.VolumeStats(r.Context())
	for _, p := range list {
		pod := podStats(p)
		pod.VolumeStats = volumes[types.UID(pod.PodRef.UID)]
		if r.URL.Query().Get("only_cpu_and_memory") != "true" {
			s.addEphemeralStorage(&pod)
		}
		out.Pods = append(out.Pods, pod)
	}
	writeJSON(w, out)
}

// podStats converts the statistics of a pod.
func podStats(p *runtimeapi.PodSandboxStats) stats.PodStats {
	m := p.Attributes.GetMetadata()
	out := stats.PodStats{PodRef: stats.PodReference{Name: m.GetName(), Namespace: m.GetNamespace(), UID: m.GetUid()}, Containers: []stats.ContainerStats{}}
	l := p.Linux
	if l == nil {
		return out
	}
	out.CPU, out.Memory, out.IO = cpuStats(l.Cpu), memoryStats(l.Memory), ioStats(l.Io)
	out.Swap = sumSwap(l.Containers)
	for _, c := range l.Containers {
		out.Containers = append(out.Containers, stats.ContainerStats{
			Name: c.Attributes.GetMetadata().GetName(), CPU: cpuStats(c.Cpu), Memory: memoryStats(c.Memory), IO: ioStats(c.Io), Rootfs: layerStats(c.WritableLayer),
			Swap: swapStats(c.Swap),
		})
	}
	if n := l.Network; n != nil {
		out.Network = &stats.NetworkStats{Time: nanoTime(n.Timestamp)}
		if d := n.DefaultInterface; d != nil {
			out.Network.InterfaceStats = stats.InterfaceStats{
				Name: d.Name, RxBytes: uint64Pointer(d.RxBytes), RxErrors: uint64Pointer(d.RxErrors), TxBytes: uint64Pointer(d.TxBytes), TxErrors: uint64Pointer(d.TxErrors),
			}
		}
	}
	if l.Process != nil {
		out.ProcessStats = &stats.ProcessStats{ProcessCount: uint64Pointer(l.Process.ProcessCount)}
	}
	return out
}

// nanoTime converts the runtime's time stamps.
func nanoTime(nanos int64) metav1.Time { return metav1.NewTime(time.Unix(0, nanos)) }

// uint64Pointer converts an optional value.
func uint64Pointer(v *runtimeapi.UInt64Value) *uint64 {
	if v == nil {
		return nil
	}
	return &v.Value
}

func cpuStats(c *runtimeapi.CpuUsage) *stats.CPUStats {
	if c == nil {
		return nil
	}
	return &stats.CPUStats{Time: nanoTime(c.Timestamp), UsageNanoCores: uint64Pointer(c.UsageNanoCores), UsageCoreNanoSeconds: uint64Pointer(c.UsageCoreNanoSeconds), PSI: pressureStats(c.Psi)}
}

func memoryStats(m *runtimeapi.MemoryUsage) *stats.MemoryStats {
	if m == nil {
		return nil
	}
	return &stats.MemoryStats{
		Time: nanoTime(m.Timestamp), AvailableBytes: uint64Pointer(m.AvailableBytes), UsageBytes: uint64Pointer(m.UsageBytes), WorkingSetBytes: uint64Pointer(m.WorkingSetBytes),
		RSSBytes: uint64Pointer(m.RssBytes), PageFaults: uint64Pointer(m.PageFaults), MajorPageFaults: uint64Pointer(m.MajorPageFaults), PSI: pressureStats(m.Psi),
	}
}

func ioStats(u *runtimeapi.IoUsage) *stats.IOStats {
	if u == nil {
		return nil
	}
	return &stats.IOStats{Time: nanoTime(u.Timestamp), PSI: pressureStats(u.Psi)}
}

// pressureStats converts for how long processes waited for a resource; cgroup v1 does not say.
func pressureStats(p *runtimeapi.PsiStats) *stats.PSIStats {
	if p == nil {
		return nil
	}
	convert := func(d *runtimeapi.PsiData) stats.PSIData {
		return stats.PSIData{Total: d.GetTotal(), Avg10: d.GetAvg10(), Avg60: d.GetAvg60(), Avg300: d.GetAvg300()}
	}
	return &stats.PSIStats{Full: convert(p.Full), Some: convert(p.Some)}
}

// nodeUsage returns the machine's CPU time in nanoseconds and its used memory
// in bytes.
func nodeUsage() (cpu, memory uint64) {
	const tick = uint64(time.Second / 100) // the kernel's unit in /proc/stat
	if b, err := os.ReadFile("/proc/stat"); err == nil {
		line, _, _ := strings.Cut(string(b), "\n")
		for i, f := range strings.Fields(line) {
			if i == 0 || i == 4 || i == 5 || i > 8 { // the name, idle, iowait, and guests, which user includes
				continue
			}
			n, err := strconv.ParseUint(f, 10, 64)
			if err == nil {
				cpu += n * tick
			}
		}
	}
	available, total, _ := nodeMemory()
	return cpu, total - min(total, available)
}

// nodeMemory returns the machine's available, total and anonymous memory in bytes. The last is what
// upstream calls the node's RSS.
func nodeMemory() (available, total, anonymous uint64) {
	kib := map[string]uint64{}
	if b, err := os.ReadFile("/proc/meminfo"); err == nil {
		for sc := bufio.NewScanner(bytes.NewReader(b)); sc.Scan(); {
			if f := strings.Fields(sc.Text()); len(f) >= 2 {
				if n, err := strconv.ParseUint(f[1], 10, 64); err == nil {
					kib[f[0]] = n
				}
			}
		}
	}
	return kib["MemAvailable:"] << 10, kib["MemTotal:"] << 10, kib["AnonPages:"] << 10
}

// serveResourceMetrics serves /metrics/resource, which metrics-server reads.
func (s *Server) serveResourceMetrics(w http.ResponseWriter, r *http.Request) {
	list, err := s.sandboxStats(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	var cpuLines, memLines, podCPU, podMem strings.Builder
	line := func(b *strings.Builder, name, labels string, v float64, nanos int64) {
		fmt.Fprintf(b, "%s{%s} %g %d\n", name, labels, v, nanos/int64(time.Millisecond))
	}
	for _, p := range list {
		m := p.Attributes.GetMetadata()
		pod := fmt.Sprintf("namespace=%q,pod=%q", m.GetNamespace(), m.GetName())
		for _, c := range p.Linux.GetContainers() {
			labels := fmt.Sprintf("container=%q,%s", c.Attributes.GetMetadata().GetName(), pod)
			if v := uint64Pointer(c.Cpu.GetUsageCoreNanoSeconds()); v != nil {
				line(&cpuLines, "container_cpu_usage_seconds_total", labels, float64(*v)/1e9, c.Cpu.Timestamp)
			}
			if v := uint64Pointer(c.Memory.GetWorkingSetBytes()); v != nil {
				line(&memLines, "container_memory_working_set_bytes", labels, float64(*v), c.Memory.Timestamp)
			}
		}
		if v := uint64Pointer(p.Linux.GetCpu().GetUsageCoreNanoSeconds()); v != nil {
			line(&podCPU, "pod_cpu_usage_seconds_total", pod, float64(*v)/1e9, p.Linux.Cpu.Timestamp)
		}
		if v := uint64Pointer(p.Linux.GetMemory().GetWorkingSetBytes()); v != nil {
			line(&podMem, "pod_memory_working_set_bytes", pod, float64(*v), p.Linux.Memory.Timestamp)
		}
	}
	cpu, mem := nodeUsage()
	now := time.Now().UnixMilli()
	w.Header().Set("Content-Type", "text/plain; version=0.0.4")
	for _, f := range []struct{ name, kind, lines string }{
		{"container_cpu_usage_seconds_total", "counter", cpuLines.String()},
		{"container_memory_working_set_bytes", "gauge", memLines.String()},
		{"node_cpu_usage_seconds_total", "counter", fmt.Sprintf("node_cpu_usage_seconds_total %g %d\n", float64(cpu)/1e9, now)},
		{"node_memory_working_set_bytes", "gauge", fmt.Sprintf("node_memory_working_set_bytes %d %d\n", mem, now)},
		{"pod_cpu_usage_seconds_total", "counter", podCPU.String()},
		{"pod_memory_working_set_bytes", "gauge", podMem.String()},
		{"resource_scrape_error", "gauge", "resource_scrape_error 0\n"},
	} {
		fmt.Fprintf(w, "# TYPE %s %s\n%s", f.name, f.kind, f.lines)
	}
	writeSwapMetrics(w, list)
}

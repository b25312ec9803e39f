package server

import (
	"fmt"
	"io"
	"time"

	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
)

// readNodeSwap returns how much of the machine's swap is used and free; nil if it has none.
func readNodeSwap() *stats.SwapStats {
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) != nil || info.Totalswap == 0 {
		return nil
	}
	unit := uint64(info.Unit)
	free, used := uint64(info.Freeswap)*unit, uint64(info.Totalswap-info.Freeswap)*unit //nolint:unconvert // they have 32 bits on some machines
	return &stats.SwapStats{Time: metav1.Now(), SwapAvailableBytes: &free, SwapUsageBytes: &used}
}

// swapStats converts a container's use of swap.
func swapStats(s *runtimeapi.SwapUsage) *stats.SwapStats {
	if s == nil {
		return nil
	}
	return &stats.SwapStats{Time: nanoTime(s.Timestamp), SwapAvailableBytes: uint64Pointer(s.SwapAvailableBytes), SwapUsageBytes: uint64Pointer(s.SwapUsageBytes)}
}

// sumSwap returns what the containers of a pod have swapped out; nil if the runtime does not say.
func sumSwap(containers []*runtimeapi.ContainerStats) *stats.SwapStats {
	var out *stats.SwapStats
	for _, c := range containers {
		if c.Swap == nil {
			continue
		}
		if out == nil {
			out = &stats.SwapStats{Time: nanoTime(c.Swap.Timestamp), SwapUsageBytes: new(uint64)}
		}
		*out.SwapUsageBytes += c.Swap.SwapUsageBytes.GetValue()
	}
	return out
}

// writeSwapMetrics writes the swap that the node, its pods and their containers use, if it has any.
func writeSwapMetrics(w io.Writer, pods []*runtimeapi.PodSandboxStats) {
	node, now := readNodeSwap(), time.Now().UnixMilli()
	if node == nil {
		return
	}
	fmt.Fprintf(w, "# TYPE node_swap_usage_bytes gauge\nnode_swap_usage_bytes %d %d\n# TYPE pod_swap_usage_bytes gauge\n", *node.SwapUsageBytes, now)
	for _, p := range pods {
		if m, s := p.Attributes.GetMetadata(), sumSwap(p.Linux.GetContainers()); s != nil {
			fmt.Fprintf(w, "pod_swap_usage_bytes{namespace=%q,pod=%q} %d %d\n", m.GetNamespace(), m.GetName(), *s.SwapUsageBytes, now)
		}
	}
	fmt.Fprintln(w, "# TYPE container_swap_usage_bytes gauge")
	for _, p := range pods {
		for _, c := range p.Linux.GetContainers() {
			if m, used := p.Attributes.GetMetadata(), c.Swap.GetSwapUsageBytes(); used != nil {
				fmt.Fprintf(w, "container_swap_usage_bytes{container=%q,namespace=%q,pod=%q} %d %d\n",
					c.Attributes.GetMetadata().GetName(), m.GetNamespace(), m.GetName(), used.Value, now)
			}
		}
	}
}

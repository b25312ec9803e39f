package spec

import (
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/pressure"
)

// IsHugePages reports whether the resource is one of huge pages, such as hugepages-2Mi.
func IsHugePages(name corev1.ResourceName) bool {
	return strings.HasPrefix(string(name), corev1.ResourceHugePagesPrefix)
}

// HugePageLimits returns a limit for each size of huge pages that the node has, by the kernel's
// name of the size: 2MB. Of sizes that limits does not name, none may be used.
func (n Node) HugePageLimits(limits corev1.ResourceList) map[string]uint64 {
	out := map[string]uint64{}
	for _, name := range n.HugePages {
		size := strings.TrimPrefix(string(name), corev1.ResourceHugePagesPrefix)
		out[strings.TrimSuffix(size, "i")+"B"] = uint64(limits.Name(name, "").Value())
	}
	return out
}

// ContainerResources returns the limits of a container on this node: those of
// [ContainerResources] as the node tunes them, and those of huge pages and swap.
func (n Node) ContainerResources(pod *corev1.Pod, c *corev1.Container) *runtimeapi.LinuxContainerResources {
	r := n.Tuning.Apply(ContainerResources(pod, c, n.Memory, n.Unified))
	for size, limit := range n.HugePageLimits(containerLimits(pod, c)) {
		r.HugepageLimits = append(r.HugepageLimits, &runtimeapi.HugepageLimit{PageSize: size, Limit: limit})
	}
	if n.Swap > 0 && r.Unified != nil {
		r.Unified["memory.swap.max"] = strconv.FormatInt(n.swapLimit(pod, c), 10)
	}
	return r
}

// swapLimit returns the bytes of swap that a container may use (KEP-2400): the same share of it
// as it requests of the memory. Only Burstable pods swap, and no critical ones.
func (n Node) swapLimit(pod *corev1.Pod, c *corev1.Container) int64 {
	request := c.Resources.Requests.Memory()
	if QOS(pod) != corev1.PodQOSBurstable || pressure.Critical(pod) || request.Equal(*c.Resources.Limits.Memory()) || n.Memory <= 0 {
		return 0
	}
	return int64(float64(n.Swap) * min(float64(request.Value())/float64(n.Memory), 1))
}

// ResizesSwap reports whether a container's limit of swap would have to change while it runs,
// for the pod to go from its resources in before to those in its spec.
func (n Node) ResizesSwap(before, pod *corev1.Pod) bool {
	for c := range Containers(pod) {
		restarts := false
		for _, p := range c.ResizePolicy {
			restarts = restarts || p.ResourceName == corev1.ResourceMemory && p.RestartPolicy == corev1.RestartContainer
		}
		if !restarts && n.swapLimit(before, Container(before, c.Name)) != n.swapLimit(pod, c) {
			return true
		}
	}
	return false
}

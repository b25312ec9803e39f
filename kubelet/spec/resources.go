package spec

import (
	"maps"
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/resource"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/lifecycle"
)

// The units of the kernel's CPU controller: shares for each CPU, and quota and
// period in microseconds. The kernel refuses fewer than two shares and less
// than 1 ms of quota.
const (
	sharesPerCPU = 1024
	minShares    = 2
	maxShares    = 262144
	quotaPeriod  = 100_000
	minQuota     = 1000
)

// QOS returns the pod's QoS class. The API computes it when the pod is created;
// it is computed here for pods that do not come from the API.
func QOS(pod *corev1.Pod) corev1.PodQOSClass {
	if pod.Status.QOSClass != "" {
		return pod.Status.QOSClass
	}
	any, guaranteed := false, true
	all := append(append([]corev1.Container{}, pod.Spec.InitContainers...), pod.Spec.Containers...)
	for i := range all {
		r := &all[i].Resources
		for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
			limit, request := r.Limits[name], r.Requests[name]
			any = any || !limit.IsZero() || !request.IsZero()
			if limit.IsZero() || (!request.IsZero() && request.Cmp(limit) != 0) {
				guaranteed = false
			}
		}
	}
	switch {
	case !any:
		return corev1.PodQOSBestEffort
	case guaranteed:
		return corev1.PodQOSGuaranteed
	default:
		return corev1.PodQOSBurstable
	}
}

// CgroupParent returns the path of the pod's cgroup, which is the same in each
// hierarchy.
func CgroupParent(root string, pod *corev1.Pod) string {
	p := path.Join("/", root, "kubepods")
	switch QOS(pod) {
	case corev1.PodQOSBurstable:
		p = path.Join(p, "burstable")
	case corev1.PodQOSBestEffort:
		p = path.Join(p, "besteffort")
	default:
	}
	return path.Join(p, "pod"+string(pod.UID))
}

// Shares converts milli-CPUs to CPU shares.
func Shares(milli int64) int64 {
	return min(max(milli*sharesPerCPU/1000, minShares), maxShares)
}

// Quota converts a limit in milli-CPUs to a CPU quota; 0 means no quota.
func Quota(milli int64) int64 {
	if milli == 0 {
		return 0
	}
	return max(milli*quotaPeriod/1000, minQuota)
}

// PodResources returns the limits of the pod's own cgroup. CPU or memory is
// limited only if every container has a limit of it, or the pod itself has one.
func PodResources(pod *corev1.Pod) *runtimeapi.LinuxContainerResources {
	requests := resource.PodRequests(pod, resource.PodResourcesOptions{})
	limits := resource.PodLimits(pod, resource.PodResourcesOptions{})
	out := &runtimeapi.LinuxContainerResources{CpuPeriod: quotaPeriod, CpuShares: Shares(requests.Cpu().MilliValue())}
	cpu, memory := true, true
	for _, list := range [][]corev1.Container{pod.Spec.Containers, pod.Spec.InitContainers} {
		for i := range list {
			cpu = cpu && !list[i].Resources.Limits.Cpu().IsZero()
			memory = memory && !list[i].Resources.Limits.Memory().IsZero()
		}
	}
	if r := pod.Spec.Resources; r != nil {
		cpu = cpu || !r.Limits.Cpu().IsZero()
		memory = memory || !r.Limits.Memory().IsZero()
	}
	if cpu {
		out.CpuQuota = Quota(limits.Cpu().MilliValue())
	}
	if memory {
		out.MemoryLimitInBytes = limits.Memory().Value()
	}
	return out
}

// ContainerResources returns the limits of one container. capacity is the
// node's memory in bytes; unified says that the node has cgroup v2.
func ContainerResources(pod *corev1.Pod, c *corev1.Container, capacity int64, unified bool) *runtimeapi.LinuxContainerResources {
	limits := containerLimits(pod, c)
	request, limit := c.Resources.Requests.Cpu().MilliValue(), limits.Cpu().MilliValue()
	if _, set := c.Resources.Requests[corev1.ResourceCPU]; !set {
		request = limit
	}
	out := &runtimeapi.LinuxContainerResources{
		CpuPeriod: quotaPeriod, CpuQuota: Quota(limit), CpuShares: Shares(request),
		MemoryLimitInBytes: limits.Memory().Value(),
		OomScoreAdj:        oomScore(pod, c, capacity),
	}
	if unified {
		out.Unified = map[string]string{"memory.oom.group": "1"}
	}
	return out
}

// containerLimits returns the container's limits, and its pod's where it has none: programs
// size their heaps and thread pools by what they find in their own cgroup.
func containerLimits(pod *corev1.Pod, c *corev1.Container) corev1.ResourceList {
	out := corev1.ResourceList{}
	maps.Copy(out, c.Resources.Limits)
	if r := pod.Spec.Resources; r != nil {
		for name, q := range r.Limits {
			if own, set := out[name]; !set || own.IsZero() && !IsHugePages(name) {
				out[name] = q
			}
		}
	}
	return out
}

// protectedMemory returns the request that a container's OOM score goes by. A sidecar counts as
// much as the least of those that it serves, and what the pod requests beyond its containers is
// shared among them (KEP-2837).
func protectedMemory(pod *corev1.Pod, c *corev1.Container) int64 {
	request := c.Resources.Requests.Memory().Value()
	isInit := slices.ContainsFunc(pod.Spec.InitContainers, func(i corev1.Container) bool { return i.Name == c.Name })
	if isInit && lifecycle.Sidecar(c) && len(pod.Spec.Containers) > 0 {
		least := slices.MinFunc(pod.Spec.Containers, func(a, b corev1.Container) int {
			return a.Resources.Requests.Memory().Cmp(*b.Resources.Requests.Memory())
		})
		request = max(request, least.Resources.Requests.Memory().Value())
	}
	if r := pod.Spec.Resources; r != nil {
		own := resource.AggregateContainerRequests(pod, resource.PodResourcesOptions{})
		request += max(r.Requests.Memory().Value()-own.Memory().Value(), 0) / int64(len(pod.Spec.InitContainers)+len(pod.Spec.Containers))
	}
	return request
}

// oomScore returns the OOM score adjustment of a container: the kernel kills
// best-effort containers first and guaranteed ones last. Of the burstable ones
// those that request more memory are killed later.
func oomScore(pod *corev1.Pod, c *corev1.Container, capacity int64) int64 {
	const guaranteed, bestEffort, nodeCritical = -997, 1000, 2_000_001_000
	if p := pod.Spec.Priority; p != nil && *p >= nodeCritical {
		return guaranteed
	}
	switch QOS(pod) {
	case corev1.PodQOSGuaranteed:
		return guaranteed
	case corev1.PodQOSBestEffort:
		return bestEffort
	default:
	}
	request := protectedMemory(pod, c)
	if capacity <= 0 {
		return bestEffort - 1
	}
	return min(max(1000-1000*request/capacity, 1000+guaranteed), bestEffort-1)
}

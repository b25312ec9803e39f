// Package allocation keeps the resources that a node has granted to one pod. A
// pod may ask for other amounts while it runs (KEP-1287). Each request goes
// through these steps:
//
//	spec changed ─► CheckResize ─┬─ refused ─► Defer
//	                             └─ granted ─► Grant ─► Actuated (each container) ─► PodActuated
//
// Its invariant: it is pure, and until a request is granted the old amounts
// hold.
package allocation

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"k8s.io/utils/ptr"

	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/spec"
)

// Pod holds the allocated resources of one pod. Its zero value is a pod that
// has not been seen yet.
type Pod struct {
	containers map[string]corev1.ResourceRequirements // by container name
	podLevel   *corev1.ResourceRequirements           // the pod's own; nil if its spec has none
	unactuated map[string]lifecycle.ResizedParts      // granted, but the container has the old limits
	deferred   *lifecycle.Rejection                   // why the last request is not granted
	oldCgroup  *runtimeapi.LinuxContainerResources    // the pod cgroup's limits while a resize goes on, else nil
}

// Record records the resources of containers that it sees for the first time.
// Of a pod that ran before, the resources in the status of the API count: so a
// kubelet that restarts knows a refused request from a granted one.
func (p *Pod) Record(pod *corev1.Pod) {
	if p.containers == nil {
		p.containers, p.unactuated = map[string]corev1.ResourceRequirements{}, map[string]lifecycle.ResizedParts{}
		for c := range spec.Containers(pod) {
			p.containers[c.Name] = runningResources(pod, c)
		}
		if p.podLevel = pod.Spec.Resources; p.podLevel != nil && pod.Status.Resources != nil {
			p.podLevel = pod.Status.Resources.DeepCopy()
		}
	}
	for c := range spec.Containers(pod) {
		if _, ok := p.containers[c.Name]; !ok { // a new ephemeral container
			p.containers[c.Name] = c.Resources
		}
	}
}

// runningResources returns the resources that the status in the API shows for a running
// container, otherwise those in its spec.
func runningResources(pod *corev1.Pod, c *corev1.Container) corev1.ResourceRequirements {
	for _, list := range [][]corev1.ContainerStatus{pod.Status.ContainerStatuses, pod.Status.InitContainerStatuses} {
		for i := range list {
			if st := &list[i]; st.Name == c.Name && st.Resources != nil && st.State.Running != nil {
				return *st.Resources.DeepCopy()
			}
		}
	}
	return c.Resources
}

// Apply returns the pod with the allocated resources in place of those in its
// spec: the same pod if they are equal, otherwise a copy.
func (p *Pod) Apply(pod *corev1.Pod) *corev1.Pod {
	out := pod
	for c := range spec.Containers(pod) {
		allocated, ok := p.containers[c.Name]
		if !ok || resizableAmounts(allocated) == resizableAmounts(c.Resources) {
			continue
		}
		if out == pod {
			out = pod.DeepCopy()
		}
		spec.Container(out, c.Name).Resources = allocated
	}
	none := corev1.ResourceRequirements{}
	if p.containers != nil && resizableAmounts(ptr.Deref(p.podLevel, none)) != resizableAmounts(ptr.Deref(pod.Spec.Resources, none)) {
		if out == pod {
			out = pod.DeepCopy()
		}
		out.Spec.Resources = p.podLevel
	}
	return out
}

// resizableAmounts returns the requests and limits that may change while a container
// runs, in a form that can be compared.
func resizableAmounts(r corev1.ResourceRequirements) [4]string {
	text := func(l corev1.ResourceList, n corev1.ResourceName) string {
		q, ok := l[n]
		if !ok {
			return ""
		}
		return q.String()
	}
	return [4]string{
		text(r.Requests, corev1.ResourceCPU), text(r.Requests, corev1.ResourceMemory),
		text(r.Limits, corev1.ResourceCPU), text(r.Limits, corev1.ResourceMemory),
	}
}

// Defer records why the node does not grant the pod's request; nil means that
// no request is waiting. It reports whether the reason is another than before.
func (p *Pod) Defer(why *lifecycle.Rejection) (changed bool) {
	changed = ptr.Deref(p.deferred, lifecycle.Rejection{}).Reason != ptr.Deref(why, lifecycle.Rejection{}).Reason
	p.deferred = why
	return changed
}

// Grant allocates what the pod asks for, and records which containers have to
// get other limits. before is the pod with its resources until now; memory is
// the node's, unified says that it has cgroup v2.
func (p *Pod) Grant(before, pod *corev1.Pod, memory int64, unified bool) {
	p.deferred = nil
	for c := range spec.Containers(pod) {
		was := spec.Container(before, c.Name)
		old := spec.ContainerResources(before, was, memory, unified)
		now := spec.ContainerResources(pod, c, memory, unified)
		todo := p.unactuated[c.Name]
		todo.CPU = todo.CPU || old.CpuShares != now.CpuShares || old.CpuQuota != now.CpuQuota
		todo.Memory = todo.Memory || old.MemoryLimitInBytes != now.MemoryLimitInBytes || !was.Resources.Requests.Memory().Equal(*c.Resources.Requests.Memory())
		if todo != (lifecycle.ResizedParts{}) {
			p.unactuated[c.Name] = todo
		}
		p.containers[c.Name] = *c.Resources.DeepCopy()
	}
	p.podLevel = pod.Spec.Resources.DeepCopy()
	was := spec.PodResources(before)
	if p.oldCgroup != nil { // a resize goes on: containers may have the limits of either
		was = widerLimits(p.oldCgroup, was)
	}
	p.oldCgroup = was
}

// Fill sets the fields of the state machine's input that are about resources.
func (p *Pod) Fill(in *lifecycle.Input) {
	in.Allocated, in.AllocatedPod = maps.Clone(p.containers), p.podLevel
	in.PendingResize, in.PodUnactuated = p.deferred, p.oldCgroup != nil
	in.Unactuated = map[string]lifecycle.ResizedParts{}
	for i := range in.Containers {
		c := &in.Containers[i]
		if parts, ok := p.unactuated[c.Name]; ok && c.State == lifecycle.Running {
			in.Unactuated[c.ID] = parts
		}
	}
}

// Actuated records that a container runs with the resources in pod, unless
// others have been granted since.
func (p *Pod) Actuated(pod *corev1.Pod, name string) {
	if c := spec.Container(pod, name); c != nil && resizableAmounts(c.Resources) == resizableAmounts(p.containers[name]) {
		delete(p.unactuated, name)
	}
}

// ForgetStopped records that the containers which do not run need no resize: they get the
// allocated resources when they start. It must not be called while one is being started.
func (p *Pod) ForgetStopped(containers []lifecycle.Container) {
	maps.DeleteFunc(p.unactuated, func(name string, _ lifecycle.ResizedParts) bool {
		return !slices.ContainsFunc(containers, func(c lifecycle.Container) bool { return c.Name == name && c.State == lifecycle.Running })
	})
}

// PodActuated records that the pod's cgroup has the limits for the resources in pod, and reports
// whether that ends the resize: it does not if others have been granted since.
func (p *Pod) PodActuated(pod *corev1.Pod) bool {
	if len(p.unactuated) > 0 || p.Apply(pod) != pod {
		return false
	}
	p.oldCgroup = nil
	return true
}

// Widened returns the limits that the pod's cgroup needs during a resize, nil if
// there is none: the larger of the old and the new ones. Containers are resized
// one by one inside it, and none of them may hit a limit that is about to go.
func (p *Pod) Widened(pod *corev1.Pod) *runtimeapi.LinuxContainerResources {
	if p.oldCgroup == nil {
		return nil
	}
	return widerLimits(p.oldCgroup, spec.PodResources(pod))
}

// widerLimits returns limits that include both a and b.
func widerLimits(a, b *runtimeapi.LinuxContainerResources) *runtimeapi.LinuxContainerResources {
	wider := func(a, b int64) int64 { // zero means no limit, the widest of all
		if a == 0 || b == 0 {
			return 0
		}
		return max(a, b)
	}
	return &runtimeapi.LinuxContainerResources{
		CpuShares: max(a.CpuShares, b.CpuShares), CpuPeriod: b.CpuPeriod,
		CpuQuota: wider(a.CpuQuota, b.CpuQuota), MemoryLimitInBytes: wider(a.MemoryLimitInBytes, b.MemoryLimitInBytes),
	}
}

package kubelet

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/spec"
)

// recordAllocation records the resources of new containers. It returns the pod
// with its allocated resources, and whether the node has admitted it.
func (w *podWorker) recordAllocation(pod *corev1.Pod) (before *corev1.Pod, admitted bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.allocation.Record(pod)
	return w.allocation.Apply(pod), w.admitted
}

// deferResize records why a resize is not granted; nil means that none waits.
func (w *podWorker) deferResize(why *lifecycle.Rejection) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.allocation.Defer(why)
}

// allocateResources grants what the pod asks for.
func (w *podWorker) allocateResources(before, pod *corev1.Pod) {
	n := w.k.specNode()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.allocation.Grant(before, pod, n.Memory, n.Unified)
}

// markActuated records that a container runs with the pod's resources.
func (w *podWorker) markActuated(pod *corev1.Pod, name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.allocation.Actuated(pod, name)
}

// actuateResize applies the allocated limits to one running container, or to the
// pod's own cgroup if the action names no container.
func (w *podWorker) actuateResize(ctx context.Context, pod *corev1.Pod, a lifecycle.Action) error {
	n := w.k.specNode()
	if a.ID == "" {
		if err := w.ensureCgroup(pod, n); err != nil {
			return err
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		w.allocation.PodActuated()
		return nil
	}
	if err := w.widenPodCgroup(pod, n); err != nil {
		return err
	}
	r := n.Tuning.Apply(spec.ContainerResources(pod, spec.Container(pod, a.Name), n.Memory, n.Unified))
	if r.CpuQuota == 0 || len(w.k.pinned.FindAssignment(pod.UID, a.Name).CPUs) > 0 {
		r.CpuQuota = -1 // no quota; zero would keep the old one
	}
	if _, err := w.k.runtime.UpdateContainerResources(ctx, &runtimeapi.UpdateContainerResourcesRequest{ContainerId: a.ID, Linux: r}); err != nil {
		return err
	}
	w.markActuated(pod, a.Name)
	return nil
}

// widenPodCgroup makes room in the pod's cgroup for both the old and the new
// limits while containers are resized; the final limits are set at the end.
func (w *podWorker) widenPodCgroup(pod *corev1.Pod, n spec.Node) error {
	w.mu.Lock()
	r := w.allocation.Widened(pod)
	w.mu.Unlock()
	if r == nil {
		return nil
	}
	r = n.Tuning.Apply(r)
	defer w.k.metrics.measureCgroups("update")()
	return w.k.cgroups.Ensure(spec.CgroupParent(n.CgroupRoot, pod), w.k.makePodLimits(pod, r))
}

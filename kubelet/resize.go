package kubelet

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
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

// allocateResources grants what the pod asks for.
func (w *podWorker) allocateResources(before, pod *corev1.Pod) {
	n := w.k.specNode()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.allocation.Grant(before, pod, n.Memory, n.Unified)
	// Downward API volumes show the resources, and a resize that failed is tried again at once.
	w.resizeDeferredAt, w.referencesChanged = time.Time{}, true
	w.requestSync()
}

// markActuated records that a container runs with the pod's resources.
func (w *podWorker) markActuated(pod *corev1.Pod, name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.allocation.Actuated(pod, name)
}

// actuateResize applies the allocated limits to one running container, or to the
// pod's own cgroup if the action names no container.
func (w *podWorker) actuateResize(ctx context.Context, pod *corev1.Pod, a lifecycle.Action) (err error) {
	if a.ID == "" {
		err = w.resizePodCgroup(pod)
	} else {
		err = w.resizeContainer(ctx, pod, a)
	}
	if err != nil && !cri.IsNotFound(err) {
		w.recordFailure(ctx, "ResizeError", "Resizing", err, a.Name)
	}
	return err
}

// resizePodCgroup gives the pod's cgroup its final limits, which ends the resize.
func (w *podWorker) resizePodCgroup(pod *corev1.Pod) error {
	n := w.k.specNode()
	used, _ := w.k.cgroups.ReadMemoryInUse(spec.CgroupParent(n.CgroupRoot, pod)) // what cannot be measured cannot be limited
	if err := checkMemoryFits("pod", spec.PodResources(pod).MemoryLimitInBytes, used); err != nil {
		return err
	}
	if err := w.ensureCgroup(pod, n); err != nil {
		return err
	}
	w.mu.Lock()
	ended := w.allocation.PodActuated(pod)
	w.mu.Unlock()
	if ended {
		w.recordEvent(corev1.EventTypeNormal, "ResizeCompleted", "Resizing", "Pod resize completed", "")
	}
	return nil
}

// checkMemoryFits refuses a limit below what is in use: cgroup v2 would kill to reach it.
func checkMemoryFits(whose string, limit, used int64) error {
	if limit > 0 && used > limit {
		return fmt.Errorf("cannot decrease memory limits: attempting to set %s memory limit (%d) below current usage (%d)", whose, limit, used)
	}
	return nil
}

// resizeContainer gives a running container its allocated limits.
func (w *podWorker) resizeContainer(ctx context.Context, pod *corev1.Pod, a lifecycle.Action) error {
	n := w.k.specNode()
	r := n.ContainerResources(pod, spec.Container(pod, a.Name))
	usage, err := w.k.runtime.ListContainerStats(ctx, &runtimeapi.ListContainerStatsRequest{Filter: &runtimeapi.ContainerStatsFilter{Id: a.ID}})
	if err != nil {
		return err
	}
	for _, s := range usage.Stats {
		if err := checkMemoryFits(fmt.Sprintf("container %q", a.Name), r.MemoryLimitInBytes, int64(s.GetMemory().GetWorkingSetBytes().GetValue())); err != nil {
			return err
		}
	}
	if err := w.widenPodCgroup(pod, n); err != nil {
		return err
	}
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

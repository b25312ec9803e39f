package lifecycle

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/resource"
)

// ResizedParts says which limits of a running container differ from the
// allocated ones.
type ResizedParts struct{ CPU, Memory bool }

// resizeKey is the key of a failed resize in Machine.failedSteps. No container
// can have this name.
const resizeKey = "\x00resize"

// planResize applies allocated limits to running containers: in place, or by a
// restart if the container's resize policy asks for one. The pod's own cgroup
// comes last.
func (v *planner) planResize() {
	if v.mustBackOff(resizeKey) {
		return
	}
	for _, s := range v.containers {
		c := v.latest[s.Name]
		if c == nil || c.State != Running {
			continue
		}
		if r, ok := v.in.Unactuated[c.ID]; !ok {
			continue
		} else if resizeNeedsRestart(s, r) {
			v.killContainer(c, v.podGrace(), "Container "+s.Name+" resize requires restart")
		} else {
			v.addAction(Action{Op: Resize, ID: c.ID, Name: s.Name})
		}
	}
	if v.in.PodUnactuated && len(v.in.Unactuated) == 0 {
		v.addAction(Action{Op: Resize})
	}
}

// resizeNeedsRestart reports whether the container's resize policy asks for a
// restart when these limits change.
func resizeNeedsRestart(s *corev1.Container, r ResizedParts) bool {
	return slices.ContainsFunc(s.ResizePolicy, func(p corev1.ContainerResizePolicy) bool {
		return p.RestartPolicy == corev1.RestartContainer &&
			(r.CPU && p.ResourceName == corev1.ResourceCPU || r.Memory && p.ResourceName == corev1.ResourceMemory)
	})
}

// setResources sets the container's allocated and actual resources. During a
// resize the actual ones are those that the API already shows.
func (v *planner) setResources(st *corev1.ContainerStatus, c *Container) {
	given, ok := v.in.Allocated[st.Name]
	if !ok {
		return
	}
	st.AllocatedResources = given.Requests.DeepCopy()
	if _, changing := v.in.Unactuated[c.ID]; changing {
		if r := v.reportedStatus(st.Name); r != nil && r.Resources != nil {
			st.Resources = r.Resources.DeepCopy()
			return
		}
	}
	st.Resources = given.DeepCopy()
}

// setPodResources sets the allocated resources of the whole pod, and the actual ones of a pod
// that has its own. During a resize the actual ones are those that the API already shows.
func (v *planner) setPodResources(st *corev1.PodStatus) {
	if requests := resource.PodRequests(v.pod, resource.PodResourcesOptions{}); v.in.Allocated != nil && len(requests) > 0 {
		st.AllocatedResources = requests
	}
	if !v.in.PodUnactuated && v.in.AllocatedPod != nil {
		st.Resources = v.in.AllocatedPod.DeepCopy()
	}
}

// setResizeConditions sets PodResizePending while a request is not granted, and
// PodResizeInProgress while a granted one is being applied.
func (v *planner) setResizeConditions(st *corev1.PodStatus) {
	for t, on := range map[corev1.PodConditionType]bool{
		corev1.PodResizePending:    v.in.PendingResize != nil,
		corev1.PodResizeInProgress: len(v.in.Unactuated) > 0 || v.in.PodUnactuated,
	} {
		if !on {
			st.Conditions = slices.DeleteFunc(st.Conditions, func(c corev1.PodCondition) bool { return c.Type == t })
		}
	}
	if p := v.in.PendingResize; p != nil {
		v.setCondition(st, corev1.PodResizePending, true, p.Reason, p.Message)
	}
	if len(v.in.Unactuated) > 0 || v.in.PodUnactuated {
		var reason, message string
		if failed := v.machine.failedSteps[resizeKey]; failed != nil {
			reason, message = corev1.PodReasonError, failed.message
		}
		v.setCondition(st, corev1.PodResizeInProgress, true, reason, message)
	}
}

package lifecycle

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// podGrace returns the grace period in the pod's spec.
func (v *planner) podGrace() time.Duration {
	if g := v.pod.Spec.TerminationGracePeriodSeconds; g != nil {
		return time.Duration(*g) * time.Second
	}
	return 30 * time.Second
}

// graceDeadline returns when the grace period of a terminating pod ends. A
// second deletion may shorten the period but never extend it.
func (v *planner) graceDeadline() time.Time {
	grace := v.podGrace()
	if g := v.pod.DeletionGracePeriodSeconds; g != nil {
		grace = time.Duration(*g) * time.Second
	}
	end := v.now.Add(grace)
	if v.machine.graceEnd.IsZero() || end.Before(v.machine.graceEnd) {
		v.machine.graceEnd = end
	}
	return v.machine.graceEnd
}

// mayBeRunning reports whether the container may have a process: one in an unknown
// state is treated as running.
func mayBeRunning(c *Container) bool { return c.State == Running || c.State == Unknown }

// killContainer plans the kill of a container. It is planned once; again only
// to shorten the grace period, or after a delay if the kill failed.
func (v *planner) killContainer(c *Container, grace time.Duration, why string) {
	end := v.now.Add(grace)
	k, asked := v.machine.kills[c.ID]
	if asked && !end.Before(k.deadline) {
		if k.retryAt.IsZero() {
			return
		}
		if v.now.Before(k.retryAt) {
			v.wakeAt(k.retryAt)
			return
		}
	}
	v.machine.kills[c.ID] = killState{deadline: end, failures: k.failures}
	v.addAction(Action{Op: Kill, ID: c.ID, Name: c.Name, Grace: grace, Why: why})
}

// killContainers stops everything that runs, and reports whether something
// does. Init and regular containers are stopped together, then the sidecars one
// by one in reverse order (KEP-753), all within one grace period.
func (v *planner) killContainers(why string, grace time.Duration) bool {
	any := false
	for i := range v.in.Containers {
		c := &v.in.Containers[i]
		if mayBeRunning(c) && !v.sidecars[c.Name] {
			any = true
			v.killContainer(c, grace, why)
		}
	}
	for _, s := range slices.Backward(v.inits) {
		for i := range v.in.Containers {
			c := &v.in.Containers[i]
			if !mayBeRunning(c) || c.Name != s.Name || !v.sidecars[c.Name] {
				continue
			}
			if any && grace > 0 {
				return true // the other containers may still need it
			}
			any = true
			v.killContainer(c, grace, why)
		}
	}
	return any
}

// planFinished stops what still runs of a finished pod, and releases its
// volumes. The exited containers stay for their logs, except those of an
// evicted pod, whose disk space the node needs.
func (v *planner) planFinished() {
	if v.machine.graceEnd.IsZero() {
		v.machine.graceEnd = v.now.Add(v.podGrace())
	}
	if v.killContainers("Stopping container", max(0, v.machine.graceEnd.Sub(v.now))) || v.in.Busy {
		return
	}
	v.plan.Stopped = true
	if v.planDeviceRelease() {
		return
	}
	if v.isEvicted() {
		if !v.isRemoved() && !v.mustBackOff("") {
			v.removeEverything()
		}
		return
	}
	for _, s := range v.in.Sandboxes {
		if s.Ready && !v.machine.stoppedSandboxes[s.ID] {
			v.addAction(Action{Op: StopSandbox, ID: s.ID})
		}
	}
	if !v.machine.volumesReleased {
		v.addAction(Action{Op: ReleaseVolumes})
	}
}

// WhyHalted is the reason of the kills that [Input.Halt] causes.
const WhyHalted = "Stopping container because the machine is shutting down"

// planHalt stops the containers and then the sandbox. Volumes and devices stay the pod's.
func (v *planner) planHalt() {
	if v.machine.haltEnd.IsZero() {
		v.machine.haltEnd = v.now.Add(min(*v.in.Halt, v.podGrace()))
	}
	if v.killContainers(WhyHalted, max(0, v.machine.haltEnd.Sub(v.now))) || v.in.Busy {
		return
	}
	for _, s := range v.in.Sandboxes {
		if s.Ready && !v.machine.stoppedSandboxes[s.ID] && !v.mustBackOff("") {
			v.addAction(Action{Op: StopSandbox, ID: s.ID})
		}
	}
}

// planDeviceRelease has the devices of a stopped pod released, and reports whether it has any.
// The sandbox goes first, as network devices are inside it. The containers stay until then:
// the final phase is held back, and is told from their exit codes.
func (v *planner) planDeviceRelease() bool {
	if !v.in.HoldsDevices || v.mustBackOff("") {
		return v.in.HoldsDevices
	}
	for _, s := range v.in.Sandboxes {
		if !v.machine.stoppedSandboxes[s.ID] {
			v.addAction(Action{Op: StopSandbox, ID: s.ID})
		}
	}
	v.addAction(Action{Op: ReleaseDevices})
	return true
}

// isEvicted reports whether the node has evicted or rejected the pod because of
// resource pressure.
func (v *planner) isEvicted() bool {
	f := v.machine.rejection
	return f != nil && f.Reason == ReasonEvicted || v.pod.Status.Phase == corev1.PodFailed && v.pod.Status.Reason == ReasonEvicted
}

// isRemoved reports whether nothing of the pod is left on the node.
func (v *planner) isRemoved() bool {
	return len(v.in.Containers) == 0 && len(v.in.Sandboxes) == 0 && v.machine.cleaned
}

// planTermination stops the containers of a deleted pod and then removes
// everything.
func (v *planner) planTermination() {
	grace := max(0, v.graceDeadline().Sub(v.now))
	if v.killContainers("Stopping container", grace) || v.in.Busy {
		return
	}
	if w := v.machine.failedSteps[""]; w != nil && w.failedOp == CreateSandbox {
		delete(v.machine.failedSteps, "") // a sandbox that could not be made must not delay the deletion
	}
	if v.mustBackOff("") {
		return
	}
	v.plan.Stopped = true
	if v.planDeviceRelease() {
		return
	}
	if v.isRemoved() {
		v.plan.Clean = true
		return
	}
	v.removeEverything()
}

// removeEverything removes stopped containers and sandboxes, and then the directories,
// volumes and cgroup. The order matters: a volume cannot be unmounted while a
// container uses it.
func (v *planner) removeEverything() {
	for _, s := range v.in.Sandboxes {
		if !v.machine.stoppedSandboxes[s.ID] {
			v.addAction(Action{Op: StopSandbox, ID: s.ID})
		}
	}
	for _, c := range v.in.Containers {
		v.addAction(Action{Op: Remove, ID: c.ID})
	}
	for _, s := range v.in.Sandboxes {
		v.addAction(Action{Op: RemoveSandbox, ID: s.ID})
	}
	v.addAction(Action{Op: Cleanup})
}

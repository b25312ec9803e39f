package lifecycle

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// truncateToSeconds converts a time to the API's form, which has whole seconds. Without
// the rounding a status would differ from itself after it was written and read.
func truncateToSeconds(t time.Time) metav1.Time {
	if t.IsZero() {
		return metav1.Time{}
	}
	return metav1.NewTime(t.Truncate(time.Second))
}

// makeStatus returns the pod's whole status. Fields and conditions that belong
// to other components are copied from the live status.
func (v *planner) makeStatus() corev1.PodStatus {
	st := *v.pod.Status.DeepCopy()
	start := truncateToSeconds(v.machine.startTime)
	st.StartTime = &start
	st.ObservedGeneration = v.pod.Generation
	v.setAddresses(&st)
	st.InitContainerStatuses = nil
	st.ContainerStatuses = nil
	initsDone := v.isInitialized()
	for i := range v.pod.Spec.InitContainers {
		s := &v.pod.Spec.InitContainers[i]
		st.InitContainerStatuses = append(st.InitContainerStatuses, v.containerStatus(s, ReasonPodInitializing, true))
	}
	reason := ReasonContainerCreating
	if len(v.inits) > 0 && !initsDone {
		reason = ReasonPodInitializing
	}
	for i := range v.pod.Spec.Containers {
		st.ContainerStatuses = append(st.ContainerStatuses, v.containerStatus(&v.pod.Spec.Containers[i], reason, false))
	}
	st.EphemeralContainerStatuses = nil
	for _, s := range v.ephemeral {
		c := v.containerStatus(s, ReasonContainerCreating, false)
		c.Ready = false // ephemeral containers never receive traffic
		st.EphemeralContainerStatuses = append(st.EphemeralContainerStatuses, c)
	}
	st.Phase = v.podPhase(&st, initsDone)
	if f := v.machine.rejection; f != nil && v.pod.Status.Phase != corev1.PodSucceeded {
		st.Phase, st.Reason, st.Message = corev1.PodFailed, f.Reason, f.Message
	}
	v.setPodResources(&st)
	v.delayFinalPhase(&st)
	if st.Phase == corev1.PodSucceeded || st.Phase == corev1.PodFailed {
		v.machine.finalPhase = st.Phase
	}
	v.setConditions(&st, initsDone)
	refused := v.machine.rejection != nil || v.pod.Status.Phase == corev1.PodFailed
	if refused && st.Phase == corev1.PodFailed && len(v.in.Containers) == 0 && len(v.pod.Status.ContainerStatuses) == 0 {
		// The node never took it: kubectl shows the reason only if no container waits. Of one that is
		// deleted at once the API may have statuses by now, which must not go again.
		st.InitContainerStatuses, st.ContainerStatuses, st.EphemeralContainerStatuses = nil, nil, nil
	}
	return st
}

// delayFinalPhase keeps the old phase while a container is still running, or the
// pod has devices. Controllers that see a final phase may start a replacement, and
// both pods would run at the same time; and they give its devices away.
func (v *planner) delayFinalPhase(st *corev1.PodStatus) {
	if st.Phase != corev1.PodSucceeded && st.Phase != corev1.PodFailed || st.Phase == v.machine.finalPhase {
		return
	}
	if v.in.HoldsDevices || slices.ContainsFunc(v.in.Containers, func(c Container) bool { return mayBeRunning(&c) }) {
		st.Phase, st.Reason, st.Message = v.pod.Status.Phase, v.pod.Status.Reason, v.pod.Status.Message
	}
}

// setAddresses sets the addresses of the pod and its node, the one of the
// primary IP family first.
func (v *planner) setAddresses(st *corev1.PodStatus) {
	if len(v.in.HostIPs) > 0 {
		st.HostIP, st.HostIPs = v.in.HostIPs[0], nil
		for _, ip := range v.in.HostIPs {
			st.HostIPs = append(st.HostIPs, corev1.HostIP{IP: ip})
		}
	}
	var ips []string
	switch {
	case v.pod.Spec.HostNetwork && v.sandbox != nil:
		ips = v.in.HostIPs
	case v.sandboxLive:
		ips = v.sandbox.IPs
	default:
		return // a stopped pod keeps the address that it had
	}
	if len(ips) == 0 {
		return
	}
	st.PodIP, st.PodIPs = ips[0], nil
	for _, ip := range ips {
		st.PodIPs = append(st.PodIPs, corev1.PodIP{IP: ip})
	}
}

// reportedStatus returns the container's status in the API, or nil. For one that a
// restart of all has removed it is its last, until the API shows its successor.
func (v *planner) reportedStatus(name string) *corev1.ContainerStatus {
	removed := v.machine.removedExits[name]
	for _, list := range [][]corev1.ContainerStatus{
		v.pod.Status.ContainerStatuses, v.pod.Status.InitContainerStatuses, v.pod.Status.EphemeralContainerStatuses,
	} {
		for i := range list {
			if list[i].Name == name && (removed == nil || list[i].RestartCount > removed.RestartCount) {
				return &list[i]
			}
		}
	}
	return removed
}

// isStarted reports whether the container has finished its postStart hook and
// passed its startup probe.
func (v *planner) isStarted(s *corev1.Container, c *Container) bool {
	if c.State != Running || v.in.PostStartRunning[c.ID] {
		return false
	}
	if s.StartupProbe == nil {
		return true
	}
	if p := v.in.Probes[c.ID].Started; p != nil {
		return *p
	}
	r := v.reportedStatus(s.Name)
	return r != nil && r.ContainerID == v.containerID(c) && r.Started != nil && *r.Started
}

// isReady reports whether the container may receive traffic.
func (v *planner) isReady(s *corev1.Container, c *Container) bool {
	if !v.isStarted(s, c) || v.in.Halt != nil {
		return false
	}
	if s.ReadinessProbe == nil {
		return true
	}
	if p := v.in.Probes[c.ID].Ready; p != nil {
		return *p
	}
	r := v.reportedStatus(s.Name)
	return r != nil && r.ContainerID == v.containerID(c) && r.Ready
}

// containerID returns the container's id in the API's form, containerd://id.
func (v *planner) containerID(c *Container) string { return v.in.Runtime + "://" + c.ID }

// containerStatus returns the status of one container. idle is the waiting
// reason of one that has not been tried yet.
func (v *planner) containerStatus(s *corev1.Container, idle string, isInit bool) corev1.ContainerStatus {
	no := false
	st := corev1.ContainerStatus{Name: s.Name, Image: s.Image, Started: &no}
	c := v.latest[s.Name]
	if c == nil {
		v.setMissingStatus(&st, s, idle)
		return st
	}
	st.ContainerID, st.ImageID = v.containerID(c), c.ImageID
	if c.Image != "" {
		st.Image = c.Image
	}
	st.RestartCount = int32(c.Attempt)
	v.setResources(&st, c)
	if p := v.previous[s.Name]; p != nil && p.State == Exited {
		st.LastTerminationState.Terminated = v.terminatedState(p)
	} else if r := v.reportedStatus(s.Name); r != nil && r.ContainerID != st.ContainerID && r.State.Terminated != nil {
		st.LastTerminationState = r.State
	} else if r != nil {
		st.LastTerminationState = r.LastTerminationState
	}
	switch c.State {
	case Running:
		if v.in.PostStartRunning[c.ID] {
			st.State.Waiting = &corev1.ContainerStateWaiting{Reason: idle}
			break
		}
		started, ready := v.isStarted(s, c), v.isReady(s, c)
		st.State.Running = &corev1.ContainerStateRunning{StartedAt: truncateToSeconds(c.StartedAt)}
		st.Started, st.Ready = &started, ready
		if isInit && !v.sidecars[s.Name] {
			st.Ready = false
		}
	case Created:
		st.State.Waiting = v.waitingState(s.Name, idle)
	case Unknown:
		st.State.Terminated = &corev1.ContainerStateTerminated{
			ExitCode: 137, Reason: "ContainerStatusUnknown", ContainerID: st.ContainerID,
			Message: "The container could not be located when the pod was terminated",
		}
	default:
		st.State.Terminated = v.terminatedState(c)
		st.Ready = isInit && !v.sidecars[s.Name] && c.ExitCode == 0
		v.showCrashLoopBackOff(&st, s, c, isInit)
	}
	return st
}

// showCrashLoopBackOff changes the state of an exited container to Waiting if it will be
// restarted later. Its exit moves to the last termination state.
func (v *planner) showCrashLoopBackOff(st *corev1.ContainerStatus, s *corev1.Container, c *Container, isInit bool) {
	if slices.Contains(v.ephemeral, s) {
		return
	}
	again := shouldRestart(v.pod, s, c)
	if isInit {
		again = v.sidecars[s.Name] || shouldRestartInit(v.pod, s, c)
	}
	if !again || v.terminating || v.hasEnded() || v.containersDone() || v.initFailed() {
		return
	}
	w := v.machine.failedSteps[s.Name]
	until := v.machine.crashBackoff[s.Name].restartTime(c.FinishedAt, v.now, v.in.MaxRestartDelay)
	// The runtime keeps a container that it could not start, as an exited one.
	// RunContainerError is shown first, and CrashLoopBackOff while the next
	// attempt waits.
	backsOff := w != nil && w.reason == ReasonRunError && v.now.Before(until)
	switch {
	case w != nil && w.reason != "" && !backsOff:
		st.State = corev1.ContainerState{Waiting: v.waitingState(s.Name, "")}
	case v.machine.countedExits[s.Name] == c.ID: // its successor is being started
		return
	case v.now.Before(until) && v.sandboxLive:
		st.State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{
			Reason: ReasonCrashLoopBackOff,
			Message: "back-off " + v.machine.crashBackoff[s.Name].delay.String() + " restarting failed container=" + s.Name +
				" pod=" + v.pod.Name + "_" + v.pod.Namespace + "(" + string(v.pod.UID) + ")",
		}}
	default:
		return
	}
	st.LastTerminationState.Terminated = v.terminatedState(c)
}

// hasEnded reports whether the pod is finished. Unlike isFinished it records
// nothing.
func (v *planner) hasEnded() bool {
	p := v.pod.Status.Phase
	return p == corev1.PodSucceeded || p == corev1.PodFailed || v.machine.rejection != nil
}

// hasEverRun reports whether a container with this status, which may be nil, has
// ever run.
func hasEverRun(r *corev1.ContainerStatus) bool {
	return r != nil && (r.ContainerID != "" || r.RestartCount > 0 || r.LastTerminationState.Terminated != nil)
}

// setMissingStatus sets the status of a container that the runtime does not
// have. It keeps what the API knows of an earlier one.
func (v *planner) setMissingStatus(st *corev1.ContainerStatus, s *corev1.Container, idle string) {
	r := v.reportedStatus(s.Name)
	if r != nil && r.ContainerID != "" && (v.terminating || v.hasEnded()) {
		*st = *r.DeepCopy()
		st.Ready = false
		no := false
		st.Started = &no
		if st.State.Terminated == nil {
			st.State = corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{
				ExitCode: 137, Reason: "ContainerStatusUnknown", ContainerID: r.ContainerID,
				Message: "The container could not be located when the pod was terminated",
			}}
		}
		return
	}
	if hasEverRun(r) {
		st.RestartCount = r.RestartCount
		st.LastTerminationState = r.LastTerminationState
		if r.State.Terminated != nil {
			st.LastTerminationState = r.State
		}
	}
	st.State.Waiting = v.waitingState(s.Name, idle)
}

// waitingState returns the state of a container that has not started. The
// reason of a failed pull alternates as upstream's does: first ErrImagePull,
// then ImagePullBackOff until the next attempt.
func (v *planner) waitingState(name, idle string) *corev1.ContainerStateWaiting {
	w := v.machine.failedSteps[name]
	if w == nil || w.reason == "" {
		return &corev1.ContainerStateWaiting{Reason: idle}
	}
	if w.reason == ReasonErrImagePull && v.now.Before(w.retryAt) && w.failures > 0 && w.reported {
		return &corev1.ContainerStateWaiting{Reason: ReasonImagePullBackOff, Message: "Back-off pulling image: " + w.message}
	}
	w.reported = true
	return &corev1.ContainerStateWaiting{Reason: w.reason, Message: w.message}
}

// terminatedState returns the state of an exited container.
func (v *planner) terminatedState(c *Container) *corev1.ContainerStateTerminated {
	reason := c.Reason
	if reason == "" {
		reason = "Error"
		if c.ExitCode == 0 {
			reason = "Completed"
		}
	}
	started := c.StartedAt
	if started.IsZero() { // it never started, but the API requires a time
		started = c.FinishedAt
	}
	return &corev1.ContainerStateTerminated{
		ExitCode: c.ExitCode, Reason: reason, Message: c.Message, ContainerID: v.containerID(c),
		StartedAt: truncateToSeconds(started), FinishedAt: truncateToSeconds(c.FinishedAt),
	}
}

// keepReportedStatus delays the next status while a container is replaced because its
// image has changed. Without it every reader would see the pod unready for the
// few milliseconds until the successor runs, and services would drop it. A
// replacement that takes longer, or fails, is reported.
func (v *planner) keepReportedStatus() {
	if v.terminating || v.hasEnded() {
		return
	}
	for i := range v.pod.Spec.Containers {
		s := &v.pod.Spec.Containers[i]
		old := v.latest[s.Name]
		if old != nil && old.State == Created {
			old = v.previous[s.Name]
		}
		if old == nil || old.State != Exited || old.Hash == "" || old.Hash == Hash(s) || v.machine.failedSteps[s.Name] != nil {
			continue
		}
		if until := old.FinishedAt.Add(replacementHold); v.now.Before(until) {
			if until.After(v.plan.HoldStatusUntil) {
				v.plan.HoldStatusUntil = until
			}
			v.wakeAt(until)
		}
	}
}

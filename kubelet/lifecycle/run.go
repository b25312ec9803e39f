package lifecycle

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// shouldRestart reports whether c is started again after its exit. A matching
// exit rule of the container has priority over its restart policy, and that
// over the pod's.
func shouldRestart(pod *corev1.Pod, spec *corev1.Container, c *Container) bool {
	if findExitRule(spec, c) != nil {
		return true // alone, or with all containers: see planRestartAll
	}
	policy := pod.Spec.RestartPolicy
	if spec.RestartPolicy != nil {
		policy = corev1.RestartPolicy(*spec.RestartPolicy)
	}
	switch policy {
	case corev1.RestartPolicyNever:
		return false
	case corev1.RestartPolicyOnFailure:
		return c.ExitCode != 0 || c.State == Unknown
	default:
		return true
	}
}

// matchesExitCode reports whether the rule applies to the exit code.
func matchesExitCode(r *corev1.ContainerRestartRuleOnExitCodes, code int32) bool {
	if slices.Contains(r.Values, code) {
		return r.Operator == corev1.ContainerRestartRuleOnExitCodesOpIn
	}
	return r.Operator == corev1.ContainerRestartRuleOnExitCodesOpNotIn
}

// initFailed reports whether an init container has failed and will not be
// restarted.
func (v *planner) initFailed() bool {
	for _, s := range v.inits {
		c := v.latest[s.Name]
		if c != nil && c.State == Exited && c.ExitCode != 0 && !v.sidecars[s.Name] && !shouldRestartInit(v.pod, s, c) && !v.awaitsRestartAll(c) {
			return true
		}
	}
	return false
}

// shouldRestartInit is shouldRestart for an init container: the policy Always
// restarts it only until it succeeds.
func shouldRestartInit(pod *corev1.Pod, spec *corev1.Container, c *Container) bool {
	return c.ExitCode != 0 && shouldRestart(pod, spec, c)
}

// isFinished reports whether the pod will never run again: it has ended by
// itself, exceeded its deadline, or was rejected or evicted. It records the
// reason, so that the pod stays finished when the cause goes away.
func (v *planner) isFinished() bool {
	switch p := v.pod.Status.Phase; {
	case p == corev1.PodSucceeded || p == corev1.PodFailed:
		return true
	case v.machine.rejection != nil:
		return true
	case v.in.Evicted != nil:
		v.machine.rejection, v.machine.graceEnd = v.in.Evicted, v.now.Add(max(evictionGrace, min(v.in.Evicted.Grace, v.podGrace())))
		return true
	case v.in.Rejected != nil && len(v.in.Containers) == 0:
		v.machine.rejection = v.in.Rejected
		return true
	}
	if d := v.pod.Spec.ActiveDeadlineSeconds; d != nil {
		end := v.machine.startTime.Add(time.Duration(*d) * time.Second)
		if !v.now.Before(end) {
			v.machine.rejection = &Rejection{Reason: "DeadlineExceeded", Message: "Pod was active on the node longer than the specified deadline"}
			return true
		}
		v.wakeAt(end)
	}
	return v.initFailed() || v.containersDone()
}

// containersDone reports whether every regular container has exited and will
// not be restarted.
func (v *planner) containersDone() bool {
	for i := range v.pod.Spec.Containers {
		s := &v.pod.Spec.Containers[i]
		c := v.latest[s.Name]
		if c == nil || c.State == Running || c.State == Created || shouldRestart(v.pod, s, c) || v.awaitsRestartAll(c) {
			return false
		}
	}
	return true
}

// planRunning starts what the pod lacks and restarts what has failed.
func (v *planner) planRunning() {
	if !v.sandboxLive {
		v.planSandbox()
		return
	}
	v.killUnhealthy()
	if v.in.Busy {
		return
	}
	v.removeDeadContainers()
	if v.planRestartAll() {
		return
	}
	v.planResize()
	v.planEphemeral()
	if v.planInit() {
		for i := range v.pod.Spec.Containers {
			v.planContainer(&v.pod.Spec.Containers[i], false)
		}
	}
}

// planSandbox makes the pod's first sandbox, or replaces one that has died.
// What still runs in the old one is stopped first.
func (v *planner) planSandbox() {
	if v.killContainers("the pod sandbox has changed, the container will be killed and re-created", v.podGrace()) || v.in.Busy || v.mustBackOff("") {
		return
	}
	attempt := 0
	for _, s := range v.in.Sandboxes {
		attempt = max(attempt, s.Attempt+1)
		if !v.machine.stoppedSandboxes[s.ID] {
			v.addAction(Action{Op: StopSandbox, ID: s.ID})
		}
	}
	if v.in.HoldSandbox == "" {
		v.addAction(Action{Op: CreateSandbox, Attempt: attempt})
	}
}

// removeOldSandbox removes an old sandbox, unless it has containers that are
// kept for their logs: the runtime would remove them with it.
func (v *planner) removeOldSandbox(id string) {
	for _, c := range v.in.Containers {
		if c.SandboxID == id && (v.latest[c.Name].ID == c.ID || v.previous[c.Name].ID == c.ID) {
			return
		}
	}
	if !v.machine.stoppedSandboxes[id] {
		v.addAction(Action{Op: StopSandbox, ID: id})
	}
	v.addAction(Action{Op: RemoveSandbox, ID: id})
}

// planInit starts the next init container and reports whether the regular
// containers may start. Once one of them exists in this sandbox, the init
// containers are over, and only sidecars are restarted.
func (v *planner) planInit() bool {
	over := false
	for i := range v.pod.Spec.Containers {
		over = over || v.isInNewestSandbox(v.latest[v.pod.Spec.Containers[i].Name])
	}
	for _, s := range v.inits {
		c := v.latest[s.Name]
		switch {
		case v.sidecars[s.Name]:
			v.planContainer(s, true)
			if !over && (!v.isInNewestSandbox(c) || c.State != Running || !v.isStarted(s, c)) {
				return false
			}
		case over:
		case v.isInNewestSandbox(c) && c.State == Exited && c.ExitCode == 0:
		case v.isInNewestSandbox(c) && c.State == Running:
			return false
		default:
			v.planContainer(s, false)
			return false
		}
	}
	return true
}

// planContainer starts or restarts the container if it should run and does not.
func (v *planner) planContainer(s *corev1.Container, sidecar bool) {
	c := v.latest[s.Name]
	switch {
	case c == nil:
		v.planStart(s, v.nextRestartCount(s.Name))
	case c.State == Running:
	case c.State == Created:
		// It was never started: the kubelet that created it has ended.
		v.addAction(Action{Op: Remove, ID: c.ID, Name: s.Name})
		v.planStart(s, c.Attempt)
	case c.State == Unknown:
		v.killContainer(c, 0, "container is in an unknown state, try killing it before restart")
	case !v.isInNewestSandbox(c) && v.isInit(s.Name):
		v.planStart(s, c.Attempt+1) // a new sandbox runs its init containers again
	case sidecar || shouldRestart(v.pod, s, c):
		until := v.machine.crashBackoff[s.Name].restartTime(c.FinishedAt, v.now, v.in.MaxRestartDelay)
		if !v.isInNewestSandbox(c) {
			until = v.now
		}
		if v.now.Before(until) {
			v.wakeAt(until)
			return
		}
		if v.planStart(s, c.Attempt+1) && v.machine.countedExits[s.Name] != c.ID {
			v.machine.countedExits[s.Name] = c.ID
			v.machine.crashBackoff[s.Name] = v.machine.crashBackoff[s.Name].nextBackoff(v.now, backoffForget)
		}
	}
}

// planEphemeral starts new ephemeral containers. They are never restarted.
func (v *planner) planEphemeral() {
	for _, s := range v.ephemeral {
		if v.latest[s.Name] == nil && v.nextRestartCount(s.Name) == 0 {
			v.planStart(s, 0)
		}
	}
}

// isInit reports whether the name is that of an init container.
func (v *planner) isInit(name string) bool {
	for _, s := range v.inits {
		if s.Name == name {
			return true
		}
	}
	return false
}

// planStart plans the start of a container, unless the last attempt failed a
// short time ago. It reports whether it did.
func (v *planner) planStart(s *corev1.Container, attempt int) bool {
	if v.mustBackOff(s.Name) {
		return false
	}
	v.addAction(Action{Op: Start, ID: v.sandbox.ID, Name: s.Name, Attempt: attempt})
	return true
}

// nextRestartCount returns the restart count of a new container. It continues
// the count in the API if the runtime has lost the old containers.
func (v *planner) nextRestartCount(name string) int {
	if s := v.reportedStatus(name); hasEverRun(s) {
		return int(s.RestartCount) + 1
	}
	return 0
}

// killUnhealthy stops containers whose startup or liveness probe failed, and
// those whose image has changed in the spec. planContainer then starts them
// again.
func (v *planner) killUnhealthy() {
	for _, s := range v.containers {
		c := v.latest[s.Name]
		if c == nil || c.State != Running {
			continue
		}
		if p := v.in.Probes[c.ID]; p.Unhealthy != "" {
			grace := v.podGrace()
			if p.Grace != nil {
				grace = time.Duration(*p.Grace) * time.Second
			}
			v.killContainer(c, grace, fmt.Sprintf("Container %s %s, will be restarted", s.Name, p.Unhealthy))
		} else if c.Hash != "" && c.Hash != Hash(s) {
			v.killContainer(c, v.podGrace(), fmt.Sprintf("Container %s definition changed, will be restarted", s.Name))
		}
	}
}

// removeDeadContainers collects garbage: of each name the newest container
// stays for its status and the one before it for its logs; older ones and old
// sandboxes are removed.
func (v *planner) removeDeadContainers() {
	for i := range v.in.Containers {
		c := &v.in.Containers[i]
		if c.State != Running && v.latest[c.Name] != c && v.previous[c.Name] != c {
			v.addAction(Action{Op: Remove, ID: c.ID, Name: c.Name})
		}
	}
	for i := 1; i < len(v.in.Sandboxes); i++ {
		v.removeOldSandbox(v.in.Sandboxes[i].ID)
	}
}

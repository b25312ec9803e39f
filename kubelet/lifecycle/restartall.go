package lifecycle

import (
	corev1 "k8s.io/api/core/v1"
)

// findExitRule returns the first restart rule of the container that matches its
// exit code (KEP-5307), or nil.
func findExitRule(spec *corev1.Container, c *Container) *corev1.ContainerRestartRule {
	for i := range spec.RestartPolicyRules {
		if r := &spec.RestartPolicyRules[i]; r.ExitCodes != nil && matchesExitCode(r.ExitCodes, c.ExitCode) {
			return r
		}
	}
	return nil
}

// findRestartCause returns the first container whose exit restarts the whole pod, or
// nil. Those that are stopped for it may have such a rule, too.
func (v *planner) findRestartCause() (first *Container) {
	for _, s := range v.containers {
		c := v.latest[s.Name]
		if !v.isInNewestSandbox(c) || c.State != Exited || first != nil && !c.FinishedAt.Before(first.FinishedAt) {
			continue
		}
		if r := findExitRule(s, c); r != nil && r.Action == corev1.ContainerRestartRuleActionRestartAllContainers {
			first = c
		}
	}
	return first
}

// awaitsRestartAll reports whether c has exited since an exit that restarts the whole pod, so
// that its own exit does not end the pod. The order matters: a sidecar that is stopped because
// the pod has ended restarts nothing.
func (v *planner) awaitsRestartAll(c *Container) bool {
	cause := v.findRestartCause()
	return cause != nil && !c.FinishedAt.Before(cause.FinishedAt)
}

// planRestartAll restarts all containers in the same sandbox when a container's
// exit rule asks for it (KEP-5532), and reports whether it is doing so. It
// stops and removes them; after that the pod starts like a new one, with its
// init containers. The container that caused the restart is removed last: as
// long as it is there, a kubelet that was restarted meanwhile finds the cause
// again.
func (v *planner) planRestartAll() bool {
	cause := v.findRestartCause()
	if cause == nil {
		v.machine.restartingAll = v.machine.restartingAll && !v.allCreated()
		return false
	}
	if until := v.machine.crashBackoff[cause.Name].restartTime(cause.FinishedAt, v.now, v.in.MaxRestartDelay); v.now.Before(until) {
		v.wakeAt(until)
		return true
	}
	v.machine.restartingAll = true
	if v.killContainers("Container "+cause.Name+" exited, all containers will be restarted", 0) {
		return true
	}
	v.rememberExits()
	for i := range v.in.Containers {
		if c := &v.in.Containers[i]; c.Name != cause.Name && v.isInitOrRegular(c.Name) {
			v.addAction(Action{Op: Remove, ID: c.ID, Name: c.Name})
		}
	}
	for i := range v.in.Containers {
		if c := &v.in.Containers[i]; c.Name == cause.Name {
			v.addAction(Action{Op: Remove, ID: c.ID, Name: c.Name})
		}
	}
	if v.machine.countedExits[cause.Name] != cause.ID {
		v.machine.countedExits[cause.Name] = cause.ID
		v.machine.crashBackoff[cause.Name] = v.machine.crashBackoff[cause.Name].nextBackoff(v.now, backoffForget)
	}
	return true
}

// rememberExits keeps the statuses of the exited containers before they are removed. Only
// the latest status of a pod is written, so the API may never see them.
func (v *planner) rememberExits() {
	for _, s := range v.containers {
		if c := v.latest[s.Name]; c != nil && c.State == Exited {
			st := v.containerStatus(s, "", v.isInit(s.Name))
			st.State = corev1.ContainerState{Terminated: v.terminatedState(c)}
			v.machine.removedExits[s.Name] = &st
		}
	}
}

// isInitOrRegular reports whether the name is that of an init or regular
// container, and not of an ephemeral one.
func (v *planner) isInitOrRegular(name string) bool {
	for _, s := range v.containers {
		if s.Name == name {
			return true
		}
	}
	return false
}

// allCreated reports whether every regular container exists.
func (v *planner) allCreated() bool {
	for i := range v.pod.Spec.Containers {
		if v.latest[v.pod.Spec.Containers[i].Name] == nil {
			return false
		}
	}
	return true
}

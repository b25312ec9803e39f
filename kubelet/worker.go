package kubelet

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/mirrorpod"
	"skein.dev/skein/kubelet/allocation"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/probe"
	"skein.dev/skein/kubelet/spec"
	"skein.dev/skein/network/lb"
)

// podWorker looks after one pod from its binding to its removal (upstream: pod
// worker).
//
// A single goroutine, run, owns the pod's state machine. It reads the whole
// state of the pod each time and never relies on having seen every change, so
// an event that is lost only delays it:
//
//	pod or object changed, runtime event,
//	probe result, timer ──► syncPod: read the runtime
//	                        ▲          │
//	                        │          ▼
//	                        │      lifecycle.Machine.Plan ──► status to the API
//	                        │          │ actions
//	                        │          ▼
//	               handleActionResult ◄── goroutines: one for each kill,
//	                                      one for the list of all other actions
//
// Kills have goroutines of their own because a container may use its whole
// grace period, and a pod that is deleted must not wait for an image pull.
// Everything else changes what the next action builds on, so it runs in order,
// one list at a time.
type podWorker struct {
	k             *Kubelet
	uid           types.UID
	machine       *lifecycle.Machine
	probes        *probe.Set
	probeCounts   probe.Counts
	orphan        bool
	syncRequested chan struct{}
	results       chan actionResult
	wg            sync.WaitGroup

	// The following fields belong to the loop and need no lock.
	cancelActions    context.CancelFunc   // cancels the running list of actions; nil if none runs
	startingPod      bool                 // that list creates a sandbox or containers
	refreshVolumesAt time.Time            // zero: only when an object changes
	retryAt          time.Time            // when to sync again after a failed action
	adopted          bool                 // the first sync has been done
	reportedWaiting  map[string]string    // waiting reason by container, as of the last event
	lastStatus       *corev1.PodStatus    // that was reported; read-only
	rejection        *lifecycle.Rejection // why the node has not admitted the pod
	firstSeen        time.Time            // zero once the pod runs, and if it has been started before

	mu                sync.Mutex // guards the fields below
	pod               *corev1.Pod
	gone              bool            // the API has no such pod any more
	referencesChanged bool            // an object that the pod refers to has changed
	postStartRunning  map[string]bool // ids of containers whose postStart hook is running
	admitted          bool            // the pod's resources are taken from the node
	allocation        allocation.Pod
	resizeDeferredAt  time.Time // zero unless a resize waits for room
	sandboxes         []lifecycle.Sandbox
	containers        []lifecycle.Container
	evicted           *lifecycle.Rejection
	staleVolumes      string       // the last event about volumes that could not be updated
	hostPorts         []lb.Service // the pod's open host ports
	hostPortsKnown    bool         // hostPorts has been filled in, perhaps with nothing
}

// actionResult reports the end of one action to the loop. listDone marks the
// end of a whole list; it comes without an action.
type actionResult struct {
	action           lifecycle.Action
	failure          *lifecycle.Failure
	listDone         bool
	refreshVolumesAt time.Time
}

func newPodWorker(k *Kubelet, pod *corev1.Pod, orphan bool) *podWorker {
	w := &podWorker{
		k: k, uid: pod.UID, admitted: pod.Status.StartTime != nil, postStartRunning: map[string]bool{}, machine: lifecycle.New(), orphan: orphan, pod: pod, gone: orphan,
		syncRequested: make(chan struct{}, 1), results: make(chan actionResult),
	}
	if pod.Status.StartTime == nil {
		w.firstSeen = time.Now()
	}
	w.requestSync()
	return w
}

// requestSync makes the loop run syncPod soon. It never blocks: requests that
// arrive during a sync are merged into one.
func (w *podWorker) requestSync() {
	select {
	case w.syncRequested <- struct{}{}:
	default:
	}
}

// updatePod takes a new version of the pod from the informer. gone stays set
// once the API has deleted the pod.
func (w *podWorker) updatePod(pod *corev1.Pod, gone bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !maps.Equal(w.pod.Labels, pod.Labels) || !maps.Equal(w.pod.Annotations, pod.Annotations) {
		w.referencesChanged = true // downward API volumes show them
	}
	w.pod, w.gone = pod, w.gone || gone
	w.requestSync()
}

func (w *podWorker) currentPod() *corev1.Pod {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.pod
}

// allocatedPod returns the pod with its allocated resources, and whether they
// count against the node: the node has admitted the pod and the API still has
// it.
func (w *podWorker) allocatedPod() (pod *corev1.Pod, admitted bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.allocation.Apply(w.pod), w.admitted && !w.gone
}

// markAdmitted records that the node has admitted the pod: from now on its
// resources are taken.
func (w *podWorker) markAdmitted() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.admitted = true
}

// syncIfUsesDriverVolume requests a sync if a driver may have to mount a volume of
// the pod.
func (w *podWorker) syncIfUsesDriverVolume() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if slices.ContainsFunc(w.pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil || v.Ephemeral != nil || v.CSI != nil
	}) {
		w.referencesChanged = true
		w.requestSync()
	}
}

// requestVolumeRefresh requests a sync that looks at all volumes.
func (w *podWorker) requestVolumeRefresh() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.referencesChanged = true
	w.requestSync()
}

// syncIfRefersTo requests a sync if the pod refers to the config map or secret.
func (w *podWorker) syncIfRefersTo(kind, namespace, name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pod.Namespace == namespace && spec.Uses(w.pod, kind, name) {
		w.referencesChanged = true
		w.requestSync()
	}
}

// run syncs the pod until nothing of it is left on the node, or until ctx ends;
// containers go on running then.
func (w *podWorker) run(ctx context.Context) {
	w.probes = w.newProbes(false)
	ctx, cancel := context.WithCancel(ctx)
	defer w.wg.Wait()
	defer func() { w.probes.Stop() }() // a closure: adoptRunningContainers replaces the set
	defer cancel()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-w.results:
			w.handleActionResult(r)
			continue
		case <-w.syncRequested:
		case <-timer.C:
		}
		next, done := w.syncPod(ctx)
		if done {
			return
		}
		timer.Stop()
		if !next.IsZero() {
			timer.Reset(max(time.Until(next), time.Millisecond))
		}
	}
}

// handleActionResult tells the state machine how an action ended.
func (w *podWorker) handleActionResult(r actionResult) {
	now := time.Now()
	switch {
	case r.failure != nil:
		w.machine.Failed(*r.failure, now)
		// The machine paces the retries; this only makes sure that it is asked,
		// as a failed action causes no event in the runtime.
		if at := now.Add(time.Second); w.retryAt.IsZero() || at.Before(w.retryAt) {
			w.retryAt = at
		}
	case r.action.Op != "":
		w.machine.Done(r.action)
	}
	// An object may have changed after the action had read it.
	w.refreshVolumesAt = earlierTime(w.refreshVolumesAt, r.refreshVolumesAt)
	if r.listDone {
		w.cancelActions = nil
	}
	w.requestSync()
}

// earlierTime returns the earlier of two times; the zero time means never.
func earlierTime(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

// syncPod reads the runtime, plans and starts the planned actions (upstream:
// SyncPod and SyncTerminatingPod). next is when to sync again although nothing
// happens; done reports that nothing of the pod is left.
func (w *podWorker) syncPod(ctx context.Context) (next time.Time, done bool) {
	now := time.Now()
	readCtx, cancel := context.WithTimeout(ctx, actionTimeout)
	sandboxes, containers, err := w.k.runtime.Pod(readCtx, w.uid)
	cancel()
	if err != nil {
		if ctx.Err() == nil {
			w.k.log.DebugContext(ctx, "cannot read the runtime's state", "pod", w.podName(), "err", err)
		}
		if w.k.node.wasRuntimeHealthy() {
			w.stopWaitingForHostPorts()
		}
		return now.Add(time.Second), false // without knowing what runs, any action could be wrong
	}
	containers = w.failInterrupted(containers)
	defer w.k.podsAPI.WakeWatchers()
	defer w.measureSync(now, len(sandboxes) == 0)
	w.mu.Lock()
	pod, gone, dirty := w.pod, w.gone, w.referencesChanged
	w.referencesChanged = false
	w.sandboxes, w.containers = sandboxes, containers
	w.mu.Unlock()
	if gone && !mirrorpod.IsStatic(pod) && !w.k.cfg.Kit.ReplicaVerified() {
		// The replica may be behind: the pod may exist, and deleting it now could
		// not be undone.
		return now.Add(time.Second), false
	}
	w.updateHostPorts(pod, sandboxes, gone && len(sandboxes) == 0)
	if !w.adopted {
		w.adopted = true
		w.adoptRunningContainers(containers, now)
	}
	if !w.orphan {
		pod = w.k.admitResize(w, pod)
	}
	if gone || hasEnded(pod) {
		w.k.retryDeferredResizes() // its resources are free
	}
	if dirty { // a missing config map may have come: try at once, not after the back-off
		w.machine.Retry()
		w.refreshVolumesAt = now
	}
	w.syncProbes(ctx, pod, sandboxes, containers)
	in := w.makeMachineInput(pod, gone, sandboxes, containers)
	if in.Rejected = w.checkAdmission(ctx, in); ctx.Err() != nil {
		return time.Time{}, false // a provider that was interrupted has not rejected the pod
	}
	plan := w.machine.Plan(in, now)
	if plan.Stopped { // before the status shows it, and the scheduler sends another pod
		w.k.aligner.Release(w.uid)
	}
	w.measureStart(plan.Status.Phase, now)
	w.dispatchActions(ctx, pod, plan, sandboxes)
	if plan.Clean && gone { // a pod that still exists is deleted by the status writer first
		w.k.status.Forget(pod.UID)
		return time.Time{}, true
	}
	w.reportPlan(pod, &plan, gone, now)
	next = earlierTime(plan.WakeAt, w.refreshVolumes(ctx, pod, plan, now))
	if in.HoldSandbox != "" { // nothing reports that the replica has been verified
		next = earlierTime(next, now.Add(time.Second))
	}
	return earlierTime(next, w.pendingRetry(now)), false
}

// reportPlan reports the plan's status, or has the plan wake the worker when that is due.
func (w *podWorker) reportPlan(pod *corev1.Pod, plan *lifecycle.Plan, gone bool, now time.Time) {
	w.reportBackOff(&plan.Status)
	if until := w.holdStartingStatus(&plan.Status); now.Before(until) {
		plan.HoldStatusUntil, plan.WakeAt = until, earlierTime(plan.WakeAt, until)
	}
	if !gone && !w.orphan && !now.Before(plan.HoldStatusUntil) {
		w.setDeviceHealth(pod, &plan.Status)
		w.reportStatus(pod, plan)
	}
}

// startingHold is for how long the steps of a pod's first start are not reported.
const startingHold = time.Second

// holdStartingStatus returns until when a status need not be written because the pod's start goes on: each
// write costs every peer more than the step did. A new address is never held: NetworkPolicies wait for it.
func (w *podWorker) holdStartingStatus(status *corev1.PodStatus) time.Time {
	told := ""
	if w.lastStatus != nil {
		told = w.lastStatus.PodIP
	}
	if w.firstSeen.IsZero() || w.cancelActions == nil || !w.startingPod || status.PodIP != told || mirrorpod.IsStatic(w.currentPod()) {
		return time.Time{}
	}
	return w.firstSeen.Add(startingHold)
}

// pendingRetry returns the time of a retry that is not yet due, else the zero time.
func (w *podWorker) pendingRetry(now time.Time) time.Time {
	if !w.retryAt.After(now) {
		w.retryAt = time.Time{}
	}
	return w.retryAt
}

// measureStart notes how long the pod took to run, when it first does.
func (w *podWorker) measureStart(phase corev1.PodPhase, now time.Time) {
	if phase == corev1.PodRunning && !w.firstSeen.IsZero() {
		w.k.metrics.podStart.Observe(now.Sub(w.firstSeen).Seconds())
		w.firstSeen = time.Time{}
	}
}

// measureSync notes how long a sync took that began at this time.
func (w *podWorker) measureSync(began time.Time, first bool) {
	operation := "sync"
	if first {
		operation = "create"
	}
	w.k.metrics.podWorker.WithLabelValues(operation).Observe(time.Since(began).Seconds())
}

// adoptRunningContainers prepares for containers that an earlier kubelet started.
// Their first probes are spread over a period, or all pods of the node would be
// probed in the same moment, and their volumes are refreshed, as objects may
// have changed meanwhile.
func (w *podWorker) adoptRunningContainers(containers []lifecycle.Container, now time.Time) {
	if slices.ContainsFunc(containers, func(c lifecycle.Container) bool { return c.State == lifecycle.Running }) {
		w.refreshVolumesAt = now
		w.probes.Stop()
		w.probes = w.newProbes(true)
	}
}

// newProbes returns the probes of the pod's containers; spread is for containers that ran
// before the kubelet did.
func (w *podWorker) newProbes(spread bool) *probe.Set {
	report := func(reason string) func(*corev1.Container, string) {
		return func(c *corev1.Container, note string) {
			w.recordEvent(corev1.EventTypeWarning, reason, "Probing", note, c.Name)
		}
	}
	return probe.New(probe.Config{
		Exec: w.k.runtime, Changed: w.requestSync, Failed: report("Unhealthy"), Warned: report("ProbeWarning"),
		Counts: &w.probeCounts, Spread: spread,
	})
}

// makeMachineInput collects everything that the state machine decides from, but admission.
func (w *podWorker) makeMachineInput(pod *corev1.Pod, gone bool, sandboxes []lifecycle.Sandbox, containers []lifecycle.Container) lifecycle.Input {
	in := lifecycle.Input{
		Pod: pod, Sandboxes: sandboxes, Containers: containers, Probes: w.probes.Results(), Gone: gone,
		PostStartRunning: w.runningPostStartHooks(), Busy: w.cancelActions != nil, Runtime: w.k.node.runtimeName(), HostIPs: w.k.cfg.hostIPs(),
		MaxRestartDelay: w.k.cfg.maxRestartDelay(),
		HoldsDevices:    w.k.devices.isHolding(w.uid),
		Halt:            w.k.haltGrace(pod),
	}
	w.mu.Lock()
	in.Evicted = w.evicted
	if !in.Busy {
		w.allocation.ForgetStopped(containers)
	}
	w.allocation.Fill(&in)
	w.mu.Unlock()
	if !w.k.cfg.Kit.ReplicaVerified() && isControlledByKind(pod, "StatefulSet") {
		// A StatefulSet promises at most one pod of each name. While this peer was
		// away the pod may have been replaced on another node.
		in.HoldSandbox = "it must not run twice, and the cluster has not confirmed it yet"
	}
	return in
}

// checkAdmission returns why the node rejects the pod, or nil. A pod of which the runtime has
// nothing yet passes admission here, once: a rejection is final.
func (w *podWorker) checkAdmission(ctx context.Context, in lifecycle.Input) *lifecycle.Rejection {
	if len(in.Sandboxes) > 0 || len(in.Containers) > 0 || in.Gone || in.Pod.DeletionTimestamp != nil {
		w.markAdmitted() // by an earlier kubelet: running containers are never rejected
		return nil
	}
	if w.rejection != nil {
		return w.rejection
	}
	if w.rejection = w.k.admitPod(ctx, w); w.rejection != nil && ctx.Err() == nil {
		w.recordEvent(corev1.EventTypeWarning, w.rejection.Reason, "Admitting", w.rejection.Message, "")
	}
	return w.rejection
}

// isControlledByKind reports whether the pod's controller is of that kind.
func isControlledByKind(pod *corev1.Pod, kind string) bool {
	for _, o := range pod.OwnerReferences {
		if o.Controller != nil && *o.Controller && o.Kind == kind {
			return true
		}
	}
	return false
}

// syncProbes probes the running containers, except those whose postStart hook
// has not ended: until then they do not count as started.
func (w *podWorker) syncProbes(ctx context.Context, pod *corev1.Pod, sandboxes []lifecycle.Sandbox, containers []lifecycle.Container) {
	var targets []probe.Target
	hooked := w.runningPostStartHooks()
	for i := range containers {
		c := &containers[i]
		s := spec.Container(pod, c.Name)
		if c.State != lifecycle.Running || hooked[c.ID] || s == nil ||
			(s.StartupProbe == nil && s.ReadinessProbe == nil && s.LivenessProbe == nil) {
			continue
		}
		targets = append(targets, probe.Target{ID: c.ID, Container: s, IP: w.podAddress(pod, sandboxes), Started: c.StartedAt, Ending: pod.DeletionTimestamp != nil})
	}
	w.probes.Sync(ctx, targets)
}

// podAddress returns the address that probes and hooks connect to.
func (w *podWorker) podAddress(pod *corev1.Pod, sandboxes []lifecycle.Sandbox) string {
	if pod.Spec.HostNetwork {
		return w.k.cfg.NodeIPs[0].String()
	}
	if len(sandboxes) > 0 && len(sandboxes[0].IPs) > 0 {
		return sandboxes[0].IPs[0]
	}
	return ""
}

// podName returns namespace/name, as log lines show it.
func (w *podWorker) podName() string {
	p := w.currentPod()
	return p.Namespace + "/" + p.Name
}

// reportBackOff records an event when a container enters a back-off, once for
// each time it does.
func (w *podWorker) reportBackOff(st *corev1.PodStatus) {
	now := map[string]string{}
	for _, list := range [][]corev1.ContainerStatus{st.InitContainerStatuses, st.ContainerStatuses, st.EphemeralContainerStatuses} {
		for i := range list {
			c := &list[i]
			if c.State.Waiting == nil {
				continue
			}
			now[c.Name] = c.State.Waiting.Reason
			if w.reportedWaiting[c.Name] == now[c.Name] {
				continue
			}
			switch c.State.Waiting.Reason {
			case lifecycle.ReasonCrashLoopBackOff:
				w.recordEvent(corev1.EventTypeWarning, "BackOff", "Restarting", "Back-off restarting failed container "+c.Name, c.Name)
			case lifecycle.ReasonImagePullBackOff:
				w.recordEvent(corev1.EventTypeNormal, "BackOff", "Pulling", fmt.Sprintf("Back-off pulling image %q", c.Image), c.Name)
			}
		}
	}
	w.reportedWaiting = now
}

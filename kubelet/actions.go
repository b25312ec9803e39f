package kubelet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/api/mirrorpod"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/probe"
	"skein.dev/skein/kubelet/spec"
)

// actionTimeout bounds one action: a runtime that hangs must not hold a pod
// for ever. Pulls and hooks have limits of their own.
const actionTimeout = 4 * time.Minute

// startFinishTimeout bounds how long a container start goes on after it was
// cancelled.
const startFinishTimeout = 10 * time.Second

// minimumGracePeriod is given to every container, also when its hook or the
// containers before it used up the grace period, and when the deletion is
// forced (upstream: minimumGracePeriodInSeconds).
const minimumGracePeriod = 2 * time.Second

// runAction carries out one action and returns its result. A panic is recovered
// and counts as a failure of the action.
func (w *podWorker) runAction(ctx context.Context, pod *corev1.Pod, a lifecycle.Action) (r actionResult) {
	defer func() {
		if p := recover(); p != nil {
			w.k.log.ErrorContext(ctx, "pod action panicked", "pod", w.podName(), "action", a.String(), "panic", p, "stack", string(debug.Stack()))
			r.failure = &lifecycle.Failure{Action: a, Message: fmt.Sprint(p)}
		}
	}()
	r.action = a
	if a.Op == lifecycle.Start {
		r.refreshVolumesAt, r.failure = w.startContainer(ctx, pod, a)
		return r
	}
	ctx, cancel := context.WithTimeout(ctx, w.k.cfg.actionTimeout())
	defer cancel()
	var err error
	switch a.Op {
	case lifecycle.CreateSandbox:
		r.refreshVolumesAt, err = w.createSandbox(ctx, pod, a.Attempt)
	case lifecycle.StopSandbox:
		_, err = w.k.runtime.StopPodSandbox(ctx, &runtimeapi.StopPodSandboxRequest{PodSandboxId: a.ID})
	case lifecycle.RemoveSandbox:
		_, err = w.k.runtime.RemovePodSandbox(ctx, &runtimeapi.RemovePodSandboxRequest{PodSandboxId: a.ID})
	case lifecycle.Remove:
		_, err = w.k.runtime.RemoveContainer(ctx, &runtimeapi.RemoveContainerRequest{ContainerId: a.ID})
		w.k.runtime.Forget(a.ID)
	case lifecycle.Resize:
		err = w.actuateResize(ctx, pod, a)
	case lifecycle.ReleaseDevices:
		err = w.releaseDevices(ctx)
	case lifecycle.ReleaseVolumes:
		err = w.k.volumes.Release(ctx, pod.UID)
	case lifecycle.Cleanup:
		err = w.cleanUpPod(ctx, pod)
	default:
		err = fmt.Errorf("unknown action %s", a.Op)
	}
	if err != nil && !cri.IsNotFound(err) {
		if !errors.Is(ctx.Err(), context.Canceled) {
			w.k.log.WarnContext(ctx, "pod action failed", "pod", w.podName(), "action", a.String(), "err", err)
		}
		r.failure = &lifecycle.Failure{Action: a, Message: cri.ErrorMessage(err)}
	}
	return r
}

// createSandbox makes the pod's volumes, cgroup and log directory, and then its
// sandbox. refresh is when the volumes are due again.
func (w *podWorker) createSandbox(ctx context.Context, pod *corev1.Pod, attempt int) (refresh time.Time, err error) {
	if err := w.waitUntilAllowed(ctx, pod); err != nil { // before its volumes are mounted, too
		return refresh, err
	}
	_, refresh, err = w.ensureVolumes(ctx, pod)
	if err != nil {
		w.recordFailure(ctx, "FailedMount", "Mounting", err, "")
		return refresh, err
	}
	if err := w.prepareDevices(ctx, pod); err != nil {
		return refresh, err
	}
	handler := ""
	if pod.Spec.RuntimeClassName != nil {
		if handler, err = w.k.objects.runtimeHandler(ctx, *pod.Spec.RuntimeClassName); err != nil {
			w.recordFailure(ctx, "FailedCreatePodSandBox", "Starting", err, "")
			return refresh, err
		}
	}
	n, err := w.k.specNodeFor(pod)
	if err == nil {
		err = w.k.runtime.CheckFeatures(ctx, pod, handler)
	}
	if err != nil {
		w.recordFailure(ctx, "FailedCreatePodSandBox", "Starting", err, "")
		return refresh, err
	}
	if err := w.ensureCgroup(pod, n); err != nil {
		w.recordFailure(ctx, "FailedCreatePodContainer", "Starting", err, "")
		return refresh, err
	}
	if err := os.MkdirAll(n.PodLogDir(pod), 0o755); err != nil {
		return refresh, fmt.Errorf("create log directory: %w", err)
	}
	cfg := spec.Sandbox(pod, n, attempt)
	_, err = w.k.runtime.RunPodSandbox(ctx, &runtimeapi.RunPodSandboxRequest{Config: cfg, RuntimeHandler: handler})
	if err != nil {
		w.recordFailure(ctx, "FailedCreatePodSandBox", "Starting", fmt.Errorf("failed to create pod sandbox: %s", cri.ErrorMessage(err)), "")
	}
	return refresh, err
}

// allowPause is the wait before it is asked again whether a pod may start.
const allowPause = 500 * time.Millisecond

// waitUntilAllowed returns when a container of the pod may start, or when ctx ends.
func (w *podWorker) waitUntilAllowed(ctx context.Context, pod *corev1.Pod) error {
	if w.k.cfg.AllowStart == nil || mirrorpod.IsStatic(pod) {
		return nil
	}
	for told := false; ; {
		err := w.k.cfg.AllowStart(ctx, pod)
		if err == nil {
			return nil
		}
		if !told && ctx.Err() == nil {
			told = true
			w.recordEvent(corev1.EventTypeWarning, "WaitsToStart", "Starting", "Pod cannot start yet: "+err.Error(), "")
		}
		if err := sleep.For(ctx, allowPause); err != nil {
			return fmt.Errorf("wait until the pod may start: %w", err)
		}
	}
}

// ensureCgroup makes the pod's cgroup and sets its limits.
func (w *podWorker) ensureCgroup(pod *corev1.Pod, n spec.Node) error {
	defer w.k.metrics.measureCgroups("create")()
	if err := w.k.ensureQOSCgroups(pod); err != nil {
		return err
	}
	return w.k.cgroups.Ensure(spec.CgroupParent(n.CgroupRoot, pod), w.k.makePodLimits(pod, n.Tuning.Apply(spec.PodResources(pod))))
}

// cleanUpPod removes what the node keeps for the pod outside the runtime:
// directories, volumes, cgroup and logs.
func (w *podWorker) cleanUpPod(ctx context.Context, pod *corev1.Pod) error {
	if err := w.k.removePodDir(ctx, pod.UID); err != nil {
		return err
	}
	if path, ok := w.k.cgroups.Pods()[string(pod.UID)]; ok {
		if err := w.k.removeCgroup(ctx, path); err != nil {
			return err
		}
	}
	if pod.UID == "" || strings.Contains(string(pod.UID), "/") {
		return nil
	}
	w.keepLogs(ctx, pod)
	if err := os.RemoveAll(w.k.specNode().PodLogDir(pod)); err != nil {
		return fmt.Errorf("remove logs: %w", err)
	}
	return nil
}

// killContainer runs the container's preStop hook and then stops it. The hook's
// time is part of the grace period.
func (w *podWorker) killContainer(ctx context.Context, pod *corev1.Pod, a lifecycle.Action) *lifecycle.Failure {
	w.markInterrupted(ctx, pod, a)
	end := time.Now().Add(a.Grace)
	w.recordEvent(corev1.EventTypeNormal, "Killing", "Killing", killingEventText(a), a.Name)
	c := spec.Container(pod, a.Name)
	if c != nil && c.Lifecycle != nil && c.Lifecycle.PreStop != nil && a.Grace > 0 {
		hookCtx, cancel := context.WithDeadline(ctx, end)
		err := w.runHook(hookCtx, pod, c, a.ID, c.Lifecycle.PreStop, a.Grace)
		cancel()
		if err != nil && ctx.Err() == nil {
			w.recordEvent(corev1.EventTypeWarning, "FailedPreStopHook", "Killing", "PreStopHook failed: "+err.Error(), a.Name)
		}
	}
	left := max(time.Until(end), minimumGracePeriod)
	ctx, cancel := context.WithTimeout(ctx, left+actionTimeout)
	defer cancel()
	_, err := w.k.runtime.StopContainer(ctx, &runtimeapi.StopContainerRequest{
		ContainerId: a.ID, Timeout: int64((left + time.Second - 1) / time.Second),
	})
	if err == nil || cri.IsNotFound(err) {
		return nil
	}
	return &lifecycle.Failure{Action: a, Message: cri.ErrorMessage(err)}
}

// killingEventText returns the text of the Killing event.
func killingEventText(a lifecycle.Action) string {
	if a.Why == "" || a.Why == "Stopping container" {
		return "Stopping container " + a.Name
	}
	return a.Why
}

// runHook runs a postStart or preStop handler.
func (w *podWorker) runHook(ctx context.Context, pod *corev1.Pod, c *corev1.Container, id string, h *corev1.LifecycleHandler, limit time.Duration) error {
	w.mu.Lock()
	sandboxes := w.sandboxes
	w.mu.Unlock()
	ip := w.podAddress(pod, sandboxes)
	switch {
	case h.Exec != nil:
		out, exit, err := w.k.runtime.Exec(ctx, id, h.Exec.Command, limit)
		if err == nil && exit != 0 {
			err = fmt.Errorf("command exited with %d: %s", exit, strings.TrimSpace(string(out)))
		}
		return err
	case h.HTTPGet != nil:
		return probe.HTTP(ctx, c, ip, h.HTTPGet, limit)
	case h.TCPSocket != nil:
		return probe.TCP(ctx, c, ip, h.TCPSocket, limit)
	case h.Sleep != nil:
		t := time.NewTimer(time.Duration(h.Sleep.Seconds) * time.Second)
		defer t.Stop()
		select {
		case <-t.C:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// recordEvent records an event about the pod, or about one of its containers if
// name is set.
func (w *podWorker) recordEvent(kind, reason, action, note, name string) {
	pod := w.currentPod()
	if w.orphan {
		return // the API has no object that the event could be about
	}
	ref := &corev1.ObjectReference{
		Kind: "Pod", APIVersion: "v1", Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID, ResourceVersion: pod.ResourceVersion,
	}
	if name != "" {
		ref.FieldPath = "spec.containers{" + name + "}"
		for i := range pod.Spec.InitContainers {
			if pod.Spec.InitContainers[i].Name == name {
				ref.FieldPath = "spec.initContainers{" + name + "}"
			}
		}
		for i := range pod.Spec.EphemeralContainers {
			if pod.Spec.EphemeralContainers[i].Name == name {
				ref.FieldPath = "spec.ephemeralContainers{" + name + "}"
			}
		}
	}
	const most = 1024 // bytes of a note, a limit of the events API
	w.k.cfg.Kit.Recorder.Eventf(ref, nil, kind, reason, action, "%s", note[:min(len(note), most)])
}

// recordFailure records a warning about a failed action, but not about a
// cancelled one.
func (w *podWorker) recordFailure(ctx context.Context, reason, action string, err error, name string) {
	if !errors.Is(ctx.Err(), context.Canceled) { // a cancelled action did not fail
		w.recordEvent(corev1.EventTypeWarning, reason, action, cri.ErrorMessage(err), name)
	}
}

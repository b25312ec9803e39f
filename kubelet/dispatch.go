package kubelet

import (
	"context"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/kubelet/lifecycle"
)

// dispatchActions starts the planned actions and returns at once; their results
// come back through handleActionResult. While a list of actions is running the
// machine knows it (Input.Busy) and plans only kills.
func (w *podWorker) dispatchActions(ctx context.Context, pod *corev1.Pod, plan lifecycle.Plan, sandboxes []lifecycle.Sandbox) {
	var list []lifecycle.Action
	for _, a := range plan.Actions {
		if a.Op == lifecycle.Kill {
			w.k.log.DebugContext(ctx, "pod action", "pod", w.podName(), "action", a.String())
			w.wg.Go(func() { w.sendActionResult(ctx, actionResult{action: a, failure: w.killContainer(ctx, pod, a)}) })
		} else {
			list = append(list, a)
		}
	}
	if w.cancelActions != nil {
		if w.startingPod && (pod.DeletionTimestamp != nil || plan.Stopped || w.k.haltGrace(pod) != nil) {
			w.cancelActions() // do not pull images for a pod that is ending
		}
		return // the rest of the plan is made again when the list has ended
	}
	if len(list) == 0 {
		return
	}
	opCtx, cancel := context.WithCancel(ctx)
	w.cancelActions, w.startingPod = cancel, slices.ContainsFunc(list, func(a lifecycle.Action) bool {
		return a.Op == lifecycle.CreateSandbox || a.Op == lifecycle.Start
	})
	shown := w.podWithAddresses(pod, sandboxes)
	w.wg.Go(func() {
		defer cancel()
		defer w.sendActionResult(ctx, actionResult{listDone: true})
		for _, a := range list {
			w.k.log.DebugContext(ctx, "pod action", "pod", w.podName(), "action", a.String())
			r := w.runAction(opCtx, shown, a)
			if opCtx.Err() != nil {
				return // cancelled, which is not a failure
			}
			w.sendActionResult(ctx, r)
			// Containers do not depend on each other: one that cannot start must not
			// keep the others from it. Everything else builds on the action before.
			if r.failure != nil && a.Op != lifecycle.Start {
				return
			}
		}
	})
}

// sendActionResult hands a result to the loop, or drops it when the loop has ended.
func (w *podWorker) sendActionResult(ctx context.Context, r actionResult) {
	select {
	case w.results <- r:
	case <-ctx.Done():
	}
}

// podWithAddresses returns the pod with its present addresses in the status.
// The API may not show them yet, but the downward API and /etc/hosts need them.
func (w *podWorker) podWithAddresses(pod *corev1.Pod, sandboxes []lifecycle.Sandbox) *corev1.Pod {
	out := pod.DeepCopy()
	hosts := w.k.cfg.hostIPs()
	out.Status.HostIP, out.Status.HostIPs = hosts[0], nil
	for _, ip := range hosts {
		out.Status.HostIPs = append(out.Status.HostIPs, corev1.HostIP{IP: ip})
	}
	ips := hosts
	if !pod.Spec.HostNetwork {
		if len(sandboxes) == 0 || len(sandboxes[0].IPs) == 0 {
			return out
		}
		ips = sandboxes[0].IPs
	}
	out.Status.PodIP, out.Status.PodIPs = ips[0], nil
	for _, ip := range ips {
		out.Status.PodIPs = append(out.Status.PodIPs, corev1.PodIP{IP: ip})
	}
	return out
}

// refreshVolumes updates the volumes of a running pod when that is due: rotated
// tokens, changed config maps. It returns when the next refresh is due. It
// counts as a list of actions, so that it never runs beside the start of a
// container.
func (w *podWorker) refreshVolumes(ctx context.Context, pod *corev1.Pod, plan lifecycle.Plan, now time.Time) time.Time {
	w.mu.Lock()
	live := len(w.sandboxes) > 0 && w.sandboxes[0].Ready
	w.mu.Unlock()
	if w.refreshVolumesAt.IsZero() || plan.Stopped || pod.DeletionTimestamp != nil || !live || w.cancelActions != nil {
		return time.Time{}
	}
	if now.Before(w.refreshVolumesAt) {
		return w.refreshVolumesAt
	}
	w.refreshVolumesAt = time.Time{}
	opCtx, cancel := context.WithCancel(ctx)
	w.cancelActions, w.startingPod = cancel, true
	w.mu.Lock()
	sandboxes := w.sandboxes
	w.mu.Unlock()
	shown := w.podWithAddresses(pod, sandboxes)
	w.wg.Go(func() {
		defer cancel()
		_, again, err := w.ensureVolumes(opCtx, shown)
		if err != nil {
			if opCtx.Err() == nil {
				w.recordEvent(corev1.EventTypeWarning, "FailedMount", "Mounting", err.Error(), "")
			}
			again = time.Now().Add(time.Minute)
		}
		w.sendActionResult(ctx, actionResult{listDone: true, refreshVolumesAt: again})
	})
	return time.Time{}
}

// setPostStartRunning records the begin or the end of a container's postStart
// hook.
func (w *podWorker) setPostStartRunning(id string, begins bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if begins {
		w.postStartRunning[id] = true
	} else {
		delete(w.postStartRunning, id)
	}
	w.requestSync()
}

// runningPostStartHooks returns the ids of containers whose postStart hook is
// running.
func (w *podWorker) runningPostStartHooks() map[string]bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.postStartRunning)
}

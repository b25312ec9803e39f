package kubelet

import (
	"cmp"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/kubelet/admission"
	"skein.dev/skein/kubelet/lifecycle"
)

// admitResize decides whether the node grants the resources that the pod now
// asks for, and returns the pod with the allocated ones.
func (k *Kubelet) admitResize(w *podWorker, pod *corev1.Pod) *corev1.Pod {
	before, admitted := w.recordAllocation(pod)
	if before == pod {
		if w.deferResize(nil) { // the request is taken back, and others may have waited behind it
			k.retryDeferredResizes()
		}
		return pod
	}
	k.admitMu.Lock() // until what is granted counts for the others
	defer k.admitMu.Unlock()
	if admitted {
		if why := k.checkResize(w, before, pod); why != nil {
			if w.deferResize(why) {
				w.recordEvent(corev1.EventTypeWarning, "Resize"+why.Reason, "Resizing", fmt.Sprintf("Pod resize %s: %s", why.Reason, why.Message), "")
				k.retryDeferredResizes()
			}
			return before
		}
		w.recordEvent(corev1.EventTypeNormal, "ResizeStarted", "Resizing", "Pod resize started", "")
	}
	w.allocateResources(before, pod)
	k.retryDeferredResizes()
	return pod
}

// checkResize returns why the pod cannot have the resources in its spec now, or nil. The caller
// holds admitMu.
func (k *Kubelet) checkResize(w *podWorker, before, pod *corev1.Pod) *lifecycle.Rejection {
	if k.specNode().ResizesSwap(before, pod) {
		return &lifecycle.Rejection{Reason: corev1.PodReasonInfeasible, Message: "In-place resize of containers with swap is not supported."}
	}
	if why := k.pinned.CheckResize(before, pod); why != nil || !admission.Grows(before, pod) {
		return why // what takes no more is granted, also where pods have more than is allocatable now
	}
	if why := admission.CheckResize(pod, k.admissionNodeFor(w)); why != nil {
		return why
	}
	own := admission.Resize{Pod: pod, Since: cmp.Or(w.deferredResize().Since, time.Now())}
	for _, other := range k.workers.listWorkers() {
		r := other.deferredResize()
		if other != w && r.Pod != nil && r.Precedes(own) && admission.CheckResize(r.Pod, k.admissionNodeFor(other)) == nil {
			other.requestSync() // its turn ends with retryDeferredResizes
			return &lifecycle.Rejection{Reason: corev1.PodReasonDeferred, Message: "Waiting for the resize of another pod"}
		}
	}
	return nil
}

// retryDeferredResizes has the pods that wait for room look again.
func (k *Kubelet) retryDeferredResizes() {
	for _, w := range k.workers.listWorkers() {
		if w.deferredResize().Pod != nil {
			w.requestSync()
		}
	}
}

// deferResize records why a resize is not granted; nil means that none waits. It reports
// whether the reason is another than before.
func (w *podWorker) deferResize(why *lifecycle.Rejection) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	changed := w.allocation.Defer(why)
	if changed {
		w.resizeDeferredAt = time.Time{}
		if why != nil && why.Reason == corev1.PodReasonDeferred {
			w.resizeDeferredAt = time.Now()
		}
	}
	return changed
}

// deferredResize returns the pod's request that waits for room, or the zero value.
func (w *podWorker) deferredResize() admission.Resize {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.resizeDeferredAt.IsZero() || w.gone || hasEnded(w.pod) {
		return admission.Resize{}
	}
	return admission.Resize{Pod: w.pod, Since: w.resizeDeferredAt}
}

// hasEnded reports whether the API shows the pod in a final phase.
func hasEnded(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}

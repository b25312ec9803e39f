package kubelet

import (
	"cmp"
	"context"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/kubelet/admission"
	"skein.dev/skein/kubelet/lifecycle"
)

// admitPod returns why this node rejects the pod, or nil; an admitted pod takes
// its resources from then on.
func (k *Kubelet) admitPod(ctx context.Context, w *podWorker) *lifecycle.Rejection {
	k.admitMu.Lock() // one pod at a time: each sees what the one before left
	defer k.admitMu.Unlock()
	pod, admitted := w.allocatedPod()
	if admitted {
		return nil
	}
	if rejected := admission.Check(pod, k.admissionNodeFor(w)); rejected != nil {
		return rejected
	}
	k.releaseOrphanedPins()
	if rejected := k.aligner.Admit(ctx, pod); rejected != nil {
		return rejected
	}
	w.markAdmitted()
	return nil
}

// admitResize decides whether the node grants the resources that the pod now
// asks for, and returns the pod with the allocated ones.
func (k *Kubelet) admitResize(w *podWorker, pod *corev1.Pod) *corev1.Pod {
	before, admitted := w.recordAllocation(pod)
	if before == pod {
		w.deferResize(nil)
		return pod
	}
	if admitted {
		k.admitMu.Lock()
		pending := cmp.Or(k.pinned.CheckResize(before, pod), admission.CheckResize(pod, k.admissionNodeFor(w)))
		k.admitMu.Unlock()
		if pending != nil {
			w.deferResize(pending)
			return before
		}
	}
	w.allocateResources(before, pod)
	return pod
}

// admissionNodeFor returns the node as the admission of w's pod sees it. The caller
// holds admitMu.
func (k *Kubelet) admissionNodeFor(w *podWorker) admission.Node {
	n := admission.Node{Allocatable: k.node.nodeAllocatable(), Pressure: k.evictions.nodeConditions()}
	n.UnsafeSysctls = k.cfg.Settings.AllowedUnsafeSysctls
	if node, err := k.node.lister.Get(k.cfg.NodeName); err == nil {
		n.Object = node
	}
	for _, other := range k.workers.listWorkers() {
		pod, ok := other.allocatedPod()
		if ok && other != w && pod.Status.Phase != corev1.PodSucceeded && pod.Status.Phase != corev1.PodFailed {
			n.Pods = append(n.Pods, pod)
		}
	}
	return n
}

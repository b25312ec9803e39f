package kubelet

import (
	"context"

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
	if k.node.shuttingDown.Load() {
		return &lifecycle.Rejection{Reason: "NodeShutdown", Message: "Pod was rejected as the node is shutting down."}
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
		if ok && other != w && !hasEnded(pod) {
			n.Pods = append(n.Pods, pod)
		}
	}
	return n
}

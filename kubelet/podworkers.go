package kubelet

import (
	"context"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/mirrorpod"
	"skein.dev/skein/internal/lib/backoff"
	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/hostport"
	"skein.dev/skein/network/lb"
)

// podWorkers has a worker for each pod on the node (upstream: podWorkers). It
// passes events on to them; what to do about an event each decides by itself.
type podWorkers struct {
	k       *Kubelet
	started atomic.Bool // start is set: each pod that the informer has has a worker

	mu    sync.Mutex // guards the fields below; taken before that of a worker
	byUID map[types.UID]*podWorker
	start func(*podWorker) // starts a worker's goroutine; nil before and after Run
}

// startAll starts a worker for each pod that is already bound here, and lets
// others be started until refuseNewWorkers.
func (p *podWorkers) startAll(ctx context.Context, wg *sync.WaitGroup) {
	defer p.publishHostPorts()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.start = func(w *podWorker) { wg.Go(func() { p.superviseWorker(ctx, w) }) }
	p.started.Store(true)
	pods, err := p.k.podLister.List(labels.Everything())
	if err != nil {
		p.k.log.ErrorContext(ctx, "list pods", "err", err) // cannot happen: the list is in memory
	}
	for _, pod := range pods {
		if p.k.isBoundHere(pod) && !mirrorpod.IsMirror(pod) && p.byUID[pod.UID] == nil {
			p.startWorkerLocked(pod, false)
		}
	}
}

// refuseNewWorkers makes startWorkerLocked do nothing from now on.
func (p *podWorkers) refuseNewWorkers() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.start = nil
	p.started.Store(false)
}

// startWorkerLocked starts a worker for the pod. Before and after Run it does
// nothing.
func (p *podWorkers) startWorkerLocked(pod *corev1.Pod, orphan bool) {
	if p.start == nil {
		return
	}
	w := newPodWorker(p.k, pod, orphan)
	p.byUID[pod.UID] = w
	p.start(w)
}

// The pause before a worker that panicked is replaced doubles each time.
const (
	panicPause    = time.Second
	panicPauseMax = 10 * time.Minute
)

// superviseWorker runs a pod's worker to its end, and replaces it after a
// panic. One broken pod must not take the node down, but it must not stay
// unmanaged for ever either, so the pause between attempts is bounded.
func (p *podWorkers) superviseWorker(ctx context.Context, w *podWorker) {
	if r := p.k.references; r != nil {
		r.watchReferences(w.currentPod())
		defer r.releasePod(w.uid)
	}
	pause := backoff.New(panicPause, panicPauseMax)
	for p.runWorker(ctx, w) {
		// Replace it before the pause: a pod without a worker would be taken for an
		// orphan, and its changes would be lost.
		w = p.replaceWorker(w)
		p.publishHostPorts()
		_ = pause.Wait(ctx) // runWorker sees ctx
	}
	p.mu.Lock()
	if p.byUID[w.uid] == w {
		delete(p.byUID, w.uid)
	}
	p.mu.Unlock()
	if ctx.Err() == nil { // when Run ends, containers and their host ports stay
		p.publishHostPorts()
	}
}

// runWorker runs a worker and reports whether it panicked.
func (p *podWorkers) runWorker(ctx context.Context, w *podWorker) (panicked bool) {
	defer func() {
		if r := recover(); r != nil {
			p.k.log.ErrorContext(ctx, "pod worker panicked, restarting it after a pause",
				"pod", w.podName(), "panic", r, "stack", string(debug.Stack()))
			panicked = true
		}
	}()
	w.run(ctx)
	return false
}

// replaceWorker puts a new worker in the place of one that panicked. It keeps
// the pod's host ports open and its admission, as the containers still run.
func (p *podWorkers) replaceWorker(old *podWorker) *podWorker {
	p.mu.Lock()
	defer p.mu.Unlock()
	old.mu.Lock()
	defer old.mu.Unlock()
	w := newPodWorker(p.k, old.pod, old.orphan)
	w.gone, w.hostPorts, w.hostPortsKnown, w.admitted = old.gone, old.hostPorts, true, old.admitted
	if p.byUID[w.uid] == old {
		p.byUID[w.uid] = w
	}
	return w
}

// adoptOrphan starts a worker that terminates a pod which the runtime has and
// the API does not. The worker gets a pod object made from the labels in the
// runtime, with a deletion timestamp.
func (p *podWorkers) adoptOrphan(h *cri.RuntimePod) {
	grace := int64(h.Grace / time.Second)
	now := metav1.Now()
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Name: h.Name, Namespace: h.Namespace, UID: h.UID,
			DeletionTimestamp: &now, DeletionGracePeriodSeconds: &grace,
		},
		Spec: corev1.PodSpec{NodeName: p.k.cfg.NodeName, TerminationGracePeriodSeconds: &grace},
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byUID[h.UID] == nil {
		p.startWorkerLocked(pod, true)
	}
}

// listWorkers returns all workers.
func (p *podWorkers) listWorkers() []*podWorker {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := make([]*podWorker, 0, len(p.byUID))
	for _, w := range p.byUID {
		out = append(out, w)
	}
	return out
}

// hasWorker reports whether the pod has a worker.
func (p *podWorkers) hasWorker(uid types.UID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.byUID[uid] != nil
}

// findWorker returns the worker of the pod with that name, or nil. A new pod may have
// the name of one that is still terminating; then the new one is returned.
func (p *podWorkers) findWorker(namespace, name string) *podWorker {
	var found *podWorker
	for _, w := range p.listWorkers() {
		if pod := w.currentPod(); pod.Namespace == namespace && pod.Name == name && (found == nil || pod.DeletionTimestamp == nil) {
			found = w
		}
	}
	return found
}

// syncPodByUID requests a sync of one pod.
func (p *podWorkers) syncPodByUID(uid types.UID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if w := p.byUID[uid]; w != nil {
		w.requestSync()
	}
}

// podHandler passes changes of this node's pods to their workers.
func (p *podWorkers) podHandler() cache.ResourceEventHandler {
	return cache.FilteringResourceEventHandler{
		FilterFunc: func(obj any) bool {
			pod, ok := unwrapTombstone(obj).(*corev1.Pod)
			return ok && p.k.isBoundHere(pod)
		},
		Handler: cache.ResourceEventHandlerFuncs{
			AddFunc:    func(obj any) { p.updatePodWorker(obj, false) },
			UpdateFunc: func(_, obj any) { p.updatePodWorker(obj, false) },
			DeleteFunc: func(obj any) { p.updatePodWorker(unwrapTombstone(obj), true) },
		},
	}
}

// unwrapTombstone returns the object of an informer's event. The deletion of an object
// that a broken watch missed comes with its last known state.
func unwrapTombstone(obj any) any {
	if t, ok := obj.(cache.DeletedFinalStateUnknown); ok {
		return t.Obj
	}
	return obj
}

// updatePodWorker passes a pod to its worker, and starts one for a new pod.
func (p *podWorkers) updatePodWorker(obj any, gone bool) {
	pod, ok := obj.(*corev1.Pod)
	if !ok {
		return
	}
	if mirrorpod.IsMirror(pod) {
		p.k.static.mirrors.updateMirror(pod, gone)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if w := p.byUID[pod.UID]; w != nil {
		if p.k.references != nil && !gone {
			p.k.references.watchReferences(pod) // an ephemeral container may refer to others
		}
		w.updatePod(pod, gone)
	} else if !gone {
		p.startWorkerLocked(pod, false)
	}
}

// objectHandler requests a sync of the pods that refer to a changed config map
// or secret.
func (p *podWorkers) objectHandler(kind string) cache.ResourceEventHandler {
	changed := func(obj any) {
		if m, ok := unwrapTombstone(obj).(metav1.Object); ok {
			p.syncPodsReferringTo(kind, m.GetNamespace(), m.GetName())
		}
	}
	return cache.ResourceEventHandlerFuncs{
		AddFunc: changed,
		UpdateFunc: func(old, obj any) {
			a, ok1 := old.(metav1.Object)
			b, ok2 := obj.(metav1.Object)
			if ok1 && ok2 && a.GetResourceVersion() != b.GetResourceVersion() {
				changed(obj)
			}
		},
	}
}

// syncPodsReferringTo tells all workers that a config map or secret has changed.
func (p *podWorkers) syncPodsReferringTo(kind, namespace, name string) {
	for _, w := range p.listWorkers() {
		w.syncIfRefersTo(kind, namespace, name)
	}
}

// syncPodsWithDriverVolumes requests a sync of the pods that have a volume of a storage
// driver.
func (p *podWorkers) syncPodsWithDriverVolumes() {
	for _, w := range p.listWorkers() {
		w.syncIfUsesDriverVolume()
	}
}

// refreshVolumes has all pods look whether their volumes are up to date.
func (p *podWorkers) refreshVolumes() {
	for _, w := range p.listWorkers() {
		w.requestVolumeRefresh()
	}
}

// syncPodsWithTrustBundles requests a sync of the pods that mount trust bundles.
func (p *podWorkers) syncPodsWithTrustBundles() {
	for _, w := range p.listWorkers() {
		w.syncIfUsesTrustBundle()
	}
}

// publishHostPorts passes the host ports of all pods to the proxy, once they are
// known for each pod that has some. Until then the kernel keeps the rules of the
// last run: an incomplete list would close ports of running pods.
func (p *podWorkers) publishHostPorts() {
	if p.k.cfg.HostPorts == nil {
		return
	}
	p.mu.Lock() // until the end, so that no older list overtakes a newer one
	defer p.mu.Unlock()
	if p.start == nil {
		return // only static pods are known
	}
	var all []lb.Service
	for _, w := range p.byUID {
		ports, known := w.currentHostPorts()
		if !known {
			return
		}
		all = append(all, ports...)
	}
	p.k.cfg.HostPorts.Set(hostport.Merge(all))
}

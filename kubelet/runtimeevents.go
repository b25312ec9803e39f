package kubelet

import (
	"context"
	"maps"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
)

// relistWithoutEvents is the relist period while the runtime sends no events.
const relistWithoutEvents = time.Second

// askForEventsAgain is the wait before a runtime without events is asked again: it may be upgraded.
const askForEventsAgain = 5 * time.Minute

// watchRuntime tells pod workers that something has happened to their
// containers. It does what upstream's pod lifecycle event generator (PLEG)
// does: it passes on the runtime's events, and relists everything from time to
// time, because events may be lost.
func (k *Kubelet) watchRuntime(ctx context.Context, events <-chan types.UID, state <-chan bool) {
	var last map[types.UID]*cri.RuntimePod
	period := relistWithoutEvents
	timer := time.NewTimer(0)
	defer timer.Stop()
	// Drivers that hang hold up the removal of volumes, but not the pods that run.
	removing := make(chan struct{}, 1)
	var removal sync.WaitGroup
	defer removal.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case uid := <-events:
			k.workers.syncPodByUID(uid)
			continue
		case up := <-state:
			period = relistWithoutEvents
			if up {
				period = k.cfg.Relist
			}
		case <-timer.C:
		}
		began := time.Now()
		if held, err := k.listRuntime(ctx); err == nil {
			k.metrics.recordRelist(began)
			k.node.recordRelist()
			k.wakeChangedPods(last, held)
			last = held
			if k.cfg.Kit.ReplicaVerified() { // an outdated replica may not know a pod that exists
				k.endOrphans(ctx, held)
				k.releaseOrphanedPins()
				select {
				case removing <- struct{}{}:
					removal.Go(func() {
						k.removeLeftovers(ctx, held)
						k.releaseLeftoverDevices(ctx, held)
						<-removing
					})
				default: // still at it
				}
			}
		}
		next := period
		if !k.cfg.Kit.ReplicaVerified() {
			next = relistWithoutEvents // orphans are removed once the replica is verified
		}
		timer.Reset(next)
	}
}

// streamRuntimeEvents reads the runtime's event stream and reconnects when it
// breaks. state receives whether a stream is open.
func (k *Kubelet) streamRuntimeEvents(ctx context.Context, events chan<- types.UID, state chan<- bool) {
	tell := func(up bool) {
		select {
		case state <- up:
		case <-ctx.Done():
		}
	}
	for ctx.Err() == nil {
		s, err := k.runtime.GetContainerEvents(ctx, &runtimeapi.GetEventsRequest{})
		up := false
		for err == nil {
			if !up {
				up = true
				tell(true)
			}
			var e *runtimeapi.ContainerEventResponse
			if e, err = s.Recv(); err != nil {
				break
			}
			select {
			case events <- podUIDOf(e):
			case <-ctx.Done():
			}
		}
		if up {
			tell(false)
		}
		t := time.NewTimer(relistWithoutEvents)
		if status.Code(err) == codes.Unimplemented {
			t.Reset(askForEventsAgain)
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			t.Stop()
		}
	}
}

// podUIDOf returns the pod that an event is about.
func podUIDOf(e *runtimeapi.ContainerEventResponse) types.UID {
	if m := e.GetPodSandboxStatus().GetMetadata(); m != nil {
		return types.UID(m.Uid)
	}
	for _, c := range e.ContainersStatuses {
		if uid := c.Labels[cri.LabelPodUID]; uid != "" {
			return types.UID(uid)
		}
	}
	return ""
}

// wakeChangedPods requests a sync of the pods that differ between two relists.
func (k *Kubelet) wakeChangedPods(before, now map[types.UID]*cri.RuntimePod) {
	for uid, h := range now {
		b := before[uid]
		if b == nil || !maps.Equal(b.States, h.States) || !maps.Equal(b.Sandboxes, h.Sandboxes) {
			k.workers.syncPodByUID(uid)
		}
	}
	for uid := range before {
		if now[uid] == nil {
			k.workers.syncPodByUID(uid)
		}
	}
}

// listRuntime lists the runtime's pods.
func (k *Kubelet) listRuntime(ctx context.Context) (map[types.UID]*cri.RuntimePod, error) {
	ctx, cancel := context.WithTimeout(ctx, actionTimeout) // events wait meanwhile
	defer cancel()
	return k.runtime.List(ctx)
}

// endOrphans terminates pods that the API does not have.
func (k *Kubelet) endOrphans(ctx context.Context, held map[types.UID]*cri.RuntimePod) {
	for uid, h := range held {
		if !k.workers.hasWorker(uid) {
			k.log.InfoContext(ctx, "terminating a pod that is not in the API", "pod", h.Namespace+"/"+h.Name, "uid", string(uid))
			k.workers.adoptOrphan(h)
		}
	}
}

// removeLeftovers removes directories and cgroups that belong to no pod.
func (k *Kubelet) removeLeftovers(ctx context.Context, held map[types.UID]*cri.RuntimePod) {
	dirs, err := k.volumes.Pods()
	if err != nil {
		k.log.WarnContext(ctx, "cannot read pod directories", "err", err)
	}
	for _, uid := range dirs {
		if k.workers.hasWorker(uid) || held[uid] != nil {
			continue
		}
		if err := k.removePodDir(ctx, uid); err != nil {
			k.log.WarnContext(ctx, "cannot remove orphaned pod directory", "uid", string(uid), "err", err)
		}
	}
	for uid, path := range k.cgroups.Pods() {
		if k.workers.hasWorker(types.UID(uid)) || held[types.UID(uid)] != nil {
			continue
		}
		if err := k.removeCgroup(ctx, path); err != nil {
			k.log.WarnContext(ctx, "cannot remove orphaned pod cgroup", "path", path, "err", err)
		}
	}
}

package kubelet

import (
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/resource"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/nodestatus"
	"skein.dev/skein/kubelet/pressure"
)

// podCleanupTimeout bounds how long the eviction manager waits for an evicted pod
// to end before it evicts the next (upstream has the same constant).
const podCleanupTimeout = 30 * time.Second

// reclaimResources frees some of the resource that is shortest: unused images
// if it is disk, and if that does not suffice, one pod is evicted. The next
// observation shows whether it was enough.
func (r *evictionManager) reclaimResources(ctx context.Context, short []pressure.Short) {
	if len(short) == 0 {
		r.stopSurvey()
		return
	}
	s := short[0]
	signal := s.Threshold.Signal
	r.recordNodeEvent(nodestatus.Event{
		Type: corev1.EventTypeWarning, Reason: "EvictionThresholdMet", Message: fmt.Sprintf("Attempting to reclaim %s", signal.Resource()),
	})
	if signal.Condition() == corev1.NodeDiskPressure {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if relieve := r.k.cfg.RelieveDisk; relieve != nil {
			relieve(ctx)
		}
		if all, err := r.listImages(ctx); err == nil {
			now := time.Now()
			r.images.Record(all, now)
			r.removeUnusedImages(ctx, all, now, math.MaxInt64)
		}
		if !r.isStillShort(s) {
			return
		}
	}
	grace := r.chooseGrace(s.Threshold)
	if r.isEvicting(podCleanupTimeout + grace) {
		r.makeRoomForEviction(ctx, r.lastEvicted, true)
		return // its resources are not free yet
	}
	workers := map[types.UID]*podWorker{}
	usages, measuredAt, err := r.measurePods(ctx, s, workers)
	if err != nil {
		r.k.log.WarnContext(ctx, "cannot read pod usage, evicting no pod", "err", err)
		return
	}
	u := pressure.PodToEvict(signal.Resource(), usages)
	if u == nil {
		r.k.log.DebugContext(ctx, "a resource is running low, but there is no pod to evict", "resource", string(signal.Resource()), "available", s.Sample.Available)
		return
	}
	if !r.isStillShort(s) || mayBeInnocent(s, u, measuredAt) {
		return
	}
	r.lastEvicted, r.lastEvictedAt = workers[u.Pod.UID], time.Now()
	r.k.metrics.evictions.WithLabelValues(string(signal)).Inc()
	r.lastEvicted.evictPod(lifecycle.Rejection{Reason: lifecycle.ReasonEvicted, Message: pressure.EvictionMessage(s, u), Grace: grace})
	r.makeRoomForEviction(ctx, r.lastEvicted, false)
	r.k.log.InfoContext(ctx, "pod evicted", "pod", u.Pod.Namespace+"/"+u.Pod.Name, "resource", string(signal.Resource()), "used", u.Used)
}

// isStillShort measures a signal again: images have been removed since, or the kernel has
// killed the pod that used up the memory.
func (r *evictionManager) isStillShort(s pressure.Short) bool {
	now := r.readSignals()[s.Threshold.Signal]
	return now.Available < s.Threshold.Target(now)
}

// isEvicting reports whether a pod that was evicted within that time still has containers or files.
func (r *evictionManager) isEvicting(within time.Duration) bool {
	if r.lastEvicted == nil || time.Since(r.lastEvictedAt) >= within {
		return false
	}
	_, err := os.Stat(filepath.Join(r.k.cfg.podsDir(), string(r.lastEvicted.uid)))
	return err == nil || r.lastEvicted.isInRuntime()
}

// chooseGrace returns the most time that a pod gets to end when it is evicted for the threshold.
func (r *evictionManager) chooseGrace(t pressure.Threshold) time.Duration {
	seconds := r.k.cfg.Settings.EvictionMaxPodGracePeriod
	switch {
	case !t.Soft:
		return 0
	case seconds < 0: // as long as it asks for
		seconds = math.MaxInt32
	}
	return time.Duration(seconds) * time.Second
}

// measurePods returns how much of the short resource each running pod uses, and as of when,
// without pods that are already evicted. It fills workers with the workers of
// these pods. It returns none while their files are being measured.
func (r *evictionManager) measurePods(ctx context.Context, short pressure.Short, workers map[types.UID]*podWorker) ([]pressure.Usage, time.Time, error) {
	signal, at := short.Threshold.Signal, time.Now()
	for _, w := range r.k.workers.listWorkers() {
		if w.isInRuntime() && !w.orphan && !w.isEvicted() {
			workers[w.uid] = w
		}
	}
	var used map[types.UID]map[string]int64
	switch signal.Condition() {
	case corev1.NodeMemoryPressure, corev1.NodePIDPressure:
		var err error
		if used, err = r.readRuntimeUsage(ctx, signal); err != nil {
			return nil, at, err
		}
	default:
		s := r.pollSurvey(ctx, short, workers)
		if s == nil {
			return nil, at, nil
		}
		used, at = s.used, s.startedAt
	}
	var out []pressure.Usage
	for uid, w := range workers {
		pod := w.currentPod()
		u := pressure.Usage{Pod: pod, Containers: used[uid], Used: used[uid][""]}
		request := resource.PodRequests(pod, resource.PodResourcesOptions{})[signal.Resource()]
		u.Requested = request.Value()
		out = append(out, u)
	}
	return out, at, nil
}

// readRuntimeUsage returns the memory or the number of processes of each pod by
// container, from the runtime's statistics. The whole pod has the key "".
func (r *evictionManager) readRuntimeUsage(ctx context.Context, signal pressure.Signal) (map[types.UID]map[string]int64, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	l, err := r.k.runtime.ListPodSandboxStats(ctx, &runtimeapi.ListPodSandboxStatsRequest{
		Filter: &runtimeapi.PodSandboxStatsFilter{LabelSelector: map[string]string{cri.LabelNode: r.k.cfg.NodeName}},
	})
	if err != nil {
		return nil, fmt.Errorf("read pods' usage: %w", err)
	}
	out := map[types.UID]map[string]int64{}
	for _, p := range l.Stats {
		by := map[string]int64{}
		if signal == pressure.PIDs {
			by[""] = int64(p.GetLinux().GetProcess().GetProcessCount().GetValue())
		} else {
			by[""] = int64(p.GetLinux().GetMemory().GetWorkingSetBytes().GetValue())
			for _, c := range p.GetLinux().GetContainers() {
				by[c.GetAttributes().GetMetadata().GetName()] = int64(c.GetMemory().GetWorkingSetBytes().GetValue())
			}
		}
		out[types.UID(p.GetAttributes().GetMetadata().GetUid())] = by
	}
	return out, nil
}

// evictPod makes the state machine end the pod with the status reason Evicted.
func (w *podWorker) evictPod(why lifecycle.Rejection) {
	w.recordEvent(corev1.EventTypeWarning, why.Reason, "Evicting", why.Message, "")
	w.mu.Lock()
	defer w.mu.Unlock()
	w.evicted = &why
	w.requestSync()
}

// isEvicted reports whether the pod has been evicted.
func (w *podWorker) isEvicted() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.evicted != nil
}

// isInRuntime reports whether the runtime had a sandbox or container of the pod
// at the last sync.
func (w *podWorker) isInRuntime() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.containers) > 0 || len(w.sandboxes) > 0
}

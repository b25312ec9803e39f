package kubelet

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/pressure"
)

// Pods with disk limits are measured as often as upstream does it, but
// measuring never takes more than a tenth of the time.
const (
	diskLimitsPeriod = 10 * time.Second
	diskLimitsShare  = 10
)

// enforceDiskLimits evicts pods that exceed their own limits of ephemeral
// storage (upstream: local storage eviction), until ctx ends.
func (r *evictionManager) enforceDiskLimits(ctx context.Context) {
	for {
		began := time.Now()
		for _, w := range r.workersWithDiskLimit() {
			if err := r.enforceDiskLimit(ctx, w); err != nil && ctx.Err() == nil {
				r.k.log.DebugContext(ctx, "cannot measure a pod's disk usage", "pod", w.podName(), "err", err)
			}
		}
		t := time.NewTimer(max(diskLimitsPeriod, diskLimitsShare*time.Since(began)))
		select {
		case <-ctx.Done():
			t.Stop()
			return
		case <-t.C:
		}
	}
}

// workersWithDiskLimit returns the workers of running pods that have a limit of
// ephemeral storage.
func (r *evictionManager) workersWithDiskLimit() []*podWorker {
	var out []*podWorker
	for _, w := range r.k.workers.listWorkers() {
		if !w.orphan && w.isInRuntime() && !w.isEvicted() && pressure.HasDiskLimit(w.currentPod()) {
			out = append(out, w)
		}
	}
	return out
}

// enforceDiskLimit measures one pod and evicts it if it exceeds a limit.
func (r *evictionManager) enforceDiskLimit(ctx context.Context, w *podWorker) error {
	pod := w.currentPod()
	if pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed {
		return nil
	}
	use, err := r.measurePodDisk(ctx, pod)
	if err != nil {
		return err
	}
	if why := pressure.ExceedsDiskLimit(pod, use); why != "" {
		r.k.metrics.evictions.WithLabelValues("ephemeralpodfs.limit").Inc()
		w.evictPod(lifecycle.Rejection{Reason: lifecycle.ReasonEvicted, Message: why, OwnFault: true})
		r.k.log.InfoContext(ctx, "pod evicted, it exceeded its own disk limit", "pod", w.podName(), "used", use.Total)
	}
	return nil
}

// measurePodDisk returns the disk usage of a pod's layers, logs and emptyDir
// volumes.
func (r *evictionManager) measurePodDisk(ctx context.Context, pod *corev1.Pod) (pressure.DiskUse, error) {
	use := pressure.DiskUse{Volumes: map[string]int64{}, Containers: map[string]int64{}}
	l, err := r.k.runtime.ListContainerStats(ctx, &runtimeapi.ListContainerStatsRequest{
		Filter: &runtimeapi.ContainerStatsFilter{LabelSelector: map[string]string{cri.LabelPodUID: string(pod.UID)}},
	})
	if err != nil {
		return use, fmt.Errorf("read containers' usage: %w", err)
	}
	apart := r.hasDedicatedImageFs()
	for _, c := range l.Stats {
		layer := int64(c.GetWritableLayer().GetUsedBytes().GetValue())
		use.Total += layer
		if !apart { // the limits are about the kubelet's own file system
			use.Containers[c.GetAttributes().GetMetadata().GetName()] += layer
		}
	}
	logs := r.k.specNode().PodLogDir(pod)
	dirs, err := os.ReadDir(logs)
	if err != nil && !os.IsNotExist(err) {
		return use, fmt.Errorf("list logs: %w", err)
	}
	for _, d := range dirs {
		n, _ := measureDir(ctx, filepath.Join(logs, d.Name()))
		use.Containers[d.Name()] += n
		use.Total += n
	}
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if v.EmptyDir == nil || v.EmptyDir.Medium != corev1.StorageMediumDefault {
			continue
		}
		use.Volumes[v.Name], _ = measureDir(ctx, r.k.volumes.EmptyDir(pod.UID, v.Name))
		use.Total += use.Volumes[v.Name]
	}
	return use, ctx.Err()
}

// hasDedicatedImageFs reports whether the runtime keeps images and writable
// layers on another file system than the kubelet its volumes.
func (r *evictionManager) hasDedicatedImageFs() bool {
	r.mu.Lock()
	dir := r.imageDir
	r.mu.Unlock()
	var images, node syscall.Stat_t
	return dir != "" && syscall.Stat(dir, &images) == nil && syscall.Stat(r.k.cfg.RootDir, &node) == nil && images.Dev != node.Dev
}

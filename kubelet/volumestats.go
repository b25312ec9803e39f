package kubelet

import (
	"context"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"skein.dev/skein/kubelet/server"
	"skein.dev/skein/kubelet/volume"
)

const (
	// volumeStatsPeriod is how long figures about volumes are good for; it is
	// upstream's.
	volumeStatsPeriod = time.Minute
	// volumeStatsWait bounds how long a reader waits for new figures. A file system
	// that does not answer then shows its last ones.
	volumeStatsWait = 5 * time.Second
	// volumeStatsTimeout bounds the measurement itself.
	volumeStatsTimeout = 2 * time.Minute
)

// volumeMeter measures the volumes of pods. It does so only when somebody reads the
// figures, and each pod's at most once in volumeStatsPeriod.
type volumeMeter struct {
	k *Kubelet

	mu   sync.Mutex // guards the field below and what it holds
	pods map[types.UID]*volumeFigures
}

// volumeFigures are the last figures about one pod's volumes.
type volumeFigures struct {
	measured time.Time
	volumes  []stats.VolumeStats
	running  chan struct{} // closed when the measurement that runs has ended; nil: none runs
}

// readVolumeStats returns the figures about the volumes of the node's running pods.
func (m *volumeMeter) readVolumeStats(ctx context.Context) map[types.UID][]stats.VolumeStats {
	ctx, cancel := context.WithTimeout(ctx, volumeStatsWait)
	defer cancel()
	current := map[types.UID]*volumeFigures{}
	var running []chan struct{}
	m.mu.Lock()
	for _, w := range m.k.workers.listWorkers() {
		pod := w.currentPod()
		if w.orphan || !w.isInRuntime() || len(pod.Spec.Volumes) == 0 {
			continue
		}
		f := m.pods[w.uid]
		if f == nil {
			f = &volumeFigures{}
		}
		current[w.uid] = f
		if f.running == nil && time.Since(f.measured) >= volumeStatsPeriod {
			f.running = make(chan struct{})
			go m.measurePodVolumes(context.WithoutCancel(ctx), pod, f)
		}
		if f.running != nil {
			running = append(running, f.running)
		}
	}
	m.pods = current
	m.mu.Unlock()
	for _, done := range running {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make(map[types.UID][]stats.VolumeStats, len(current))
	for uid, f := range current {
		out[uid] = f.volumes
	}
	return out
}

// measurePodVolumes fills f with new figures.
func (m *volumeMeter) measurePodVolumes(ctx context.Context, pod *corev1.Pod, f *volumeFigures) {
	ctx, cancel := context.WithTimeout(ctx, volumeStatsTimeout)
	defer cancel()
	places := m.k.volumes.Places(pod.UID)
	reported, err := m.k.csi.Usage(ctx, pod.UID)
	if err != nil {
		m.k.log.DebugContext(ctx, "cannot read a volume's metrics", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	}
	var all []stats.VolumeStats
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		place, ok := places[v.Name]
		if !ok {
			continue
		}
		use, ok := reported[place.Host]
		if !ok {
			use, ok = measureVolume(ctx, v, place, m.k.volumes.PodDir(pod.UID))
		}
		if ok {
			all = append(all, stats.VolumeStats{FsStats: use, Name: v.Name, PVCRef: claimOf(pod, v)})
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	f.volumes, f.measured = all, time.Now()
	close(f.running)
	f.running = nil
}

// measureVolume measures a volume of which no driver reports. Volumes that belong to
// the pod share a file system with others: their files are counted. Paths of the
// machine (hostPath) and images are not measured, as with upstream.
func measureVolume(ctx context.Context, v *corev1.Volume, place volume.Place, podDir string) (stats.FsStats, bool) {
	isClaim := v.PersistentVolumeClaim != nil || v.Ephemeral != nil
	if place.Host == "" || place.Device || v.HostPath != nil || isClaim && !strings.HasPrefix(place.Host, podDir) {
		return stats.FsStats{}, false
	}
	use := server.ReadFsStats(place.Host)
	if use == nil {
		return stats.FsStats{}, false
	}
	if !isClaim && v.CSI == nil && v.NFS == nil {
		bytes, files := measureDir(ctx, place.Host)
		use.UsedBytes, use.InodesUsed = new(uint64(bytes)), new(uint64(files)) //nolint:gosec // not negative
	}
	return *use, true
}

// claimOf returns the claim behind a volume, nil for volumes without one.
func claimOf(pod *corev1.Pod, v *corev1.Volume) *stats.PVCReference {
	switch {
	case v.PersistentVolumeClaim != nil:
		return &stats.PVCReference{Namespace: pod.Namespace, Name: v.PersistentVolumeClaim.ClaimName}
	case v.Ephemeral != nil:
		return &stats.PVCReference{Namespace: pod.Namespace, Name: pod.Name + "-" + v.Name}
	default:
		return nil
	}
}

// watchVolumeHealth records an event when a storage driver reports that a pod's volume
// has a problem, until ctx ends. Where no driver does that it asks nothing.
func (k *Kubelet) watchVolumeHealth(ctx context.Context) {
	told := map[types.UID]map[string]string{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(volumeStatsPeriod):
		}
		if !k.csi.ReportsHealth() {
			continue
		}
		now := map[types.UID]map[string]string{}
		for _, w := range k.workers.listWorkers() {
			if w.orphan || !w.isInRuntime() {
				continue
			}
			problems, err := k.csi.Problems(ctx, w.uid)
			if err != nil && ctx.Err() == nil {
				k.log.DebugContext(ctx, "cannot read a volume's health", "pod", w.podName(), "err", err)
			}
			now[w.uid] = problems
			for name, problem := range problems {
				if told[w.uid][name] != problem {
					w.recordEvent(corev1.EventTypeWarning, "VolumeConditionAbnormal", "Watching", "Volume "+name+": "+problem, "")
				}
			}
		}
		told = now
	}
}

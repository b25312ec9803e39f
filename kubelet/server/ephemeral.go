package server

import (
	"os"
	"path/filepath"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"skein.dev/skein/kubelet/spec"
)

// addEphemeralStorage adds the size of each container's logs, and what the pod has on the
// node's disk in all: those, the writable layers, and emptyDir volumes that are not in memory.
func (s *Server) addEphemeralStorage(p *stats.PodStats) {
	pod, err := s.cfg.Pods.Find(p.PodRef.Namespace, p.PodRef.Name, types.UID(p.PodRef.UID))
	if err != nil || s.cfg.LogDir == "" {
		return // it has just gone
	}
	var sum uint64
	add := func(f *stats.FsStats) {
		if f != nil && f.UsedBytes != nil {
			sum += *f.UsedBytes
		}
	}
	for i := range p.Containers {
		c := &p.Containers[i]
		c.Logs = &stats.FsStats{Time: metav1.Now(), UsedBytes: new(sumFileSizes(filepath.Join(spec.Node{LogDir: s.cfg.LogDir}.PodLogDir(pod), c.Name)))}
		add(c.Logs)
		add(c.Rootfs)
	}
	for i, used := range p.VolumeStats {
		if slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == used.Name && v.EmptyDir != nil && v.EmptyDir.Medium == "" }) {
			add(&p.VolumeStats[i].FsStats)
		}
	}
	p.EphemeralStorage = &stats.FsStats{Time: metav1.Now(), UsedBytes: &sum}
	if disk := ReadFsStats(s.cfg.RootDir); disk != nil {
		p.EphemeralStorage.CapacityBytes, p.EphemeralStorage.AvailableBytes = disk.CapacityBytes, disk.AvailableBytes
	}
}

// sumFileSizes returns the size of the files in dir. Those that vanish meanwhile are not counted.
func sumFileSizes(dir string) (sum uint64) {
	entries, _ := os.ReadDir(dir) // the container may have no logs yet
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			sum += uint64(info.Size())
		}
	}
	return sum
}

package kubelet

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/kubelet/pressure"
	"skein.dev/skein/kubelet/spec"
)

// A pod can fill the disk between two looks at it. The runtime cannot even note then that the
// pod has ended, so its files could never be removed: the kubelet keeps a spare file for that.
const (
	spareFile  = "spare"
	spareBytes = 32 << 20
)

// keepSpareSpace makes the spare file once the disk has room for it.
func (r *evictionManager) keepSpareSpace(ctx context.Context, disk pressure.Sample) {
	if r.hasSpare || disk.Available < 4*spareBytes {
		return
	}
	r.hasSpare = true // where it fails it would fail again
	f, err := os.OpenFile(filepath.Join(r.k.cfg.RootDir, spareFile), os.O_WRONLY|os.O_CREATE, 0o600)
	if err == nil {
		err = unix.Fallocate(int(f.Fd()), 0, 0, spareBytes)
		_ = f.Close() // nothing was written
	}
	if err != nil {
		r.k.log.DebugContext(ctx, "cannot reserve disk space for evictions", "err", err)
	}
}

// makeRoomForEviction helps an evicted pod off a disk that is full. It kills its processes, and
// when called again gives up the spare file, which they would have taken at once.
func (r *evictionManager) makeRoomForEviction(ctx context.Context, w *podWorker, killed bool) {
	if disk, ok := r.readSignals()[pressure.NodeDisk]; !ok || disk.Available >= spareBytes {
		return
	}
	err := r.k.cgroups.Kill(spec.CgroupParent(r.k.cfg.CgroupRoot, w.currentPod()))
	if err == nil && killed {
		r.hasSpare = false
		err = os.RemoveAll(filepath.Join(r.k.cfg.RootDir, spareFile))
	}
	if err != nil {
		r.k.log.WarnContext(ctx, "cannot free space on the full disk", "pod", w.podName(), "err", err)
	}
}

// layerStatsAge is how old the runtime's figures of writable layers may be.
const layerStatsAge = 70 * time.Second

// mayBeInnocent reports whether the eviction of a pod should wait for newer figures: the disk
// has only just run short, and not by that pod, whose files would not even make up for it.
func mayBeInnocent(s pressure.Short, u *pressure.Usage, now time.Time) bool {
	return s.Threshold.Signal.Condition() == corev1.NodeDiskPressure && now.Sub(s.Since) < layerStatsAge &&
		u.Used < s.Threshold.MinAvailable(s.Sample)-s.Sample.Available
}

// findWritableLayer returns the directory that a running container of containerd writes its
// root file system to, or "". mountinfo is the kubelet's own.
func findWritableLayer(mountinfo, id string) string {
	for line := range strings.Lines(mountinfo) {
		if _, dir, ok := strings.Cut(line, ",upperdir="); ok && strings.Contains(line, "/"+id+"/rootfs ") {
			dir, _, _ = strings.Cut(dir, ",")
			return dir
		}
	}
	return ""
}

package kubelet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/csi"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/volume"
)

// ensureVolumes makes the pod's volumes or updates them, and records events
// about those that could not be updated. It returns where they are on the node,
// and when they are due again.
func (w *podWorker) ensureVolumes(ctx context.Context, pod *corev1.Pod) (map[string]volume.Place, time.Time, error) {
	st, err := w.k.volumes.Ensure(ctx, pod)
	if errors.Is(err, csi.ErrAttachLimit) && !w.isEvicted() {
		w.evictPod(lifecycle.Rejection{Reason: "VolumeAttachmentLimitExceeded", Message: err.Error()})
	}
	for _, note := range st.Notes {
		w.recordEvent(corev1.EventTypeWarning, "AlreadyMountedVolume", "Mounting", note, "")
	}
	stale := ""
	if st.Stale != nil {
		stale = st.Stale.Error()
	}
	w.mu.Lock()
	told := w.staleVolumes == stale
	w.staleVolumes = stale
	w.mu.Unlock()
	if !told && stale != "" && ctx.Err() == nil {
		w.recordEvent(corev1.EventTypeWarning, "FailedMount", "Mounting", fmt.Sprintf("%s (the pod keeps the current content)", stale), "")
	}
	return st.Places, st.Next, err
}

// makeMountPoints makes the mount points of volumes that are mounted inside a
// config map, secret or other volume of files. Such a volume is read-only for
// the container, so the runtime cannot make them. mounts has an element for
// each of the container's volume mounts.
func makeMountPoints(c *corev1.Container, places map[string]volume.Place, mounts []*runtimeapi.Mount) error {
	for i := range c.VolumeMounts {
		if outer := &c.VolumeMounts[i]; !places[outer.Name].Files || outer.SubPath != "" || outer.SubPathExpr != "" {
			continue
		}
		for _, below := range volume.MountsBelow(c, c.VolumeMounts[i].MountPath) {
			at := slices.IndexFunc(mounts, func(m *runtimeapi.Mount) bool {
				return m.ContainerPath == filepath.Join("/", c.VolumeMounts[i].MountPath, below)
			})
			info, err := os.Stat(mounts[at].HostPath)
			dir := err != nil || info.IsDir() // the runtime makes missing paths and images directories
			if err := volume.MakeMountPoint(mounts[i].HostPath, below, dir); err != nil {
				return fmt.Errorf("mount below volume %q: %w", c.VolumeMounts[i].Name, err)
			}
		}
	}
	return nil
}

// listBlockDevices returns the container's raw block volumes.
func listBlockDevices(c *corev1.Container, places map[string]volume.Place) ([]*runtimeapi.Device, error) {
	var out []*runtimeapi.Device
	for _, d := range c.VolumeDevices {
		place, ok := places[d.Name]
		if !ok || !place.Device {
			return nil, fmt.Errorf("cannot find volume %q to pass into container %q", d.Name, c.Name)
		}
		allowed := "mrw"
		if place.ReadOnly {
			allowed = "r"
		}
		out = append(out, &runtimeapi.Device{HostPath: place.Host, ContainerPath: d.DevicePath, Permissions: allowed})
	}
	return out, nil
}

// maxEnvFile is the maximum size of a file with environment variables.
const maxEnvFile = 1 << 20

// volumeFileReader returns a function that reads files in the pod's volumes.
func volumeFileReader(places map[string]volume.Place) func(name, path string) ([]byte, error) {
	return func(name, path string) ([]byte, error) {
		place, ok := places[name]
		if !ok || place.Host == "" {
			return nil, fmt.Errorf("cannot find the volume %q referenced by FileKeyRef", name)
		}
		return volume.ReadFile(place.Host, path, maxEnvFile)
	}
}

// nodeLabels returns the labels of the Node in the API, nil until the kubelet
// has seen it.
func (n *nodeSyncer) nodeLabels() map[string]string {
	node, err := n.lister.Get(n.cfg.NodeName)
	if err != nil {
		return nil
	}
	return node.Labels
}

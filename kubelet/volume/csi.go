package volume

import (
	"context"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/kubelet/csi"
)

// Drivers mounts the volumes of CSI drivers; [csi.Plugins] implements it.
type Drivers interface {
	Mount(ctx context.Context, req csi.Request) (csi.Mounted, error)
	// IsPublished reports whether a volume is still where Mount has put it.
	IsPublished(path string, block bool) bool
	// Expand grows a mounted volume and returns its new size.
	Expand(ctx context.Context, req csi.Request, size resource.Quantity) (resource.Quantity, error)
	// Unmount unmounts all volumes of a pod.
	Unmount(ctx context.Context, uid types.UID) error
}

// mountCSI makes a driver mount the volume, and gives its files to the pod's
// fsGroup if that is the kubelet's task.
func (s *Set) mountCSI(ctx context.Context, req csi.Request) (ensuredVolume, error) {
	m, err := s.cfg.CSI.Mount(ctx, req)
	if err != nil {
		return ensuredVolume{}, err //nolint:wrapcheck // says what was asked of the driver
	}
	v := ensuredVolume{place: Place{Host: m.Path, Device: m.Block, Driver: m.Driver, ReadOnly: req.ReadOnly}, renewAt: m.Next}
	// A kubelet that died in the middle has left the root to its old group.
	if group := fsGroup(req.Pod); m.SetGroup && (!m.Remounted || !hasGroup(m.Path, int(*group))) {
		v.note = s.applyFSGroup(ctx, req.Pod, req.VolumeName(), m.Path, int(*group), m.Shared)
	}
	return v, nil
}

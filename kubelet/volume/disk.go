package volume

import (
	"cmp"
	"context"
	"fmt"
	"os"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/mount-utils"
	"k8s.io/utils/exec"

	"skein.dev/skein/internal/host/blkid"
)

// diskMount says how the file system of a block device is mounted for a pod.
type diskMount struct {
	volume  string // its name in events
	dir     string
	fsType  string // ext4 if empty
	options []string
	// readOnly is set if nothing is to be written to the device, be it a journal.
	readOnly bool
	shared   bool // other pods of the node have the volume, too
}

// mountDisk mounts the device's file system, and makes it where there is none. find returns
// the device; it is called only if that is not mounted yet.
func (s *Set) mountDisk(ctx context.Context, pod *corev1.Pod, m diskMount, find func() (string, error)) (ensuredVolume, error) {
	v := ensuredVolume{place: Place{Host: m.dir, ReadOnly: m.readOnly}}
	if err := os.MkdirAll(m.dir, 0o750); err != nil {
		return v, fmt.Errorf("create directory: %w", err)
	}
	mounted, err := isMount(m.dir)
	if err != nil {
		return v, err
	}
	if !mounted {
		if err := m.mountFound(ctx, find); err != nil {
			return v, err
		}
	}
	// A kubelet that died in the middle has left the root to its old group.
	if group := fsGroup(pod); group != nil && !m.readOnly && (!mounted || !hasGroup(m.dir, int(*group))) {
		v.note = s.applyFSGroup(ctx, pod, m.volume, m.dir, int(*group), m.shared)
	}
	return v, nil
}

func (m diskMount) mountFound(ctx context.Context, find func() (string, error)) error {
	if m.fsType != "" && !isPlainName(m.fsType) { // a pod may choose it, and it is a part of the name of a program that root runs
		return fmt.Errorf("fsType must be the name of a file system, such as ext4 or xfs: %q", m.fsType)
	}
	if err := blkid.Check(ctx); err != nil {
		return err
	}
	device, err := find()
	if err != nil {
		return err
	}
	options := m.options
	if m.readOnly {
		options = append([]string{"ro"}, options...)
	}
	disks := mount.SafeFormatAndMount{Interface: mount.NewWithoutSystemd(""), Exec: exec.New()}
	return disks.FormatAndMount(device, m.dir, cmp.Or(m.fsType, "ext4"), options) //nolint:wrapcheck // names the device, in the words that people search for
}

package volume

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/storage/ephemeral"
	storage "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"skein.dev/skein/kubelet/csi"
	"skein.dev/skein/kubelet/spec"
)

// mountClaim provides the persistent volume of a claim. The claim is named in
// the spec, or was made for this pod by a generic ephemeral volume.
func (s *Set) mountClaim(ctx context.Context, pod *corev1.Pod, v *corev1.Volume) (ensuredVolume, error) {
	name, readOnly := ephemeral.VolumeClaimName(pod, v), false
	if c := v.PersistentVolumeClaim; c != nil {
		name, readOnly = c.ClaimName, c.ReadOnly
	}
	c, pv, err := s.cfg.Objects.Claimed(ctx, pod.Namespace, name)
	if err != nil {
		return ensuredVolume{}, fmt.Errorf("error processing PVC %s/%s: %w", pod.Namespace, name, err)
	}
	if v.Ephemeral != nil && !metav1.IsControlledBy(c, pod) {
		return ensuredVolume{}, fmt.Errorf("PVC %s/%s was not created for pod %s/%s (pod is not owner)", pod.Namespace, name, pod.Namespace, pod.Name)
	}
	block := pv.Spec.VolumeMode != nil && *pv.Spec.VolumeMode == corev1.PersistentVolumeBlock
	if err := checkVolumeMode(pod, v.Name, block); err != nil {
		return ensuredVolume{}, err
	}
	if labels := s.cfg.NodeLabels(); labels != nil {
		if err := storage.CheckNodeAffinity(pv, labels); err != nil {
			return ensuredVolume{}, fmt.Errorf("volume node affinity: %w", err)
		}
	}
	var m ensuredVolume
	switch {
	case pv.Spec.CSI != nil && s.cfg.CSI != nil:
		req := csi.Request{Pod: pod, Volume: pv, ReadOnly: readOnly}
		if m, err = s.mountCSI(ctx, req); err == nil {
			m.stale = s.expandCSI(ctx, c, req)
		}
	case block:
		m.place, err = s.ensureBlockDevice(ctx, pod, pv)
	case pv.Spec.HostPath != nil && len(pv.Spec.MountOptions) > 0:
		err = errors.New("mount options are not supported for this volume type")
	case pv.Spec.HostPath != nil:
		if _, _, err = s.registerVolumeUse(pod, pv, "host-path"); err == nil {
			m.place, err = ensureHostPath(pv.Spec.HostPath)
		}
	case pv.Spec.Local != nil:
		m, err = s.mountLocal(ctx, pod, pv, readOnly)
	case pv.Spec.NFS != nil:
		var dir string
		if dir, _, err = s.registerVolumeUse(pod, pv, "nfs"); err == nil {
			m.place, err = mountNFS(ctx, pv.Spec.NFS, dir, pv.Spec.MountOptions, readOnly)
		}
	case pv.Spec.ISCSI != nil:
		d := diskMount{volume: pv.Name, options: pv.Spec.MountOptions, readOnly: readOnly || pv.Spec.ISCSI.ReadOnly}
		if d.dir, d.shared, err = s.registerVolumeUse(pod, pv, "iscsi"); err == nil {
			m, err = s.mountISCSI(ctx, pod, pv.Spec.ISCSI, d)
		}
	default:
		err = errNoDriver(pv.Spec.PersistentVolumeSource)
	}
	if err == nil && m.place.Device {
		err = s.holdDevice(pod.UID, v.Name, m.place.Host)
	}
	m.place.ReadOnly = m.place.ReadOnly || readOnly
	return m, err
}

// errNoDriver returns the error for a type of volume that the node cannot
// mount. source is one of the API's volume source structs.
func errNoDriver(source any) error {
	kinds := map[string]json.RawMessage{}
	if b, err := json.Marshal(source); err == nil {
		_ = json.Unmarshal(b, &kinds) // it was marshalled from an object
	}
	for kind := range kinds {
		return fmt.Errorf("this node has no driver for volumes of type %s", kind)
	}
	return errors.New("the volume has no source")
}

// checkVolumeMode returns an error if a container mounts a raw block volume, or
// uses a file system as a device.
func checkVolumeMode(pod *corev1.Pod, name string, block bool) error {
	for c := range spec.Containers(pod) {
		if block && slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == name }) {
			return fmt.Errorf("volume %s has volumeMode Block, but is specified in volumeMounts", name)
		}
		if !block && slices.ContainsFunc(c.VolumeDevices, func(d corev1.VolumeDevice) bool { return d.Name == name }) {
			return fmt.Errorf("volume %s has volumeMode Filesystem, but is specified in volumeDevices", name)
		}
	}
	return nil
}

// registerVolumeUse records that the pod uses a persistent volume, by a
// directory that exists until the pod's volumes are released. It returns that
// directory, and whether other pods on the node use the volume too.
func (s *Set) registerVolumeUse(pod *corev1.Pod, pv *corev1.PersistentVolume, kind string) (dir string, shared bool, err error) {
	s.claimMu.Lock()
	defer s.claimMu.Unlock()
	uids, err := s.Pods()
	if err != nil {
		return "", false, err
	}
	dir = s.volumeDir(pod, kind, pv.Name)
	for _, uid := range uids {
		other := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: uid}}
		if _, err := os.Lstat(s.volumeDir(other, kind, pv.Name)); err == nil && uid != pod.UID {
			shared = true
		}
	}
	if shared && slices.Equal(pv.Spec.AccessModes, []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOncePod}) {
		return "", true, errors.New("volume uses the ReadWriteOncePod access mode and is already in use by another pod")
	}
	return dir, shared, wrapError("create directory", os.MkdirAll(dir, 0o750))
}

// ensureBlockDevice provides a persistent volume as a raw block device.
func (s *Set) ensureBlockDevice(ctx context.Context, pod *corev1.Pod, pv *corev1.PersistentVolume) (Place, error) {
	_, _, err := s.registerVolumeUse(pod, pv, "block")
	if err != nil {
		return Place{}, err
	}
	var path string
	switch {
	case pv.Spec.Local != nil:
		path = pv.Spec.Local.Path
	case pv.Spec.HostPath != nil:
		path = pv.Spec.HostPath.Path
	case pv.Spec.ISCSI != nil:
		if path, err = s.attachISCSI(ctx, pod, pv.Name, pv.Spec.ISCSI); err != nil {
			return Place{}, err
		}
	default:
		return Place{}, errNoDriver(pv.Spec.PersistentVolumeSource)
	}
	kind, err := hostType(path)
	if err == nil && kind != corev1.HostPathBlockDev {
		err = fmt.Errorf("%s is not a block device, it's a %s", path, kind)
	}
	if err != nil {
		return Place{}, err
	}
	return Place{Host: path, Device: true}, nil
}

// mountLocal mounts a local volume for the pod. It applies the pod's fsGroup
// unless other pods use the volume.
func (s *Set) mountLocal(ctx context.Context, pod *corev1.Pod, pv *corev1.PersistentVolume, readOnly bool) (ensuredVolume, error) {
	dir, shared, err := s.registerVolumeUse(pod, pv, "local-volume")
	if err != nil {
		return ensuredVolume{}, err
	}
	m := ensuredVolume{place: Place{Host: dir}}
	mounted, err := isMount(dir)
	if err != nil {
		return m, err
	}
	path := pv.Spec.Local.Path
	kind, err := hostType(path)
	switch {
	case mounted && (err != nil || kind == corev1.HostPathDirectory):
		return m, nil //nolint:nilerr // the pod has it, whatever became of the path
	case err != nil:
		return m, err
	case kind == corev1.HostPathBlockDev:
		d := diskMount{volume: pv.Name, dir: dir, fsType: ptr.Deref(pv.Spec.Local.FSType, ""), options: pv.Spec.MountOptions, shared: shared}
		return s.mountDisk(ctx, pod, d, func() (string, error) { return path, nil })
	case kind != corev1.HostPathDirectory:
		return m, fmt.Errorf("%s is neither a directory nor a block device, it's a %s", path, kind)
	}
	flags, err := mountFlags(pv.Spec.MountOptions)
	if err != nil {
		return ensuredVolume{}, err
	}
	if group := fsGroup(pod); group != nil && !readOnly {
		m.note = s.applyFSGroup(ctx, pod, pv.Name, path, int(*group), shared)
	}
	return m, bindDir(path, dir, flags)
}

// applyFSGroup gives a volume to the pod's fsGroup, as its fsGroupChangePolicy
// says. note is for an event if the volume belongs to another group and cannot
// be changed.
func (s *Set) applyFSGroup(ctx context.Context, pod *corev1.Pod, name, path string, group int, shared bool) (note string) {
	if shared {
		var st unix.Stat_t
		if err := unix.Stat(path, &st); err == nil && int(st.Gid) != group {
			return fmt.Sprintf("The requested fsGroup is %d, but the volume %s has GID %d. The volume may not be shareable.", group, name, st.Gid)
		}
		return ""
	}
	policy := pod.Spec.SecurityContext.FSGroupChangePolicy
	if policy != nil && *policy == corev1.FSGroupChangeOnRootMismatch && hasGroup(path, group) {
		return ""
	}
	if err := setTreeGroup(path, group); err != nil { // not every file system supports groups
		s.cfg.Log.WarnContext(ctx, "cannot apply fsGroup to volume", "pod", pod.Namespace+"/"+pod.Name, "volume", name, "err", err)
	}
	return ""
}

// mountFlags converts the mount options of a persistent volume to the kernel's
// flags.
func mountFlags(options []string) (uintptr, error) {
	known := map[string]uintptr{
		"ro": unix.MS_RDONLY, "noexec": unix.MS_NOEXEC, "nosuid": unix.MS_NOSUID, "nodev": unix.MS_NODEV,
		"noatime": unix.MS_NOATIME, "nodiratime": unix.MS_NODIRATIME, "relatime": unix.MS_RELATIME, "strictatime": unix.MS_STRICTATIME,
		"rw": 0, "bind": 0, "defaults": 0,
	}
	flags := uintptr(0)
	for _, o := range options {
		f, ok := known[o]
		if !ok {
			return 0, fmt.Errorf("mount option %q is not supported for this volume type", o)
		}
		flags |= f
	}
	return flags, nil
}

// bindDir mounts the directory at path at dir, without the mounts inside it.
func bindDir(path, dir string, flags uintptr) error {
	if err := unix.Mount(path, dir, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("bind %s: %w", path, err)
	}
	if flags == 0 {
		return nil
	}
	if err := unix.Mount("", dir, "", unix.MS_BIND|unix.MS_REMOUNT|flags, ""); err != nil {
		return errors.Join(fmt.Errorf("set mount options of %s: %w", path, err), unmountTree(dir))
	}
	return nil
}

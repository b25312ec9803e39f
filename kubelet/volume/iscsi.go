package volume

import (
	"cmp"
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"skein.dev/skein/kubelet/iscsi"
)

// persistISCSI returns an inline volume as the source of a persistent one, whose secret is
// in the pod's namespace.
func persistISCSI(pod *corev1.Pod, v *corev1.ISCSIVolumeSource) *corev1.ISCSIPersistentVolumeSource {
	p := &corev1.ISCSIPersistentVolumeSource{
		TargetPortal: v.TargetPortal, IQN: v.IQN, Lun: v.Lun, ISCSIInterface: v.ISCSIInterface, FSType: v.FSType, Portals: v.Portals,
		DiscoveryCHAPAuth: v.DiscoveryCHAPAuth, SessionCHAPAuth: v.SessionCHAPAuth, InitiatorName: v.InitiatorName,
	}
	if v.SecretRef != nil {
		p.SecretRef = &corev1.SecretReference{Name: v.SecretRef.Name, Namespace: pod.Namespace}
	}
	return p
}

// mountISCSI mounts the file system of a disk on an iSCSI target.
func (s *Set) mountISCSI(ctx context.Context, pod *corev1.Pod, v *corev1.ISCSIPersistentVolumeSource, m diskMount) (ensuredVolume, error) {
	m.fsType = v.FSType
	return s.mountDisk(ctx, pod, m, func() (string, error) { return s.attachISCSI(ctx, pod, m.volume, v) })
}

// attachISCSI connects the node to the disk and returns its device.
func (s *Set) attachISCSI(ctx context.Context, pod *corev1.Pod, volume string, v *corev1.ISCSIPersistentVolumeSource) (string, error) {
	d := iscsi.Disk{
		Portals: append([]string{v.TargetPortal}, v.Portals...), IQN: v.IQN, LUN: v.Lun,
		Interface: v.ISCSIInterface, InitiatorName: ptr.Deref(v.InitiatorName, ""),
		DiscoveryCHAP: v.DiscoveryCHAPAuth, SessionCHAP: v.SessionCHAPAuth,
	}
	if ref := v.SecretRef; ref != nil && (d.DiscoveryCHAP || d.SessionCHAP) {
		secret, err := s.cfg.Objects.Secret(ctx, cmp.Or(ref.Namespace, pod.Namespace), ref.Name)
		if err != nil {
			return "", fmt.Errorf("read secret of iSCSI volume: %w", err)
		}
		d.Secret = secret.Data
	}
	return s.iscsi.Attach(ctx, pod.UID, volume, d) //nolint:wrapcheck // names the target
}

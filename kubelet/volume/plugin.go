package volume

import corev1 "k8s.io/api/core/v1"

// PluginName returns the name of upstream's plugin for a volume. Claims and ephemeral
// volumes are taken for those of a storage driver.
func PluginName(v *corev1.VolumeSource) string {
	switch {
	case v.EmptyDir != nil:
		return "kubernetes.io/empty-dir"
	case v.ConfigMap != nil:
		return "kubernetes.io/configmap"
	case v.Secret != nil:
		return "kubernetes.io/secret"
	case v.Projected != nil:
		return "kubernetes.io/projected"
	case v.DownwardAPI != nil:
		return "kubernetes.io/downward-api"
	case v.HostPath != nil:
		return "kubernetes.io/host-path"
	case v.Image != nil:
		return "kubernetes.io/image"
	case v.NFS != nil:
		return "kubernetes.io/nfs"
	case v.ISCSI != nil:
		return "kubernetes.io/iscsi"
	}
	return "kubernetes.io/csi"
}

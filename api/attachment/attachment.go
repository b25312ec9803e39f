// Package attachment names volumes for all that follow them on their way into a pod: the
// claims of the pod, and what the attach/detach controller and the kubelet say to each
// other about a volume on a node.
//
// Its invariant: the names are upstream's, by which attachers of storage drivers and
// other tools find the same objects.
package attachment

import (
	"crypto/sha256"
	"encoding/hex"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/storage/ephemeral"
)

// Name returns the name of the VolumeAttachment of a volume and a node.
func Name(handle, driver, node string) string {
	sum := sha256.Sum256([]byte(handle + driver + node))
	return "csi-" + hex.EncodeToString(sum[:])
}

// VolumeName returns the volume's name in a node's volumesInUse and volumesAttached.
func VolumeName(driver, handle string) corev1.UniqueVolumeName {
	return corev1.UniqueVolumeName("kubernetes.io/csi/" + driver + "^" + handle)
}

// ReleasedAnnotation of a lost node lists the claims, as namespace/name and separated by commas,
// whose pods its guard has ended: their volumes are detached, though the node last said that it
// has them mounted.
const ReleasedAnnotation = "mesh.skein.dev/released-claims"

// ClaimNames returns the names of the claims that the pod uses, in the order of its
// volumes, those that are made for its ephemeral volumes included.
func ClaimNames(p *corev1.Pod) []string {
	var out []string
	for i := range p.Spec.Volumes {
		switch v := &p.Spec.Volumes[i]; {
		case v.PersistentVolumeClaim != nil:
			out = append(out, v.PersistentVolumeClaim.ClaimName)
		case v.Ephemeral != nil:
			out = append(out, ephemeral.VolumeClaimName(p, v))
		}
	}
	return out
}

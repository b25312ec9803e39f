package attachdetach

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/attachment"
)

// Node holds the state of one node and its volumes.
type Node struct {
	// Object is nil if the node does not exist any more.
	Object *corev1.Node
	// Wanted holds the volumes of the pods that are bound to the node, if their
	// driver attaches volumes.
	Wanted []*corev1.PersistentVolume
	// Attachments holds the existing attachments to the node.
	Attachments []*storagev1.VolumeAttachment
	// Released names the volumes whose pods have certainly ended on the node, though it is lost.
	Released []string
	// Lost is set if the node has not been Ready for so long that its report of
	// volumes in use is no longer believed.
	Lost bool
}

// Plan is the result of [Decide].
type Plan struct {
	Attach []*storagev1.VolumeAttachment
	Detach []*storagev1.VolumeAttachment
	// Attached is the new value of the node's status.volumesAttached; nil: it is
	// up to date.
	Attached []corev1.AttachedVolume
}

// Decide plans which volumes are attached to the node. A volume that the node
// still has mounted stays attached, unless the node is gone or lost, or a user has
// marked it as out of service.
func Decide(name string, n Node) Plan {
	var p Plan
	wanted := map[string]bool{}
	for _, pv := range n.Wanted {
		a := newAttachment(pv, name)
		if wanted[a.Name] {
			continue
		}
		wanted[a.Name] = true
		if n.Object != nil && !slices.ContainsFunc(n.Attachments, func(have *storagev1.VolumeAttachment) bool { return have.Name == a.Name }) {
			p.Attach = append(p.Attach, a)
		}
	}
	attached := []corev1.AttachedVolume{}
	for _, a := range n.Attachments {
		if a.DeletionTimestamp == nil && !wanted[a.Name] && (n.Lost || n.isReleased(a) || !isVolumeInUse(n.Object, a)) {
			p.Detach = append(p.Detach, a)
		} else if a.Status.Attached {
			attached = append(attached, corev1.AttachedVolume{Name: corev1.UniqueVolumeName(a.Annotations[uniqueName]), DevicePath: ""})
		}
	}
	slices.SortFunc(attached, func(a, b corev1.AttachedVolume) int {
		if a.Name < b.Name {
			return -1
		}
		return 1
	})
	if n.Object != nil && !slices.Equal(attached, n.Object.Status.VolumesAttached) && len(attached)+len(n.Object.Status.VolumesAttached) > 0 {
		p.Attached = attached
	}
	return p
}

// isReleased reports whether the pods that had the attachment's volume have certainly ended.
func (n Node) isReleased(a *storagev1.VolumeAttachment) bool {
	return a.Spec.Source.PersistentVolumeName != nil && slices.Contains(n.Released, *a.Spec.Source.PersistentVolumeName)
}

// isExclusive reports whether the volume may be attached to one node only.
func isExclusive(pv *corev1.PersistentVolume) bool {
	return !slices.Contains(pv.Spec.AccessModes, corev1.ReadWriteMany) && !slices.Contains(pv.Spec.AccessModes, corev1.ReadOnlyMany)
}

// FindOther returns the node that has the attachment's volume if that is another
// one than the attachment's, "" if none has.
func FindOther(a *storagev1.VolumeAttachment, all []storagev1.VolumeAttachment) string {
	for i := range all {
		other := &all[i].Spec
		if other.NodeName != a.Spec.NodeName && other.Attacher == a.Spec.Attacher && other.Source.PersistentVolumeName != nil &&
			*other.Source.PersistentVolumeName == *a.Spec.Source.PersistentVolumeName {
			return other.NodeName
		}
	}
	return ""
}

// isVolumeInUse reports whether the volume is mounted on the node, as far as a node
// that is in service reports it.
func isVolumeInUse(node *corev1.Node, a *storagev1.VolumeAttachment) bool {
	if node == nil || slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeOutOfService }) {
		return false
	}
	return slices.Contains(node.Status.VolumesInUse, corev1.UniqueVolumeName(a.Annotations[uniqueName]))
}

// uniqueName is the annotation for the volume's name in the status of nodes.
const uniqueName = "skein.dev/volume"

// newAttachment returns the VolumeAttachment of a volume to a node.
func newAttachment(pv *corev1.PersistentVolume, node string) *storagev1.VolumeAttachment {
	s := pv.Spec.CSI
	return &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{
			Name:        attachment.Name(s.VolumeHandle, s.Driver, node),
			Annotations: map[string]string{uniqueName: string(attachment.VolumeName(s.Driver, s.VolumeHandle))},
		},
		Spec: storagev1.VolumeAttachmentSpec{Attacher: s.Driver, NodeName: node, Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &pv.Name}},
	}
}

package attachdetach

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/api/attachment"
	"skein.dev/skein/controllers/run"
)

// attachTimeout is for how long an attacher may say nothing before the pods are told; it is
// upstream's.
const attachTimeout = 2 * time.Minute

// reportFailures tells the pods of a node why their volumes are not attached. It returns when
// the time of an attacher will be up, 0 if none is waited for.
func (c *Controller) reportFailures(n Node) (after time.Duration) {
	for _, a := range n.Attachments {
		if a.Status.Attached || a.DeletionTimestamp != nil || a.Spec.Source.PersistentVolumeName == nil {
			continue
		}
		pv, err := c.volumes.Get(*a.Spec.Source.PersistentVolumeName)
		if err != nil {
			continue
		}
		const failed = "AttachVolume.Attach failed for volume %q : %s"
		switch left := attachTimeout - time.Since(a.CreationTimestamp.Time); {
		case a.Status.AttachError != nil:
			c.warnPods(a.Spec.NodeName, pv, failed, a.Status.AttachError.Message)
		case left <= 0:
			c.warnPods(a.Spec.NodeName, pv, failed, "timed out waiting for external-attacher of "+a.Spec.Attacher+" CSI driver to attach the volume")
		case after == 0 || left < after:
			after = left
		}
	}
	return after
}

// warnPods records an event for the pods of a node that wait for a volume. format takes the
// volume's name and detail.
func (c *Controller) warnPods(node string, pv *corev1.PersistentVolume, format, detail string) {
	claim := pv.Spec.ClaimRef
	for _, obj := range run.ByIndex(c.pods, nodeIndex, node) {
		if p, ok := obj.(*corev1.Pod); ok && claim != nil && p.Namespace == claim.Namespace && slices.Contains(attachment.ClaimNames(p), claim.Name) {
			c.kit.Recorder.Eventf(p, nil, corev1.EventTypeWarning, "FailedAttachVolume", "Attaching", format, pv.Name, detail)
		}
	}
}

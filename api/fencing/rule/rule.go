// Package rule says which pods must not run twice, and what becomes of them when their
// machine is lost: the guard ends them there and a controller replaces them elsewhere, or
// neither does anything.
//
// Its invariant: the two agree. The kubelet decides, by [Decide], and writes it into the
// pod's status before the pod first runs; the controller goes by that alone ([OnRecord]).
// Were it to decide by itself, it could see another annotation, or volume, or number of
// voters than the guard did before it was cut off.
package rule

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/storage/volume"
)

// Fate is what becomes of a pod whose machine is lost.
type Fate string

// The fates of a pod.
const (
	// Stop ends the pod on its machine, and replaces it once that has certainly happened.
	Stop Fate = "stop"
	// Run lets it run on. Nothing replaces it until the machine is back or a human says that
	// it is off.
	Run Fate = "run"
	// Evict leaves the pod to the rules for all others: it is replaced without delay, and may
	// still run on its machine.
	Evict Fate = ""
)

// Annotation of a pod, in the template of its workload, chooses its fate: [Stop] or [Run].
const Annotation = "mesh.skein.dev/when-lost"

// Condition is the type of the pod condition that keeps the decision: True for [Stop],
// False for [Run].
const Condition corev1.PodConditionType = "mesh.skein.dev/StopsWhenLost"

// Facts are what a decision depends on beside the pod.
type Facts struct {
	// Volumes are those of all claims of the pod.
	Volumes []*corev1.PersistentVolume
	// Unattached names the CSI drivers of those that attach nothing (attachRequired: false).
	Unattached map[string]bool
	// Others are the nodes but the pod's own.
	Others []*corev1.Node
	// Voters is how many peers vote in the store. With a single one, every restart of that
	// peer would end the pods of all others.
	Voters int
	// Off says that the mesh fences no pods.
	Off bool
}

// Decide returns the fate of a pod.
func Decide(pod *corev1.Pod, f Facts) Fate {
	owner := metav1.GetControllerOfNoCopy(pod)
	_, mirror := pod.Annotations[corev1.MirrorPodAnnotationKey]
	chosen := Fate(pod.Annotations[Annotation])
	if chosen == Run && !mirror {
		return Run
	}
	if owner == nil || owner.Kind == "DaemonSet" || mirror {
		return Evict // nobody would make it anew elsewhere
	}
	unique := owner.Kind == "StatefulSet"
	switch {
	case chosen == Stop && !f.Off:
		return Stop
	case unique && (f.Off || f.Voters < 2):
		return Run
	case f.Off || f.Voters < 2:
		return Evict
	case slices.ContainsFunc(f.Volumes, func(v *corev1.PersistentVolume) bool { return !f.reachesOthers(v) }):
		return Run // it would find its data nowhere else
	case slices.ContainsFunc(f.Volumes, f.isHeldByNode) || slices.ContainsFunc(pod.Spec.Volumes, isDiskOfNode):
		return Run // its file system stays mounted when the pod has ended, and would be on two machines
	case unique || slices.ContainsFunc(f.Volumes, isForOneNode):
		return Stop
	}
	return Evict
}

// reachesOthers reports whether another node can have the volume.
func (f Facts) reachesOthers(v *corev1.PersistentVolume) bool {
	return slices.ContainsFunc(f.Others, func(n *corev1.Node) bool { return volume.CheckNodeAffinity(v, n.Labels) == nil })
}

// isHeldByNode reports whether the volume is a disk that the node itself connects to: no
// controller can take it from a node that does not answer.
// What a driver without attachments gives to one node counts as that, unless it says that it is
// a network file system.
func (f Facts) isHeldByNode(v *corev1.PersistentVolume) bool {
	if csi := v.Spec.CSI; csi != nil {
		shared := slices.Contains([]string{"nfs", "nfs4", "cifs", "smb3", "ceph"}, csi.FSType)
		return f.Unattached[csi.Driver] && isForOneNode(v) && !shared
	}
	return v.Spec.ISCSI != nil || v.Spec.FC != nil
}

func isDiskOfNode(v corev1.Volume) bool { return v.ISCSI != nil || v.FC != nil }

// isForOneNode reports whether the volume must not be mounted on two nodes.
func isForOneNode(v *corev1.PersistentVolume) bool {
	return !slices.ContainsFunc(v.Spec.AccessModes, func(m corev1.PersistentVolumeAccessMode) bool {
		return m == corev1.ReadWriteMany || m == corev1.ReadOnlyMany
	})
}

// OnRecord returns the fate that was written down for the pod.
func OnRecord(pod *corev1.Pod) Fate {
	for i := range pod.Status.Conditions {
		switch c := &pod.Status.Conditions[i]; {
		case c.Type != Condition:
		case c.Status == corev1.ConditionTrue:
			return Stop
		default:
			return Run
		}
	}
	owner := metav1.GetControllerOfNoCopy(pod)
	switch {
	case owner == nil || owner.Kind != "StatefulSet" && pod.Annotations[Annotation] == "":
		return Evict
	case pod.Status.StartTime != nil:
		return Run // a kubelet runs it that does not know this rule
	}
	// It was bound and never ran: its kubelet writes the condition first, and then finds
	// that the pod is gone.
	return Stop
}

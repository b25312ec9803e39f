package attachdetach_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/controllers/attachdetach"
)

func volume(handle string) *corev1.PersistentVolume {
	return &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv-" + handle}, Spec: corev1.PersistentVolumeSpec{
		PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{Driver: "d", VolumeHandle: handle}},
	}}
}

// attachment returns what Decide makes for a volume, attached.
func attachment(handle string) *storagev1.VolumeAttachment {
	a := attachdetach.Decide("n", attachdetach.Node{Object: &corev1.Node{}, Wanted: []*corev1.PersistentVolume{volume(handle)}}).Attach[0]
	a.Status.Attached = true
	return a
}

func TestVolumesAreAttachedWhereTheirPodsAre(t *testing.T) {
	inUse := &corev1.Node{Status: corev1.NodeStatus{VolumesInUse: []corev1.UniqueVolumeName{"kubernetes.io/csi/d^v"}}}
	lost := inUse.DeepCopy()
	lost.Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeOutOfService, Effect: corev1.TaintEffectNoExecute}}
	v := []*corev1.PersistentVolume{volume("v"), volume("v")}
	a := []*storagev1.VolumeAttachment{attachment("v")}
	for _, row := range []struct {
		name           string
		node           attachdetach.Node
		attach, detach int
	}{
		{name: "a pod's volume, once for all its pods", node: attachdetach.Node{Object: &corev1.Node{}, Wanted: v}, attach: 1},
		{name: "not twice", node: attachdetach.Node{Object: &corev1.Node{}, Wanted: v, Attachments: a}},
		{name: "not to a node that has left", node: attachdetach.Node{Wanted: v}},
		{name: "no pod needs it any more", node: attachdetach.Node{Object: &corev1.Node{}, Attachments: a}, detach: 1},
		{name: "but the node has it mounted still", node: attachdetach.Node{Object: inUse, Attachments: a}},
		{name: "unless the node was given up", node: attachdetach.Node{Object: lost, Attachments: a}, detach: 1},
		{name: "or has been away for long", node: attachdetach.Node{Object: inUse, Attachments: a, Lost: true}, detach: 1},
		{name: "or its guard has ended the pod", node: attachdetach.Node{Object: inUse, Attachments: a, Released: []string{"pv-v"}}, detach: 1},
		{name: "which says nothing of other pods", node: attachdetach.Node{Object: inUse, Attachments: a, Released: []string{"pv-w"}}},
		{name: "or has left", node: attachdetach.Node{Attachments: a}, detach: 1},
	} {
		p := attachdetach.Decide("n", row.node)
		if len(p.Attach) != row.attach || len(p.Detach) != row.detach {
			t.Errorf("%s: attach %d, detach %d", row.name, len(p.Attach), len(p.Detach))
		}
	}
	p := attachdetach.Decide("n", attachdetach.Node{Object: &corev1.Node{}, Wanted: v, Attachments: a})
	if len(p.Attached) != 1 || p.Attached[0].Name != "kubernetes.io/csi/d^v" {
		t.Errorf("the node's status is to name %v", p.Attached)
	}
}

func TestOneNodeAloneHasAVolume(t *testing.T) {
	here := attachment("v")
	there := attachdetach.Decide("m", attachdetach.Node{Object: &corev1.Node{}, Wanted: []*corev1.PersistentVolume{volume("v"), volume("w")}}).Attach
	if other := attachdetach.FindOther(here, []storagev1.VolumeAttachment{*here, *there[1]}); other != "" {
		t.Errorf("node %s has another volume", other)
	}
	if other := attachdetach.FindOther(here, []storagev1.VolumeAttachment{*here, *there[0]}); other != "m" {
		t.Errorf("the volume is on m, not on %q", other)
	}
}

package roster

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestTheTaintOfADiskComesAndGoesAndLeavesOthers(t *testing.T) {
	well := &corev1.Node{Spec: corev1.NodeSpec{Taints: []corev1.Taint{{Key: "gpu", Effect: corev1.TaintEffectNoSchedule}}}}
	ill := withDiskTaint(well, true)
	if len(ill.Spec.Taints) != 2 || len(well.Spec.Taints) != 1 {
		t.Fatalf("got %v, and the informer's node has %v", ill.Spec.Taints, well.Spec.Taints)
	}
	if withDiskTaint(ill, true) != ill || withDiskTaint(well, false) != well {
		t.Error("a node would be written although nothing has changed")
	}
	if got := withDiskTaint(ill, false).Spec.Taints; !slices.Equal(got, well.Spec.Taints) {
		t.Errorf("afterwards: %v", got)
	}
}

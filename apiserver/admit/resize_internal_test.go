package admit

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apiserver/pkg/admission"
)

// nodeOfOneGi is a replica in which each node has 1Gi to give.
type nodeOfOneGi struct{ Reader }

func (nodeOfOneGi) Node(string) *corev1.Node {
	return &corev1.Node{Status: corev1.NodeStatus{Allocatable: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("1Gi")}}}
}

func TestAResizeIsRefusedIfItGrowsBeyondTheNode(t *testing.T) {
	newPod := func(generation int64, memory string) *corev1.Pod {
		p := &corev1.Pod{}
		p.Generation = generation
		p.Spec.Containers = []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(memory)}}}}
		return p
	}
	for _, c := range []struct {
		from, to string
		refused  bool
	}{{"512Mi", "1Gi", false}, {"512Mi", "2Gi", true}, {"3Gi", "2Gi", false}, {"2Gi", "3Gi", true}} {
		a := admission.NewAttributesRecord(newPod(2, c.to), newPod(1, c.from), corev1.SchemeGroupVersion.WithKind("Pod"), "default", "web",
			corev1.SchemeGroupVersion.WithResource("pods"), "resize", admission.Update, nil, false, nil)
		if err := (Config{Reader: nodeOfOneGi{}}).checkResizeFits(t.Context(), a); (err != nil) != c.refused {
			t.Errorf("from %s to %s: got %v", c.from, c.to, err)
		}
	}
}

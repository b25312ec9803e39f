package sched

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestNodeCountsAsChangedOnlyForTheRules keeps heartbeats, of which there is one
// a node every few seconds, from waking all pods that wait.
func TestNodeCountsAsChangedOnlyForTheRules(t *testing.T) {
	for _, row := range []struct {
		change string
		make   func(*corev1.Node)
		same   bool
	}{
		{"a heartbeat", func(n *corev1.Node) {
			n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, LastHeartbeatTime: metav1.NewTime(time.Unix(9, 0))}}
		}, true},
		{"an annotation", func(n *corev1.Node) { n.Annotations = map[string]string{"a": "b"} }, true},
		{"an equal amount written in another way", func(n *corev1.Node) {
			n.Status.Allocatable[corev1.ResourceCPU] = resource.MustParse("4000m")
		}, true},
		{"more to allocate", func(n *corev1.Node) { n.Status.Allocatable[corev1.ResourceCPU] = resource.MustParse("8") }, false},
		{"a label", func(n *corev1.Node) { n.Labels = map[string]string{"disk": "ssd"} }, false},
		{"a taint", func(n *corev1.Node) { n.Spec.Taints = []corev1.Taint{{Key: "k", Effect: corev1.TaintEffectNoSchedule}} }, false},
		{"a cordon", func(n *corev1.Node) { n.Spec.Unschedulable = true }, false},
		{"an image", func(n *corev1.Node) { n.Status.Images = []corev1.ContainerImage{{Names: []string{"i"}}} }, true},
	} {
		before := &corev1.Node{Status: corev1.NodeStatus{Allocatable: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("4")}}}
		after := before.DeepCopy()
		row.make(after)
		if got := sameNode(before, after); got != row.same {
			t.Errorf("%s: the same for the rules: %v, want %v", row.change, got, row.same)
		}
	}
}

// TestBoundPodIsCountedAnewOnlyWhenItUsesSomethingElse does so for the status
// updates of kubelets.
func TestBoundPodIsCountedAnewOnlyWhenItUsesSomethingElse(t *testing.T) {
	for _, row := range []struct {
		change string
		make   func(*corev1.Pod)
		same   bool
	}{
		{"a restart of a container", func(p *corev1.Pod) { p.Status.ContainerStatuses[0].RestartCount++ }, true},
		{"a condition", func(p *corev1.Pod) { p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady}} }, true},
		{"a label", func(p *corev1.Pod) { p.Labels = map[string]string{"app": "b"} }, false},
		{"the beginning of its end", func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{Time: time.Unix(9, 0)} }, false},
		{"a resize that is asked for", func(p *corev1.Pod) { p.Generation++ }, false},
		{"a resize that the kubelet has allocated", func(p *corev1.Pod) {
			p.Status.ContainerStatuses[0].AllocatedResources = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("2")}
		}, false},
	} {
		before := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{}}}, Status: corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{
			AllocatedResources: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("1")},
		}}}}
		after := before.DeepCopy()
		row.make(after)
		if got := sameScheduledPod(before, after); got != row.same {
			t.Errorf("%s: the same for its node: %v, want %v", row.change, got, row.same)
		}
	}
}

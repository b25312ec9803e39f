package kubelet

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"
	corev1 "k8s.io/api/core/v1"
)

func TestEachExitOfAContainerIsCountedOnce(t *testing.T) {
	exit := func(id string) corev1.ContainerState {
		return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ContainerID: id, ExitCode: 139, Reason: "Error"}}
	}
	m, before := newKubeletMetrics(), &corev1.PodStatus{}
	for _, c := range []corev1.ContainerStatus{{}, {State: exit("a")}, {State: exit("a")}, {LastTerminationState: exit("a")}, {LastTerminationState: exit("b")}} {
		now := &corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{c}}
		m.countTerminations(before, now)
		before = now
	}
	if got := testutil.ToFloat64(m.terminations.WithLabelValues("container", "139", "Error")); got != 2 {
		t.Errorf("got %v, want 2", got)
	}
}

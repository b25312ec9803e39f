package kubelet_test

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/kubelet/shutdown/logindtest"
)

func TestPodsEndBeforeTheMachineShutsDown(t *testing.T) {
	logind, n := logindtest.Start(t), newNode(t)
	n.stop()
	n.settings.ShutdownGracePeriod.Duration, n.settings.ShutdownGracePeriodCriticalPods.Duration = 5*time.Second, time.Second // logind's own delay
	n.start()
	waitForRelease := logind.WaitForLock()
	n.create(pod("a", nil))
	n.create(pod("critical", func(p *corev1.Pod) { p.Spec.Priority, p.Spec.Containers[0].Name = new(int32(2_000_001_000)), "vital" }))
	n.eventually("a", "running", running)
	n.eventually("critical", "running", running)

	logind.Announce(true)
	for _, name := range []string{"a", "critical"} {
		n.eventually(name, "terminated", func(p *corev1.Pod) bool {
			return p.Status.Phase == corev1.PodFailed && p.Status.Reason == "Terminated" &&
				slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.DisruptionTarget })
		})
	}
	waitForRelease()
	usual, _ := n.runtime.Grace("app")
	if vital, _ := n.runtime.Grace("vital"); usual > 4 || vital != 2 { // the least that a container gets
		t.Errorf("grace periods: %d s, and %d s for the critical pod", usual, vital)
	}
	n.create(pod("late", nil))
	n.eventually("late", "rejected, on a node that is not Ready", func(p *corev1.Pod) bool {
		node, err := n.client.CoreV1().Nodes().Get(t.Context(), "n1", metav1.GetOptions{})
		return err == nil && node.Status.Conditions[3].Message == "node is shutting down" && p.Status.Reason == "NodeShutdown"
	})

	logind.Announce(false)
	logind.WaitForLock()
	n.readyNode()
}

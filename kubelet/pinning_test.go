package kubelet_test

import (
	"runtime"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/cpuset"
)

func TestOthersLeaveAContainersOwnCPUUntilItsPodIsGone(t *testing.T) {
	if runtime.NumCPU() < 2 {
		t.Skip("one CPU is reserved, and there is no other")
	}
	n := newNode(t)
	n.stop()
	n.settings.CPUManagerPolicy, n.settings.ReservedSystemCPUs = "static", "0"
	n.start()
	n.create(pod("shares", nil))
	n.eventually("shares", "running", running)
	n.create(pod("owns", guarantee("1", "64Mi")))
	n.eventually("owns", "running", running)
	given := n.runtime.Config("owns").Linux.Resources
	own, err := cpuset.Parse(given.CpusetCpus)
	if err != nil || own.Size() != 1 || own.Contains(0) || given.CpuQuota != -1 {
		t.Fatalf("it was given %v", given)
	}
	shares := func(want bool) func(*corev1.Pod) bool {
		return func(*corev1.Pod) bool {
			cpus, _ := cpuset.Parse(n.runtime.Updated("app").GetCpusetCpus())
			return cpus.Contains(0) && own.IsSubsetOf(cpus) == want
		}
	}
	n.eventually("shares", "moved off the CPU", shares(false))

	n.stop()
	n.start()
	n.resize("owns", "owns", "500m", "64Mi")
	n.eventually("owns", "refused", hasResize(corev1.PodResizePending, corev1.PodReasonInfeasible))
	n.create(pod("later", func(p *corev1.Pod) { p.Spec.Containers[0].Name = "later" }))
	n.eventually("later", "running", running)
	if cpus, _ := cpuset.Parse(n.runtime.Config("later").Linux.Resources.CpusetCpus); cpus.IsEmpty() || own.IsSubsetOf(cpus) {
		t.Errorf("after a restart a container shares %s, although another owns %s", cpus, own)
	}

	if err := n.client.CoreV1().Pods("default").Delete(t.Context(), "owns", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	n.eventually("shares", "given the CPU back", shares(true))
}

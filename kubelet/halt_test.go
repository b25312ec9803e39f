package kubelet_test

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestAShutdownStopsPodsGracefullyAndTheyComeBack(t *testing.T) {
	n := newNode(t)
	n.create(pod("web", func(p *corev1.Pod) {
		p.Spec.TerminationGracePeriodSeconds = new(int64(45))
		p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: []string{"await", "drained"}}}}
	}))
	n.create(pod("job", func(p *corev1.Pod) {
		p.Spec.RestartPolicy = corev1.RestartPolicyOnFailure
		p.Spec.Containers[0].Name, p.Spec.Containers[0].Command = "work", []string{"stubborn"}
	}))
	n.create(pod("critical", func(p *corev1.Pod) { p.Spec.Priority, p.Spec.Containers[0].Name = new(int32(2_000_001_000)), "vital" }))
	names := []string{"web", "job", "critical"}
	for _, name := range names {
		n.eventually(name, "running", running)
	}

	halted := make(chan struct{})
	go func() { defer close(halted); n.kubelet.HaltPods(t.Context()) }()
	n.eventually("web", "not ready", func(p *corev1.Pod) bool { return !ready(p) })
	n.eventually("job", "told to stop", func(*corev1.Pod) bool { _, told := n.runtime.Grace("work"); return told })
	if err := n.runtime.Crash("work", 0); err != nil { // it handles SIGTERM
		t.Fatal(err)
	}
	if slices.ContainsFunc([]string{"app", "vital"}, func(name string) bool { _, told := n.runtime.Grace(name); return told }) {
		t.Error("a container was signalled during the preStop hook of an ordinary pod")
	}
	n.runtime.Put("drained", true)
	<-halted
	if grace, _ := n.runtime.Grace("app"); grace <= 2 || grace > 45 {
		t.Errorf("got a grace period of %d s, want what is left of 45", grace)
	}
	if _, told := n.runtime.Grace("vital"); !told {
		t.Error("the critical pod was not stopped")
	}

	n.stop()
	n.start()
	for _, name := range names {
		n.eventually(name, "running again", func(p *corev1.Pod) bool { return running(p) && p.Status.ContainerStatuses[0].RestartCount == 1 })
	}
}

package kubelet_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestAShutdownFailsAJobThatIsNeverRestartedAndStopsItsSidecarLast(t *testing.T) {
	n := newNode(t)
	n.create(pod("job", func(p *corev1.Pod) {
		sidecar := p.Spec.Containers[0]
		sidecar.Name, sidecar.RestartPolicy = "proxy", new(corev1.ContainerRestartPolicyAlways)
		p.Spec.RestartPolicy, p.Spec.InitContainers = corev1.RestartPolicyNever, []corev1.Container{sidecar}
		p.Spec.Containers[0].Name, p.Spec.Containers[0].Command = "work", []string{"stubborn"}
	}))
	n.eventually("job", "running", running)

	halted := make(chan struct{})
	go func() { defer close(halted); n.kubelet.HaltPods(t.Context()) }()
	n.eventually("job", "told to stop", func(*corev1.Pod) bool { _, told := n.runtime.Grace("work"); return told })
	if _, told := n.runtime.Grace("proxy"); told {
		t.Error("the sidecar was stopped while the Job's container ran")
	}
	if err := n.runtime.Crash("work", 0); err != nil { // it handles SIGTERM
		t.Fatal(err)
	}
	<-halted
	if _, told := n.runtime.Grace("proxy"); !told {
		t.Error("the sidecar was not stopped")
	}

	n.stop()
	n.start()
	n.eventually("job", "failed", func(p *corev1.Pod) bool {
		if p.Status.Phase != corev1.PodFailed {
			return false
		}
		end := p.Status.ContainerStatuses[0].State.Terminated
		return end != nil && end.ExitCode == 143
	})
}

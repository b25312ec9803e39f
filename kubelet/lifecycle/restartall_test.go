package lifecycle_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/kubelet/lifecycle"
)

// Only the latest status is written, so the API may never see the containers exited.
func TestExitsBeforeARestartOfAllAreShownThoughTheAPIMissedThem(t *testing.T) {
	now := time.Date(2026, 11, 1, 12, 0, 0, 0, time.UTC)
	pod := &corev1.Pod{Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "other"}, {
		Name: "cause", RestartPolicyRules: []corev1.ContainerRestartRule{{
			Action:    corev1.ContainerRestartRuleActionRestartAllContainers,
			ExitCodes: &corev1.ContainerRestartRuleOnExitCodes{Operator: corev1.ContainerRestartRuleOnExitCodesOpIn, Values: []int32{42}},
		}},
	}}}}
	m, in := lifecycle.New(), lifecycle.Input{Pod: pod, Sandboxes: []lifecycle.Sandbox{{ID: "s", Ready: true}}, Containers: []lifecycle.Container{
		{ID: "1", Name: "other", SandboxID: "s", State: lifecycle.Exited, ExitCode: 137, FinishedAt: now},
		{ID: "2", Name: "cause", SandboxID: "s", State: lifecycle.Exited, ExitCode: 42, FinishedAt: now},
	}}
	m.Plan(in, now)
	in.Containers = nil
	for _, a := range m.Plan(in, now).Actions {
		c := lifecycle.Container{ID: a.Name, Name: a.Name, SandboxID: "s", State: lifecycle.Running, Attempt: a.Attempt}
		in.Containers = append(in.Containers, c)
	}
	for i, st := range m.Plan(in, now).Status.ContainerStatuses {
		if last := st.LastTerminationState.Terminated; st.RestartCount != 1 || last == nil || last.ExitCode != []int32{137, 42}[i] {
			t.Errorf("%s: %d restarts, last state %v", st.Name, st.RestartCount, last)
		}
	}
}

func TestASidecarThatIsStoppedAfterThePodsEndRestartsNothing(t *testing.T) {
	now := time.Date(2026, 11, 1, 12, 0, 0, 0, time.UTC)
	pod := &corev1.Pod{Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "app"}}}}
	pod.Spec.InitContainers = []corev1.Container{{
		Name: "sidecar", RestartPolicy: new(corev1.ContainerRestartPolicyAlways), RestartPolicyRules: []corev1.ContainerRestartRule{{
			Action:    corev1.ContainerRestartRuleActionRestartAllContainers,
			ExitCodes: &corev1.ContainerRestartRuleOnExitCodes{Operator: corev1.ContainerRestartRuleOnExitCodesOpNotIn, Values: []int32{0}},
		}},
	}}
	in := lifecycle.Input{Pod: pod, Sandboxes: []lifecycle.Sandbox{{ID: "s", Ready: true}}, Containers: []lifecycle.Container{
		{ID: "2", Name: "app", SandboxID: "s", State: lifecycle.Exited, FinishedAt: now.Add(-time.Millisecond)},
		{ID: "1", Name: "sidecar", SandboxID: "s", State: lifecycle.Exited, ExitCode: 143, FinishedAt: now},
	}}
	if got := lifecycle.New().Plan(in, now).Status.Phase; got != corev1.PodSucceeded {
		t.Errorf("phase %s, want Succeeded", got)
	}
}

func TestOfTwoSidecarsTheOneThatExitedFirstRestartsAll(t *testing.T) {
	now := time.Date(2026, 11, 1, 12, 0, 0, 0, time.UTC)
	pod := &corev1.Pod{Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "app"}}}}
	for _, name := range []string{"killed", "cause"} {
		pod.Spec.InitContainers = append(pod.Spec.InitContainers, corev1.Container{
			Name: name, RestartPolicy: new(corev1.ContainerRestartPolicyAlways), RestartPolicyRules: []corev1.ContainerRestartRule{{
				Action:    corev1.ContainerRestartRuleActionRestartAllContainers,
				ExitCodes: &corev1.ContainerRestartRuleOnExitCodes{Operator: corev1.ContainerRestartRuleOnExitCodesOpNotIn, Values: []int32{0}},
			}},
		})
	}
	in := lifecycle.Input{Pod: pod, Sandboxes: []lifecycle.Sandbox{{ID: "s", Ready: true}}, Containers: []lifecycle.Container{
		{ID: "3", Name: "app", SandboxID: "s", State: lifecycle.Exited, ExitCode: 137, FinishedAt: now.Add(-time.Millisecond)},
		{ID: "2", Name: "cause", SandboxID: "s", State: lifecycle.Exited, ExitCode: 1, FinishedAt: now.Add(-time.Second)},
		{ID: "1", Name: "killed", SandboxID: "s", State: lifecycle.Exited, ExitCode: 137, FinishedAt: now},
	}}
	if got := lifecycle.New().Plan(in, now).Status.Phase; got == corev1.PodFailed {
		t.Error("the pod has failed")
	}
}

package shutdown_test

import (
	"context"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/kubelet/config/v1beta1"

	"skein.dev/skein/kubelet/shutdown"
	"skein.dev/skein/kubelet/shutdown/logindtest"
)

func TestAPodEndsInTheStageOfItsPriority(t *testing.T) {
	simple := shutdown.NewStages(&v1beta1.KubeletConfiguration{
		ShutdownGracePeriod: metav1.Duration{Duration: 30 * time.Second}, ShutdownGracePeriodCriticalPods: metav1.Duration{Duration: 10 * time.Second},
	})
	listed := shutdown.NewStages(&v1beta1.KubeletConfiguration{ShutdownGracePeriodByPodPriority: []v1beta1.ShutdownGracePeriodByPodPriority{
		{Priority: 1000, ShutdownGracePeriodSeconds: 5}, {Priority: 10, ShutdownGracePeriodSeconds: 60},
	}})
	for _, c := range []struct {
		stages   shutdown.Stages
		priority int32
		index    int
		grace    time.Duration
	}{
		{simple, -5, 0, 20 * time.Second},
		{simple, 2_000_000_000, 1, 10 * time.Second},
		{listed, 0, 0, 25 * time.Second},
		{listed, 999, 0, 25 * time.Second},
		{listed, 1000, 1, 5 * time.Second},
	} {
		index, grace := c.stages.Place(&corev1.Pod{Spec: corev1.PodSpec{Priority: &c.priority, TerminationGracePeriodSeconds: new(int64(25))}})
		if index != c.index || grace != c.grace {
			t.Errorf("%+v: got %d, %v", c, index, grace)
		}
	}
}

func TestTheMachineIsHeldUntilThePodsHaveEnded(t *testing.T) {
	logind := logindtest.Start(t)
	calls, done := make(chan string, 10), make(chan error)
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		done <- shutdown.Inhibitor{
			Delay: time.Minute, DropInDir: logind.DropInDir,
			Begin: func(context.Context) { calls <- "begin" }, Cancel: func() { calls <- "cancel" }, Warn: func(err error) { calls <- err.Error() },
		}.Run(ctx)
	}()
	expect := func(want string) {
		t.Helper()
		select {
		case got := <-calls:
			if got != want {
				t.Fatalf("got %q, want %q", got, want)
			}
		case err := <-done:
			t.Fatal(err)
		}
	}
	waitForRelease := logind.WaitForLock()
	if got := logind.DelaySeconds(); got != 60 {
		t.Errorf("logind waits %d s", got)
	}
	// Were the stranger believed, this would be a shutdown that is called off.
	logind.Forge()
	logind.Announce(false)
	logind.Announce(true)
	expect("begin")
	waitForRelease()
	if len(calls) > 0 {
		t.Fatalf("a stranger's signal was believed: %s", <-calls)
	}
	logind.Announce(false)
	expect("cancel")
	logind.WaitForLock()
	cancel()
	t.Log(<-done)
	if len(calls) > 0 {
		t.Errorf("a stranger's signal was believed: %s", <-calls)
	}
}

func TestAShutdownThatWasCalledOffWhileTheBusWasAwayIsOver(t *testing.T) {
	logind := logindtest.Start(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	cancelled, done := make(chan struct{}, 1), make(chan error, 1)
	go func() {
		done <- shutdown.Inhibitor{Delay: time.Second, Begun: true, Cancel: func() { cancelled <- struct{}{} }}.Run(ctx)
	}()
	logind.WaitForLock()
	cancel()
	t.Log(<-done)
	if len(cancelled) == 0 {
		t.Error("the node still takes the machine for one that shuts down")
	}
}

package sched

import (
	"hash/maphash"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	"skein.dev/skein/sched/decide"
)

// TestPodThatCrashesARuleIsLeftAloneInTheEnd decides on a snapshot that no rule
// can read.
func TestPodThatCrashesARuleIsLeftAloneInTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recorder := events.NewFakeRecorder(10)
		s := newSession(&Scheduler{seed: maphash.MakeSeed(), metrics: newSchedulerMetrics(), cfg: Config{Kit: component.Kit{Recorder: recorder, Log: slog.New(slog.DiscardHandler)}}}, func() {})
		poison := decide.NewPodInfo(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "poison", UID: "poison"}})
		s.queue.addPod(poison, time.Now())
		for attempt := 1; ; attempt++ {
			qp, wait := s.queue.popNext(time.Now())
			if qp == nil && wait == 0 {
				if attempt != maxPanics+1 {
					t.Errorf("given up after %d attempts, want %d", attempt-1, maxPanics)
				}
				break
			}
			if qp == nil {
				time.Sleep(wait)
				attempt--
				continue
			}
			_, err := s.decidePod(poison, nil, 1, "")
			if err == nil {
				t.Fatal("a rule read a snapshot that does not exist")
			}
			s.handlePanic(t.Context(), qp, poison, err)
		}
		select {
		case e := <-recorder.Events:
			if !strings.Contains(e, "FailedScheduling") {
				t.Errorf("event %q", e)
			}
		default:
			t.Error("no event says that the pod is left alone")
		}
		// A change of the pod is a new chance.
		s.queue.addPod(poison, time.Now())
		if qp, _ := s.queue.popNext(time.Now()); qp == nil {
			t.Error("the changed pod is not tried")
		}
	})
}

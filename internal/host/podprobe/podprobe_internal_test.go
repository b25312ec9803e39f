package podprobe

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/host/podprobe/verdict"
)

func nodeWith(conditions ...corev1.NodeCondition) *corev1.Node {
	return &corev1.Node{Status: corev1.NodeStatus{Conditions: conditions}}
}

func TestANewNodeWaitsForTheFirstGoodRoundButAReadyOneDoesNot(t *testing.T) {
	fresh, ready := nodeWith(), nodeWith(corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue})
	p, tracker := &Probe{cfg: Config{Log: slog.New(slog.DiscardHandler)}, restored: true}, verdict.NewTracker(verdict.Verdict{})
	for _, outcome := range []verdict.Outcome{verdict.Failed, verdict.Unknown} {
		if p.NotReady(fresh) == nil || p.NotReady(ready) != nil {
			t.Errorf("before a good round a new Node gets %v and a Ready one %v", p.NotReady(fresh), p.NotReady(ready))
		}
		p.recordResults(t.Context(), tracker, []verdict.Result{{Step: status.PodDNS, Outcome: outcome}})
	}
	if err := p.NotReady(fresh); err != nil {
		t.Errorf("after a round without a fault: %v", err)
	}
}

func TestAProbeThatNeverRunsDoesNotKeepANodeWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Probe{}
		_ = p.NotReady(nodeWith())
		time.Sleep(holdAtMost)
		if err := p.NotReady(nodeWith()); err != nil {
			t.Error(err)
		}
	})
}

func TestAFaultFromBeforeARestartHoldsUnlessTheProbeIsOff(t *testing.T) {
	broken := nodeWith(corev1.NodeCondition{Type: status.PodTrafficFails, Status: corev1.ConditionTrue, Reason: "PodDNSFails", Message: "no DNS"})
	if err := (&Probe{settled: true}).NotReady(broken); err == nil || err.Error() != "no DNS" {
		t.Errorf("got %v, want the earlier message", err)
	}
	if err := (&Probe{cfg: Config{Off: true}}).NotReady(broken); err != nil {
		t.Errorf("switched off: %v", err)
	}
}

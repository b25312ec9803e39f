package decide_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/sched/decide"
)

func newRankedPod(name string, priority int32) *corev1.Pod {
	p := pod(name, name, "1")
	p.Spec.Priority = &priority
	return p
}

// newFullCluster has nodes that one pod fills, which has its node's name.
func newFullCluster(nodes int, priority func(node int) int32) *decide.Cluster {
	c := decide.NewCluster()
	for i := range nodes {
		name := fmt.Sprintf("n%03d", i)
		c.SetNode(node(name, "z", "1"))
		c.SetPod(name, decide.NewPodInfo(newRankedPod(name, priority(i))))
	}
	return c
}

func preemptFor(c *decide.Cluster, name string, budgets decide.Budgets) decide.Preemption {
	p, s := decide.NewPodInfo(newRankedPod(name, 1000)), c.Snapshot()
	return decide.Preempt(s, p, decide.Pod(s, p, 1), budgets)
}

func TestPreemptionSearchesOnUntilItBreaksNoBudget(t *testing.T) {
	c := newFullCluster(500, func(int) int32 { return 0 })
	for _, free := range []string{"n000", "n250", "n499"} {
		got := preemptFor(c, "high", func(p *corev1.Pod) []decide.Budget {
			if p.Name == free {
				return nil
			}
			return []decide.Budget{{}}
		})
		if got.Node != free {
			t.Errorf("got %s with %d violations, want %s", got.Node, got.Violations, free)
		}
	}
}

func TestPreemptionComparesCandidatesOfTheWholeCluster(t *testing.T) {
	for what, priority := range map[string]func(int) int32{
		"few nodes have victims":      func(i int) int32 { return int32(499-i) * 100 },
		"the cheap ones are the last": func(i int) int32 { return int32(4 - i/100) },
	} {
		if got := preemptFor(newFullCluster(500, priority), "high", nil).Victims[0].Priority; got != 0 {
			t.Errorf("%s: the victim has priority %d, want 0", what, got)
		}
	}
}

func TestAPreemptorDoesNotWaitForANodeThatWasCordoned(t *testing.T) {
	c, victim := newFullCluster(2, func(int) int32 { return 0 }), newRankedPod("n000", 0)
	victim.DeletionTimestamp = &metav1.Time{}
	victim.Status.Conditions = []corev1.PodCondition{{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: corev1.PodReasonPreemptionByScheduler}}
	c.SetPod("n000", decide.NewPodInfo(victim))
	c.Nominate(decide.NewPodInfo(newRankedPod("high", 1000)), "n000")
	if got := preemptFor(c, "high", nil); got.Node != "" {
		t.Errorf("while its victim ends it preempts on %s", got.Node)
	}
	gang := decide.Gang{Pods: []*decide.PodInfo{decide.NewPodInfo(newRankedPod("high", 1000))}}
	if !gang.AwaitsVictims(c.Snapshot()) {
		t.Error("a gang does not wait for its victim")
	}
	cordoned := node("n000", "z", "1")
	cordoned.Spec.Unschedulable = true
	c.SetNode(cordoned)
	if got := preemptFor(c, "high", nil); got.Node != "n001" {
		t.Errorf("got %+v, want the other node", got)
	}
	if gang.AwaitsVictims(c.Snapshot()) {
		t.Error("a gang waits for a node that it cannot get")
	}
}

func TestRefusingAPodAllocatesNothingForANode(t *testing.T) {
	s, p := newFullCluster(10000, func(int) int32 { return 0 }).Snapshot(), decide.NewPodInfo(newRankedPod("late", 0))
	if got := testing.AllocsPerRun(1, func() { decide.Pod(s, p, 1) }); got > 100 {
		t.Errorf("%v allocations among 10,000 nodes", got)
	}
}

package decide_test

import (
	"runtime"
	"strconv"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/sched/decide"
)

// newLopsidedCluster has five replicas of web in zone a, and one other pod, which is larger than they are, in zone b.
func newLopsidedCluster() *decide.Cluster {
	c := decide.NewCluster()
	c.SetNode(node("a", "a", "4"))
	c.SetNode(node("b", "b", "4"))
	for i := range 5 {
		c.SetPod("a", decide.NewPodInfo(pod(strconv.Itoa(i), "web", "10m")))
	}
	c.SetPod("b", decide.NewPodInfo(pod("other", "other", "1")))
	return c
}

func TestANodeWithoutTheKeyDoesNotEndSoftSpreading(t *testing.T) {
	c, bare := newLopsidedCluster(), node("bare", "", "4")
	delete(bare.Labels, corev1.LabelTopologyZone)
	c.SetNode(bare)
	p := podLine{App: "web", SoftSpread: []string{"zone"}}.object("new")
	if got := decide.Pod(c.Snapshot(), decide.NewPodInfo(p), 1).Node; got != "b" {
		t.Errorf("got %q, want the zone without a replica", got)
	}
}

func TestAnEmptySelectorSpreadsNothing(t *testing.T) {
	p := podLine{App: "web", Spread: []string{"zone"}}.object("new")
	p.Spec.TopologySpreadConstraints[0].LabelSelector = &metav1.LabelSelector{}
	if got := decide.Pod(newLopsidedCluster().Snapshot(), decide.NewPodInfo(p), 1); got.Feasible != 2 {
		t.Errorf("refused: %v", got.Refusals)
	}
}

func TestTheCostOfSpreadConstraintsIsLinear(t *testing.T) {
	countBytes := func(constraints int) uint64 {
		line := podLine{App: "web"}
		for i := range constraints {
			line.Spread = append(line.Spread, strconv.Itoa(i))
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		decide.Pod(newLopsidedCluster().Snapshot(), decide.NewPodInfo(line.object("new")), 1)
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	if few, many := countBytes(100), countBytes(1000); many > 20*few {
		t.Errorf("100 constraints take %d bytes, and 1,000 take %d", few, many)
	}
}

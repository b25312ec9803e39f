package decide_test

import (
	"fmt"
	"testing"

	"skein.dev/skein/sched/decide"
)

func TestAPercentageOfNodesIsScoredAndEachHasItsTurn(t *testing.T) {
	c := decide.NewCluster()
	for i := range 400 {
		c.SetNode(node(fmt.Sprintf("n%d", i), "a", "2"))
	}
	c.SetNode(node("n7", "a", "64"))
	p := decide.NewPodInfo(pod("web", "web", "1"))
	for percentage, want := range map[int][2]int{100: {200, 200}, 0: {65, 125}, 50: {70, 130}, 1: {25, 75}} { // 1 is raised to 100 nodes
		p.Profile = &decide.Profile{PercentageToScore: percentage}
		found := 0
		for seed := range uint64(200) {
			if decide.Pod(c.Snapshot(), p, seed).Node == "n7" {
				found++
			}
		}
		if found < want[0] || found > want[1] {
			t.Errorf("%d %%: the best node is found by %d of 200 seeds, want between %v", percentage, found, want)
		}
	}
}

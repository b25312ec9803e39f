package decide

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"
)

// TestAGangsPlanHoldsInTheRealCluster carries plans out: each pod must fit where it is sent, after
// the victims have gone and the pods before it have come.
func TestAGangsPlanHoldsInTheRealCluster(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := NewCluster()
		for i := range 4 {
			c.SetNode(drawnNode(i))
		}
		c.SetIndivisible("default/whole", true)
		whole := map[*PodInfo]bool{}
		for i := range rapid.IntRange(0, 16).Draw(t, "bound") {
			p := drawPod(t, fmt.Sprintf("bound-%d", i))
			if d := Pod(c.Snapshot(), p, uint64(i)); d.Node != "" {
				if p.Priority = int32(i % 3); p.Priority == 0 {
					p.PodGroup, whole[p] = "default/whole", true
				}
				c.SetPod(d.Node, p)
			}
		}
		g := Gang{Needed: rapid.IntRange(1, 4).Draw(t, "needed")}
		for i := range g.Needed + rapid.IntRange(0, 2).Draw(t, "more") {
			p := drawPod(t, fmt.Sprintf("member-%d", i))
			p.Priority, g.Pods = 2, append(g.Pods, p)
		}
		plan := PlaceGang(c.Snapshot(), g, 1)
		if len(plan.Placements) == 0 {
			plan = PreemptForGang(c.Snapshot(), g, 1, nil)
		}
		if n := len(plan.Placements); n < g.Needed && n+len(plan.Victims) > 0 {
			t.Fatalf("%d placements and %d victims for a gang of %d", n, len(plan.Victims), g.Needed)
		}
		left := len(whole)
		for _, v := range plan.Victims {
			if v.Priority >= 2 {
				t.Fatalf("%s is no lesser pod", v.Object.Name)
			}
			if whole[v] {
				left--
			}
			c.RemovePod(v.Object.UID)
		}
		if left != 0 && left != len(whole) {
			t.Fatalf("%d of the %d pods of an indivisible group are left", left, len(whole))
		}
		for _, at := range plan.Placements {
			s := c.Snapshot()
			// A victim may have been what an earlier pod had affinity to, or was spread with.
			r, ok := newFilters(s, at.Pod).filterNode(s.Node(at.Node.Name))
			if !ok && (len(plan.Victims) == 0 || r.Rule != RuleInterPod && r.Rule != RuleSpread) {
				t.Fatalf("%s does not fit %s: %v", at.Pod.Object.Name, at.Node.Name, r.Reasons)
			}
			c.SetPod(at.Node.Name, at.Pod)
		}
	})
}

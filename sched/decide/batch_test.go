package decide_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"skein.dev/skein/sched/decide"
)

// batchedCluster has nodes of four cores in three zones and ten racks.
type batchedCluster struct {
	*decide.Cluster

	batcher      decide.Batcher
	pods, scored int
}

func newBatchedCluster(nodes int) *batchedCluster {
	c := &batchedCluster{Cluster: decide.NewCluster()}
	for i := range nodes {
		n := node(fmt.Sprintf("n%d", i), fmt.Sprintf("z%d", i%3), "4")
		n.Labels["rack"] = fmt.Sprintf("r%d", i%10)
		c.SetNode(n)
	}
	return c
}

// placePods returns how many pods each value of a label has got; "" has those that fit nowhere.
func (c *batchedCluster) placePods(line podLine, count int, label string) map[string]int {
	got := map[string]int{}
	for range count {
		c.pods++
		p, s := decide.NewPodInfo(line.object(fmt.Sprintf("p%d", c.pods))), c.Snapshot()
		d := c.batcher.DecidePod(s, p, uint64(c.pods))
		if c.scored += d.Feasible; d.Node == "" {
			got[""]++
			continue
		}
		got[s.Node(d.Node).Object.Labels[label]]++
		c.SetPod(d.Node, p)
	}
	return got
}

func TestReplicasThatAreDecidedTogetherAreSpreadAllTheSame(t *testing.T) {
	for rule, row := range map[string]struct {
		line       podLine
		label      string
		most       int
		areBatched bool
	}{
		"over zones by default":  {podLine{}, corev1.LabelTopologyZone, 31, true},
		"over nodes by default":  {podLine{}, corev1.LabelHostname, 1, true},
		"by a constraint":        {podLine{Spread: []string{"zone"}}, corev1.LabelTopologyZone, 30, true},
		"by a soft constraint":   {podLine{SoftSpread: []string{"zone"}}, corev1.LabelTopologyZone, 31, true},
		"by anti-affinity":       {podLine{Away: []string{"a/host"}}, corev1.LabelHostname, 1, true},
		"over racks, one by one": {podLine{SoftSpread: []string{"rack"}}, "rack", 9, false},
	} {
		c := newBatchedCluster(5000)
		row.line.App = "a"
		got := c.placePods(row.line, 90, row.label)
		if slices.Max(slices.Collect(maps.Values(got))) > row.most || got[""] > 0 {
			t.Errorf("%s: got %v, want %d each at most", rule, got, row.most)
		}
		if alone := 90 * 500; c.scored < alone/5 != row.areBatched {
			t.Errorf("%s: %d nodes were scored, and %d for pods that are decided alone", rule, c.scored, alone)
		}
	}
}

func TestABatchFillsEveryNodeAndOverfillsNone(t *testing.T) {
	got := newBatchedCluster(300).placePods(podLine{App: "a", CPU: resource.MustParse("2")}, 602, corev1.LabelHostname)
	if len(got) != 301 || slices.Max(slices.Collect(maps.Values(got))) != 2 {
		t.Errorf("got %v, want two on each node, and two left", got)
	}
}

func TestABatchOffersNoNodeThatWasRemovedOrCordoned(t *testing.T) {
	c := newBatchedCluster(300)
	c.placePods(podLine{App: "a"}, 3, corev1.LabelHostname)
	for i, n := range c.Snapshot().Nodes() {
		cordoned := n.Object.DeepCopy()
		cordoned.Spec.Unschedulable = true
		if c.SetNode(cordoned); i%2 == 0 {
			c.RemoveNode(n.Name)
		}
	}
	c.SetNode(node("new", "z0", "4"))
	if got := c.placePods(podLine{App: "a"}, 3, corev1.LabelHostname); got["new"] != 3 {
		t.Errorf("got %v, want all on the new node", got)
	}
}

func TestAReplicaWithOtherWishesIsNotOfTheBatch(t *testing.T) {
	c := newBatchedCluster(1000)
	for _, rack := range []string{"r1", "r2"} {
		line := podLine{App: "a"}
		line.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{PreferredDuringSchedulingIgnoredDuringExecution: []corev1.PreferredSchedulingTerm{{
			Weight: 1, Preference: corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{{Key: "rack", Operator: corev1.NodeSelectorOpIn, Values: []string{rack}}}},
		}}}}
		if got := c.placePods(line, 9, "rack"); got[rack] != 9 {
			t.Errorf("got %v, want all in %s", got, rack)
		}
	}
}

func TestABatchEndsWithTheGoodNodesOfItsSample(t *testing.T) {
	c := newBatchedCluster(5000)
	for i, n := range c.Snapshot().Nodes() {
		if i%50 != 0 {
			avoided := n.Object.DeepCopy()
			avoided.Labels["rack"], avoided.Spec.Taints = "avoided", []corev1.Taint{{Key: "old", Effect: corev1.TaintEffectPreferNoSchedule}}
			c.SetNode(avoided)
		}
	}
	if got := c.placePods(podLine{App: "a", CPU: resource.MustParse("3")}, 40, "rack"); got["avoided"] > 0 {
		t.Errorf("got %v, though 100 nodes have no taint", got)
	}
}

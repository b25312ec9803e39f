package decide

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"pgregory.net/rapid"
)

// TestTalliesDecideAsACountFromTheBeginningDoes asks old and new snapshots of a changing cluster in any order.
func TestTalliesDecideAsACountFromTheBeginningDoes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := NewCluster()
		var snapshots []*Snapshot
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			n, uid := rapid.IntRange(0, 4).Draw(t, "node"), fmt.Sprintf("p%d", rapid.IntRange(0, 12).Draw(t, "pod"))
			switch name := fmt.Sprintf("n%d", n); rapid.IntRange(0, 7).Draw(t, "what") {
			case 0, 1:
				node := drawnNode(n)
				node.Labels[corev1.LabelTopologyZone] = rapid.SampledFrom([]string{"y", "z"}).Draw(t, "zone")
				c.SetNode(node)
			case 2:
				c.RemoveNode(name)
			case 3:
				c.RemovePod(types.UID(uid))
			default:
				c.SetPod(name, drawPreferring(t, uid))
			}
			snapshots = append(snapshots, c.Snapshot())
			s, p := rapid.SampledFrom(snapshots).Draw(t, "snapshot"), drawPreferring(t, "new")
			fresh := *s
			fresh.tallies = &tallies{}
			if got, want := Pod(s, p, 1), Pod(&fresh, p, 1); !reflect.DeepEqual(got, want) {
				t.Fatalf("with tallies: %+v, without: %+v", got, want)
			}
			if s.Len() == 0 {
				continue
			}
			_, got := Scores(s, p)
			if _, want := Scores(&fresh, p); !reflect.DeepEqual(got, want) {
				t.Fatalf("scores with tallies: %v, without: %v", got, want)
			}
		}
	})
}

// drawPreferring is drawPod, whose terms may be preferences instead, and which may select nodes.
func drawPreferring(t *rapid.T, name string) *PodInfo {
	p := drawPod(t, name).Object
	p.Namespace = rapid.SampledFrom([]string{"default", "other"}).Draw(t, "namespace")
	if rapid.IntRange(0, 3).Draw(t, "selects") == 0 {
		p.Spec.NodeSelector = map[string]string{corev1.LabelTopologyZone: "z"}
	}
	if a := p.Spec.Affinity.PodAntiAffinity; a != nil && rapid.Bool().Draw(t, "prefers") {
		*a = corev1.PodAntiAffinity{PreferredDuringSchedulingIgnoredDuringExecution: []corev1.WeightedPodAffinityTerm{
			{Weight: 5, PodAffinityTerm: a.RequiredDuringSchedulingIgnoredDuringExecution[0]},
		}}
	}
	for i := range p.Spec.TopologySpreadConstraints {
		if rapid.Bool().Draw(t, "anyway") {
			p.Spec.TopologySpreadConstraints[i].WhenUnsatisfiable = corev1.ScheduleAnyway
		}
	}
	return NewPodInfo(p)
}

// countingDevices accepts each node, and counts those that all other rules have accepted.
type countingDevices struct {
	Devices

	asked int
}

func (d *countingDevices) Refusal(*corev1.Node) string { d.asked++; return "" }
func (*countingDevices) Failure() string               { return "" }
func (*countingDevices) Rank(string) int64             { return 0 }

func TestTheWorkForAPodDoesNotGrowWithTheCluster(t *testing.T) {
	web := &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}
	newReplica := func(i int) *PodInfo {
		p := labelled("default", fmt.Sprint(i), web.MatchLabels)
		p.Spec.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{{MaxSkew: 9, TopologyKey: corev1.LabelTopologyZone, WhenUnsatisfiable: corev1.DoNotSchedule, LabelSelector: web}}
		p.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{
			RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{TopologyKey: corev1.LabelHostname, LabelSelector: web}},
		}}
		return NewPodInfo(p)
	}
	var recounted []int
	for _, nodes := range []int{10, 10000} {
		c := NewCluster()
		for i := range nodes {
			c.SetNode(drawnNode(i))
		}
		devices := &countingDevices{}
		for i := range 4 {
			p := newReplica(i)
			p.Devices, devices.asked, c.tallies.counted = devices, 0, 0
			c.SetPod(Pod(c.Snapshot(), p, uint64(i)).Node, p)
		}
		if recounted = append(recounted, c.tallies.counted); devices.asked > 500 {
			t.Errorf("of %d nodes %d were filtered, want a sample of 500 at most", nodes, devices.asked)
		}
		daemon := labelled("default", "daemon", nil)
		daemon.Spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{
			NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchFields: []corev1.NodeSelectorRequirement{{Key: "metadata.name", Operator: corev1.NodeSelectorOpIn, Values: []string{"n7"}}}}},
		}}}
		if d := Pod(c.Snapshot(), NewPodInfo(daemon), 1); d.Node != "n7" || len(d.Refusals) > 9 {
			t.Errorf("of %d nodes a DaemonSet's pod gets %q after %d refusals", nodes, d.Node, len(d.Refusals))
		}
	}
	if recounted[0] != recounted[1] {
		t.Errorf("for the fourth replica %d of 10 nodes were counted anew, and %d of 10,000", recounted[0], recounted[1])
	}
}

func TestASampleFindsTheOnlyNodeThatFitsAndNamesAllThatDoNot(t *testing.T) {
	c := NewCluster()
	for i := range 1000 {
		c.SetNode(drawnNode(i))
	}
	p := labelled("default", "p", nil)
	for seed := range uint64(20) {
		p.Spec.NodeSelector = map[string]string{corev1.LabelHostname: fmt.Sprintf("n%d", seed*50)}
		if d := Pod(c.Snapshot(), NewPodInfo(p), seed); d.Node != p.Spec.NodeSelector[corev1.LabelHostname] {
			t.Errorf("%v gets %q", p.Spec.NodeSelector, d.Node)
		}
	}
	p.Spec.NodeSelector = map[string]string{"no": "such"}
	var refused []string
	for _, r := range Pod(c.Snapshot(), NewPodInfo(p), 1).Refusals {
		refused = append(refused, r.Node)
	}
	if !slices.Equal(refused, c.Snapshot().NodeNames()) {
		t.Errorf("refusals: %.80v…, want one for each node in their order", refused)
	}
}

func TestATallyThatNobodyAsksLetsItsNodesGo(t *testing.T) {
	c, nothing := NewCluster(), func(*domainCounts, *Node, int) {}
	c.SetNode(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}})
	c.Snapshot().countDomains(signature{kind: "once"}, nothing)
	for i := range 10 {
		c.Snapshot().countDomains(signature{kind: "always"}, nothing)
		c.SetPod("n1", NewPodInfo(labelled("default", strconv.Itoa(i), nil)))
	}
	if got := c.Snapshot().tallies.bySignature; len(got) != 1 {
		t.Errorf("kept: %v", got)
	}
}

package decide_test

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"pgregory.net/rapid"

	"skein.dev/skein/sched/decide"
)

func cluster(nodes []*corev1.Node, placed map[string][]*corev1.Pod) *decide.Snapshot {
	c := decide.NewCluster()
	c.SetNamespace("default", map[string]string{"kubernetes.io/metadata.name": "default"})
	for _, n := range nodes {
		c.SetNode(n)
	}
	for n, pods := range placed {
		for _, p := range pods {
			c.SetPod(n, decide.NewPodInfo(p))
		}
	}
	return c.Snapshot()
}

func with(p *corev1.Pod, f func(*corev1.Pod)) *corev1.Pod { f(p); return p }

func withNode(n *corev1.Node, f func(*corev1.Node)) *corev1.Node { f(n); return n }

// TestNeverOvercommits places random pods on random nodes, with removals, and
// adds up by hand what each node holds.
func TestNeverOvercommits(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := decide.NewCluster()
		room, used, count := map[string]int64{}, map[string]int64{}, map[string]int{}
		for i := range rapid.IntRange(1, 6).Draw(t, "nodes") {
			name := fmt.Sprintf("n%d", i)
			room[name] = int64(rapid.IntRange(0, 4000).Draw(t, "cpu"))
			n := node(name, fmt.Sprintf("z%d", i%2), fmt.Sprintf("%dm", room[name]))
			n.Status.Allocatable[corev1.ResourcePods] = resource.MustParse("5")
			c.SetNode(n)
		}
		type at struct {
			node string
			cpu  int64
		}
		where := map[string]at{}
		for i := range rapid.IntRange(1, 60).Draw(t, "steps") {
			if len(where) > 0 && rapid.Bool().Draw(t, "remove") {
				for name, a := range where { // any
					c.RemovePod(types.UID(name))
					used[a.node] -= a.cpu
					count[a.node]--
					delete(where, name)
					break
				}
				continue
			}
			cpu := int64(rapid.IntRange(0, 2000).Draw(t, "request"))
			name := fmt.Sprintf("p%d", i)
			p := decide.NewPodInfo(pod(name, "a", fmt.Sprintf("%dm", cpu)))
			d := decide.Pod(c.Snapshot(), p, uint64(i))
			if d.Node == "" {
				for n := range room {
					if (cpu == 0 || used[n]+cpu <= room[n]) && count[n] < 5 {
						t.Fatalf("%dm refused, but %s has %d of %d: %s", cpu, n, used[n], room[n], d.Message())
					}
				}
				continue
			}
			c.SetPod(d.Node, p)
			where[name] = at{d.Node, cpu}
			used[d.Node] += cpu
			count[d.Node]++
			if cpu > 0 && used[d.Node] > room[d.Node] || count[d.Node] > 5 {
				t.Fatalf("%s holds %dm of %dm and %d pods", d.Node, used[d.Node], room[d.Node], count[d.Node])
			}
		}
	})
}

func TestASnapshotDoesNotChange(t *testing.T) {
	c := decide.NewCluster()
	c.SetNode(node("n1", "", "1"))
	before := c.Snapshot()
	c.SetPod("n1", decide.NewPodInfo(pod("x", "x", "1")))
	c.SetNode(node("n2", "", "1"))
	if got := before.Len(); got != 1 {
		t.Errorf("the old snapshot has %d nodes", got)
	}
	if got := len(before.Node("n1").Pods()); got != 0 {
		t.Errorf("the old snapshot's node has %d pods", got)
	}
	if d := decide.Pod(before, decide.NewPodInfo(pod("p", "a", "1")), 0); d.Node != "n1" {
		t.Errorf("on the old snapshot: %q, %s", d.Node, d.Message())
	}
	if d := decide.Pod(c.Snapshot(), decide.NewPodInfo(pod("p", "a", "1")), 0); d.Node != "n2" {
		t.Errorf("on the new snapshot: %q, %s", d.Node, d.Message())
	}
}

func TestTheSameQuestionHasTheSameAnswer(t *testing.T) {
	var nodes []*corev1.Node
	for i := range 20 {
		nodes = append(nodes, node(fmt.Sprintf("n%d", i), "z", "4"))
	}
	s := cluster(nodes, nil)
	answers := map[string]int{}
	for seed := range uint64(200) {
		p := decide.NewPodInfo(pod("p", "a", "1"))
		a, b := decide.Pod(s, p, seed), decide.Pod(s, p, seed)
		if diff := cmp.Diff(a, b); diff != "" {
			t.Fatal(diff)
		}
		answers[a.Node]++
	}
	if len(answers) < 15 {
		t.Errorf("200 seeds chose among only %d of 20 equal nodes", len(answers))
	}
}

func TestVolumeKeepsItsPodInItsZone(t *testing.T) {
	s := cluster([]*corev1.Node{node("n1", "a", "1"), node("n2", "b", "1"), node("n3", "c", "1")}, nil)
	p := decide.NewPodInfo(pod("p", "a", "1"))
	p.VolumeZones = []decide.VolumeZone{{Key: corev1.LabelFailureDomainBetaZone, Values: []string{"b"}}}
	if d := decide.Pod(s, p, 1); d.Node != "n2" {
		t.Errorf("node %q, want n2: %s", d.Node, d.Message())
	}
	p.VolumeZones[0].Values = []string{"x"}
	if d := decide.Pod(s, p, 1); d.Message() != "0/3 nodes are available: 3 node(s) had no available volume zone." {
		t.Errorf("message %q", d.Message())
	}
	unlabelled := withNode(node("n1", "", "1"), func(n *corev1.Node) { n.Labels = nil })
	if d := decide.Pod(cluster([]*corev1.Node{unlabelled}, nil), p, 1); d.Node != "n1" {
		t.Errorf("a node that names no zone refuses: %s", d.Message())
	}
}

func TestPodsOfOneServiceAreSpreadWhateverElseTheirLabelsSay(t *testing.T) {
	c := decide.NewCluster()
	for i := range 4 {
		c.SetNode(node(fmt.Sprintf("n%d", i), "z", "8"))
	}
	selector := labels.Set{"serves": "web"}
	used := map[string]bool{}
	for i := range 4 {
		p := decide.NewPodInfo(with(pod(fmt.Sprintf("p%d", i), fmt.Sprintf("app%d", i), "100m"), func(p *corev1.Pod) { p.Labels["serves"] = "web" }))
		p.ServiceGroups = c.GroupsMatching("default", selector)
		d := decide.Pod(c.Snapshot(), p, uint64(i))
		c.SetPod(d.Node, p)
		used[d.Node] = true
	}
	if len(used) != 4 {
		t.Errorf("four pods of one service are on %v", used)
	}
	c.RemovePod("p0")
	if got := c.GroupsMatching("default", selector); len(got) != 3 {
		t.Errorf("after one has gone there are the groups %q", got)
	}
}

func TestWhatAPodPrefersCountsMoreThanSpreadingThatItDidNotAskFor(t *testing.T) {
	for rule, affinity := range map[string]*corev1.Affinity{
		"a node": {NodeAffinity: &corev1.NodeAffinity{PreferredDuringSchedulingIgnoredDuringExecution: []corev1.PreferredSchedulingTerm{{
			Weight: 1, Preference: corev1.NodeSelectorTerm{MatchFields: []corev1.NodeSelectorRequirement{{Key: "metadata.name", Operator: "In", Values: []string{"n0"}}}},
		}}}},
		"its like": {PodAffinity: &corev1.PodAffinity{PreferredDuringSchedulingIgnoredDuringExecution: []corev1.WeightedPodAffinityTerm{{
			Weight: 1, PodAffinityTerm: corev1.PodAffinityTerm{TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{}},
		}}}},
	} {
		c, used := decide.NewCluster(), map[string]bool{}
		for i := range 3 {
			c.SetNode(node(fmt.Sprintf("n%d", i), "z", "8"))
		}
		for i := range 3 {
			p := decide.NewPodInfo(with(pod(fmt.Sprintf("p%d", i), "a", "100m"), func(p *corev1.Pod) { p.Spec.Affinity = affinity }))
			d := decide.Pod(c.Snapshot(), p, uint64(i))
			c.SetPod(d.Node, p)
			used[d.Node] = true
		}
		if len(used) != 1 {
			t.Errorf("replicas that prefer %s are on %v", rule, used)
		}
	}
}

func TestReplicasAreSpreadOverZonesThenNodes(t *testing.T) {
	c := decide.NewCluster()
	for i := range 6 {
		c.SetNode(node(fmt.Sprintf("n%d", i), fmt.Sprintf("z%d", i%3), "8"))
	}
	perNode, perZone := map[string]int{}, map[string]int{}
	for i := range 6 {
		p := decide.NewPodInfo(pod(fmt.Sprintf("p%d", i), "a", "100m"))
		s := c.Snapshot()
		d := decide.Pod(s, p, uint64(i))
		c.SetPod(d.Node, p)
		perNode[d.Node]++
		perZone[s.Node(d.Node).Zone]++
	}
	if len(perNode) != 6 || perZone["z0"] != 2 || perZone["z1"] != 2 || perZone["z2"] != 2 {
		t.Errorf("per node %v, per zone %v", perNode, perZone)
	}
}

func TestARefreshedPodIsCountedOnceAndEarlierSnapshotsStay(t *testing.T) {
	c, first := decide.NewCluster(), pod("web", "web", "1")
	c.SetNode(node("n", "z", "1"))
	c.SetPod("n", decide.NewPodInfo(first))
	before, later := c.Snapshot(), first.DeepCopy()
	c.RefreshPod(later)
	if got := c.Snapshot().Node("n").Pods(); len(got) != 1 || got[0].Object != later || before.Node("n").Pods()[0].Object != first {
		t.Error("the new snapshot must have the later version, and the old one the first")
	}
	if c.RemovePod(first.UID); len(c.Snapshot().Node("n").Pods()) > 0 {
		t.Error("it stays when it is removed")
	}
}

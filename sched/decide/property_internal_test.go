package decide

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"pgregory.net/rapid"
)

// TestSnapshotIsWhatACountFromTheBeginningWouldBe changes a cluster in random
// steps, with snapshots in between, and compares what each node counts with a
// cluster that was told the last state alone.
func TestSnapshotIsWhatACountFromTheBeginningWouldBe(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		followed := NewCluster()
		nodes, placed, waiting := map[string]*corev1.Node{}, map[string][]*PodInfo{}, map[types.UID]string{}
		pods := map[types.UID]*PodInfo{}
		forget := func(uid types.UID) {
			for n := range placed {
				placed[n] = slices.DeleteFunc(placed[n], func(p *PodInfo) bool { return p.Object.UID == uid })
			}
		}
		for i := range rapid.IntRange(1, 40).Draw(t, "steps") {
			n := rapid.IntRange(0, 3).Draw(t, "node")
			name, uid := fmt.Sprintf("n%d", n), types.UID(fmt.Sprintf("p%d", rapid.IntRange(0, 9).Draw(t, "pod")))
			switch rapid.IntRange(0, 6).Draw(t, "what") {
			case 0:
				nodes[name] = drawnNode(n)
				followed.SetNode(nodes[name])
			case 1:
				delete(nodes, name)
				followed.RemoveNode(name)
			case 2, 3:
				p := drawPod(t, string(uid))
				forget(uid)
				placed[name], pods[uid] = append(placed[name], p), p
				followed.SetPod(name, p)
			case 4:
				forget(uid)
				followed.RemovePod(uid)
			case 5:
				if p := pods[uid]; p != nil {
					waiting[uid] = name
					followed.Nominate(p, name)
				}
			default:
				delete(waiting, uid)
				followed.ClearNomination(uid)
			}
			if i%3 == 0 {
				followed.Snapshot()
			}
		}
		told := NewCluster()
		for _, n := range nodes {
			told.SetNode(n)
		}
		for n, all := range placed {
			for _, p := range all {
				told.SetPod(n, p)
			}
		}
		for uid, n := range waiting {
			told.Nominate(pods[uid], n)
		}
		got, want := followed.Snapshot(), told.Snapshot()
		if got.Len() != want.Len() || got.zoneCount != want.zoneCount || got.podsWithTerms != want.podsWithTerms {
			t.Fatalf("%d nodes in %d zones, want %d in %d", got.Len(), got.zoneCount, want.Len(), want.zoneCount)
		}
		for i, n := range got.nodes {
			if a, b := describeNode(n), describeNode(want.nodes[i]); a != b {
				t.Fatalf("after all steps\n%s, want\n%s", a, b)
			}
		}
	})
}

// describeNode writes down all that a node counts.
func describeNode(n *Node) string {
	names := func(all []*PodInfo) []string {
		out := []string{}
		for _, p := range all {
			out = append(out, p.Object.Name)
		}
		slices.Sort(out)
		return out
	}
	return fmt.Sprintf("%s in %s: %v, waiting %v, used %+v, scored %+v, %d with terms, %d ports, groups %v",
		n.Name, n.Zone, names(n.pods), names(n.nominated), n.used, n.usedForScoring, n.podsWithTerms, len(n.ports), maps.Clone(n.groups))
}

// TestPreemptionTakesNoPodThatCouldStay checks each plan by itself: victims are
// of lower priority, without them the pod fits, and with any of them back it
// does not.
func TestPreemptionTakesNoPodThatCouldStay(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := NewCluster()
		c.SetNamespace("default", labels.Set{})
		nodes := rapid.IntRange(1, 3).Draw(t, "nodes")
		for i := range nodes {
			n := drawnNode(i)
			n.Status.Allocatable[corev1.ResourceCPU] = resource.MustParse("4")
			c.SetNode(n)
		}
		for i := range rapid.IntRange(1, 12).Draw(t, "pods") {
			c.SetPod(fmt.Sprintf("n%d", i%nodes), drawSized(t, fmt.Sprintf("old%d", i), rapid.IntRange(0, 9).Draw(t, "priority")))
		}
		p, s := drawSized(t, "new", 5), c.Snapshot()
		d := Pod(s, p, 0)
		if d.Node != "" {
			return
		}
		plan := Preempt(s, p, d, nil)
		if plan.Node == "" {
			return
		}
		for _, v := range plan.Victims {
			if v.Priority >= p.Priority {
				t.Fatalf("%s of priority %d goes for one of %d", v.Object.Name, v.Priority, p.Priority)
			}
			c.RemovePod(v.Object.UID)
		}
		fits := func() bool {
			_, ok := newFilters(c.Snapshot(), p).filterNode(c.Snapshot().Node(plan.Node))
			return ok
		}
		if !fits() {
			t.Fatalf("without %d victims the pod still does not fit on %s", len(plan.Victims), plan.Node)
		}
		for _, v := range plan.Victims {
			c.SetPod(plan.Node, v)
			if fits() {
				t.Fatalf("%s could have stayed on %s", v.Object.Name, plan.Node)
			}
			c.RemovePod(v.Object.UID)
		}
	})
}

// drawSized is a pod that asks for CPU, with any mix of terms.
func drawSized(t *rapid.T, name string, priority int) *PodInfo {
	p := drawPod(t, name).Object
	p.Spec.Priority = new(int32(priority))
	p.Spec.Containers = []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{
		corev1.ResourceCPU: *resource.NewMilliQuantity(int64(rapid.IntRange(0, 3000).Draw(t, "cpu")), resource.DecimalSI),
	}}}}
	return NewPodInfo(p)
}

package decide

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
)

func labelled(namespace, name string, l map[string]string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(name), Labels: l}}
}

func TestReplicasAreOneGroupWhateverTheirRevision(t *testing.T) {
	web := groupOf(labelled("default", "web-a-1", map[string]string{"app": "web", "pod-template-hash": "a"}))
	for _, row := range []struct {
		name   string
		pod    *corev1.Pod
		groups bool
	}{
		{"a pod of the next revision", labelled("default", "web-b-1", map[string]string{"app": "web", "pod-template-hash": "b"}), true},
		{"a member of a StatefulSet with these labels", labelled("default", "web-1", map[string]string{
			"app": "web", "statefulset.kubernetes.io/pod-name": "web-1", "apps.kubernetes.io/pod-index": "1", "controller-revision-hash": "x",
		}), true},
		{"a pod of another tier", labelled("default", "cache-1", map[string]string{"app": "web", "tier": "cache"}), false},
		{"a pod of another namespace", labelled("team", "web-1", map[string]string{"app": "web"}), false},
		{"a pod without labels", labelled("default", "bare", nil), false},
	} {
		if got := groupOf(row.pod); (got == web) != row.groups {
			t.Errorf("%s is in the group %q, a replica of web in %q", row.name, got, web)
		}
	}
}

func TestPodsWithoutLabelsAreSpreadWithTheirControllersOthers(t *testing.T) {
	owned := func(name string, owner types.UID) string {
		p := labelled("default", name, nil)
		p.OwnerReferences = []metav1.OwnerReference{{UID: owner, Controller: new(true)}}
		return groupOf(p)
	}
	if owned("a", "job-1") != owned("b", "job-1") || owned("a", "job-1") == owned("c", "job-2") {
		t.Error("the controller does not make the group")
	}
	if got := groupOf(labelled("default", "bare", nil)); got != "" {
		t.Errorf("a pod of no controller is in the group %q", got)
	}
}

func TestGroupEndsWithItsLastPod(t *testing.T) {
	c, web := NewCluster(), labels.Set{"app": "web"}
	for _, name := range []string{"web-1", "web-2", "db-1"} {
		app, _, _ := strings.Cut(name, "-")
		c.SetPod("n1", NewPodInfo(labelled("default", name, map[string]string{"app": app})))
	}
	for _, step := range []struct {
		gone types.UID
		left int
	}{{"db-1", 1}, {"web-1", 1}, {"web-2", 0}} {
		c.RemovePod(step.gone)
		if got := c.GroupsMatching("default", web); len(got) != step.left {
			t.Errorf("after the end of %s web has the groups %q, want %d", step.gone, got, step.left)
		}
	}
	if len(c.groups.byName)+len(c.groups.byLabel) != 0 {
		t.Errorf("the index keeps %v", c.groups)
	}
}

func TestAForgedOwnerIsNoWayIntoTheGroupOfAnotherNamespace(t *testing.T) {
	c, web := NewCluster(), labels.Set{"app": "web"}
	victim, forged := labelled("victim", "a", web), labelled("evil", "b", nil)
	forged.OwnerReferences = []metav1.OwnerReference{{UID: types.UID(groupOf(victim)), Controller: new(true)}}
	c.SetPod("n1", NewPodInfo(victim))
	c.SetPod("n1", NewPodInfo(forged))
	c.RemovePod("a")
	c.RemovePod("b")
	if len(c.groups.byLabel) != 0 {
		t.Errorf("the index keeps %v, and GroupsMatching would panic", c.groups)
	}
}

func TestLongLabelsMakeNoLongKeys(t *testing.T) {
	s, long := NewCluster().Snapshot(), strings.Repeat("x", 1000)
	s.countDomains(signature{"test", long}, nil)
	for sig := range s.tallies.bySignature {
		if group := groupOf(labelled("default", "a", labels.Set{"app": long})); len(group) > 100 || len(sig.of) > 100 {
			t.Errorf("the group has %d bytes, the signature %d", len(group), len(sig.of))
		}
	}
}

func TestImagesAreNamedAsEnginesNameThem(t *testing.T) {
	for image, want := range map[string]string{
		"nginx":                      "docker.io/library/nginx:latest",
		"docker.io/nginx:1":          "docker.io/library/nginx:1",
		"team/app":                   "docker.io/team/app:latest",
		"localhost/app":              "localhost/app:latest",
		"example.com:5000/app":       "example.com:5000/app:latest",
		"example.com/app:1@sha256:a": "example.com/app@sha256:a",
	} {
		if got := fullImageName(image); got != want {
			t.Errorf("%s: got %s, want %s", image, got, want)
		}
	}
}

func TestSumOfResourcesLeavesItsPartsAlone(t *testing.T) {
	gpu := corev1.ResourceName("example.com/gpu")
	has := Resources{CPU: 3, Other: map[corev1.ResourceName]int64{gpu: 2}}
	asks := Resources{CPU: 1, Pods: 1, Other: map[corev1.ResourceName]int64{gpu: 2, "hugepages-2Mi": 1}}
	sum := has.addScaled(asks, 1)
	if sum.CPU != 4 || sum.Pods != 1 || sum.Other[gpu] != 4 || sum.Other["hugepages-2Mi"] != 1 {
		t.Errorf("sum %+v", sum)
	}
	back := sum.addScaled(asks, -1)
	if back.CPU != 3 || back.Pods != 0 || back.Other[gpu] != 2 || len(back.Other) != 1 {
		t.Errorf("taken off again: %+v", back)
	}
	if has.Other[gpu] != 2 || len(asks.Other) != 2 {
		t.Errorf("the parts were changed: %+v, %+v", has, asks)
	}
}

func TestSeedsThatCountUpReachAllNodesInNoOrder(t *testing.T) {
	// Seeds count up from one decision to the next: over ten nodes all must come
	// up among a hundred, and not in their order.
	var order []int
	for seed := range uint64(100) {
		if n := int(mixSeed(seed) % 10); !slices.Contains(order, n) {
			order = append(order, n)
		}
	}
	if len(order) != 10 || slices.IsSorted(order) {
		t.Errorf("in order of seeds the nodes are %v", order)
	}
}

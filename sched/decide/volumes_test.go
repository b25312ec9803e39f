package decide_test

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"skein.dev/skein/sched/decide"
)

// TestPreemptionFreesAClaimThatOnePodAloneMayUse has its user on a node that
// the pod would not even need.
func TestPreemptionFreesAClaimThatOnePodAloneMayUse(t *testing.T) {
	claim := []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{
		PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "only"},
	}}}
	user := podLine{PodSpec: corev1.PodSpec{Volumes: claim, Priority: new(int32(1))}}.object("user")
	p := decide.NewPodInfo(podLine{PodSpec: corev1.PodSpec{Volumes: claim, Priority: new(int32(10))}}.object("new"))
	p.ExclusiveClaims = []string{"only"}
	s := cluster([]*corev1.Node{node("n1", "", "4"), node("n2", "", "4")}, map[string][]*corev1.Pod{"n2": {user}})
	d := decide.Pod(s, p, 1)
	want := "0/2 nodes are available: 2 node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod."
	if d.Node != "" || d.Message() != want {
		t.Fatalf("node %q, message %q, want %q", d.Node, d.Message(), want)
	}
	if got := decide.Preempt(s, p, d, nil); got.Node != "n2" || len(got.Victims) != 1 {
		t.Errorf("preempted on %q: %d pods, want the user of the claim on n2 (%s)", got.Node, len(got.Victims), got.Message)
	}
}

func TestClaimsOfOnePodGetTheirVolumesOnOneNode(t *testing.T) {
	n := cluster([]*corev1.Node{node("n1", "", "4")}, nil).Node("n1")
	p := decide.NewPodInfo(pod("db", "db", "1"))
	of := func(volumes ...string) decide.UnboundClaim {
		var c decide.UnboundClaim
		for _, v := range volumes {
			c.Candidates = append(c.Candidates, decide.VolumeCandidate{Name: v})
		}
		return c
	}
	made := func(volumes ...string) decide.UnboundClaim {
		c := of(volumes...)
		c.Provisioned = true
		return c
	}
	on := func(selected string) decide.UnboundClaim {
		return decide.UnboundClaim{Provisioned: true, SelectedNode: selected}
	}
	for _, row := range []struct {
		name   string
		claims []decide.UnboundClaim
		want   []string // nil: the node does not do
	}{
		{"each gets another one", []decide.UnboundClaim{of("v1"), of("v1", "v2")}, []string{"v1", "v2"}},
		{"two cannot share one", []decide.UnboundClaim{of("v1"), of("v1")}, nil},
		{"what is missing can be made", []decide.UnboundClaim{of("v1"), made("v1")}, []string{"v1", ""}},
		{"what exists is not made", []decide.UnboundClaim{made("v1")}, []string{"v1"}},
		{"what is to be made needs space", []decide.UnboundClaim{{Provisioned: true, SpaceKnown: true}}, nil},
		{"which the node may have", []decide.UnboundClaim{{Provisioned: true, SpaceKnown: true, Space: []decide.StorageCapacity{{Nodes: labels.Everything(), Bytes: 1}}}}, []string{""}},
		{"one that is being made has its space", []decide.UnboundClaim{{Provisioned: true, SpaceKnown: true, SelectedNode: "n1"}}, []string{""}},
		{"without volumes and provisioner there is none", []decide.UnboundClaim{of()}, nil},
		{"one that is being made here will do", []decide.UnboundClaim{on("n1")}, []string{""}},
		{"one that is being made elsewhere will not", []decide.UnboundClaim{on("n2")}, nil},
	} {
		t.Run(row.name, func(t *testing.T) {
			p.UnboundClaims = row.claims
			got, ok := decide.AssignVolumes(n, p)
			if ok != (row.want != nil) || !slices.Equal(got, row.want) {
				t.Errorf("%q %v, want %q", got, ok, row.want)
			}
		})
	}
}

func TestAFullDiskIsTheReasonThatIsGiven(t *testing.T) {
	p := decide.NewPodInfo(pod("db", "db", "1"))
	p.UnboundClaims = []decide.UnboundClaim{{Provisioned: true, SpaceKnown: true}}
	d := decide.Pod(cluster([]*corev1.Node{node("n1", "", "4")}, nil), p, 1)
	if want := "0/1 nodes are available: 1 node(s) did not have enough free storage."; d.Message() != want {
		t.Errorf("message %q, want %q", d.Message(), want)
	}
}

func TestAVolumeIsMadeWhereItCanGrow(t *testing.T) {
	small, large := node("small", "", "4"), node("large", "", "4")
	small.Labels["disk"], large.Labels["disk"] = "small", "large"
	p := decide.NewPodInfo(pod("db", "db", "1"))
	p.UnboundClaims = []decide.UnboundClaim{{Provisioned: true, Bytes: 10, SpaceKnown: true, Space: []decide.StorageCapacity{
		{Nodes: labels.Set{"disk": "small"}.AsSelector(), Bytes: 20}, {Nodes: labels.Set{"disk": "large"}.AsSelector(), Bytes: 200},
	}}}
	for seed := range uint64(20) {
		if d := decide.Pod(cluster([]*corev1.Node{small, large}, nil), p, seed); d.Node != "large" {
			t.Fatalf("seed %d: got node %q, want large", seed, d.Node)
		}
	}
}

func TestAPodWaitsForANodeWithItsDriver(t *testing.T) {
	p, nodes := decide.NewPodInfo(pod("db", "db", "1")), cluster([]*corev1.Node{node("n1", "", "4"), node("n2", "", "4")}, nil)
	p.RequiredDrivers = []decide.RequiredDriver{{Name: "disks", Nodes: map[string]bool{}}}
	d := decide.Pod(nodes, p, 1)
	if want := "0/2 nodes are available: 2 disks CSI driver is not installed on the node."; d.Message() != want {
		t.Errorf("message %q, want %q", d.Message(), want)
	}
	p.RequiredDrivers[0].Nodes["n2"] = true
	if d := decide.Pod(nodes, p, 1); d.Node != "n2" {
		t.Errorf("got node %q, want n2", d.Node)
	}
}

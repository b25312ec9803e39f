package leave

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/status"
)

// meshOf reads "a* b c- d!": a leads, b votes, c does not, d is dead and votes.
func meshOf(text string, now time.Time) *status.Mesh {
	m := &status.Mesh{}
	for f := range strings.FieldsSeq(text) {
		p := status.Peer{Name: f[:1], Health: "Alive", Raft: "voter", Since: now.Add(-20 * time.Second)}
		switch {
		case strings.Contains(f, "*"):
			p.Raft = "leader"
		case strings.Contains(f, "-"):
			p.Raft = "non-voter"
		}
		if strings.Contains(f, "!") {
			p.Health = "Dead"
		}
		m.Peers = append(m.Peers, p)
	}
	return m
}

func TestWhatAPeerTakesAlongWhenItGoes(t *testing.T) {
	for _, c := range []struct{ rule, mesh, want string }{
		{"alone nobody misses it", "a*", ""},
		{"one of three voters can go", "a* b c", ""},
		{"a non-voter can", "a- b* c", ""},
		{"the only voter", "a* b- c-", "a is the only voter: b, c cannot make changes or start pods without it"},
		{"nobody is left who could miss it", "a* b-!", ""},
		{"one of two that are left of three", "a* b c!", "1 of 3 voters do not answer (c), so a is needed: b cannot make changes or start pods without it"},
		{"one of two voters", "a* b", "a is one of 2 voters, a majority of which must be running: b cannot make changes or start pods without it"},
	} {
		if got := describeLoss(meshOf(c.mesh, time.Now()), "a"); got != c.want {
			t.Errorf("%s: got %q, want %q", c.rule, got, c.want)
		}
	}
}

func TestAMachineThatWasReplacedIsNotTakenForTheNewOne(t *testing.T) {
	mesh := func(quorum bool, id string) *status.Mesh {
		return &status.Mesh{Quorum: quorum, Peers: []status.Peer{{Name: "a", ServerID: id}, {Name: "b", ServerID: "other"}}}
	}
	for _, c := range []struct {
		rule string
		mesh *status.Mesh
		want bool
	}{
		{"nobody answers", nil, false},
		{"it is the one", mesh(true, "old"), false},
		{"it becomes a new server just now", mesh(true, "next"), false},
		{"its server is not known", mesh(true, ""), false},
		{"another machine joined as a", mesh(true, "new"), true},
		{"who says so has no quorum", mesh(false, "new"), false},
	} {
		if got := isReplaced(c.mesh, "a", "old", "next"); got != c.want {
			t.Errorf("%s: %t", c.rule, got)
		}
	}
}

func TestWhatAMeshLosesForGoodWithThePeersData(t *testing.T) {
	const lost = " would lose quorum permanently: the vote of a cannot be reassigned without it"
	for _, c := range []struct{ rule, mesh, want string }{
		{"alone", "a*", ""},
		{"a non-voter", "a- b*!", ""},
		{"the only voter, whether the other runs or not", "a* b-!", "b" + lost},
		{"one of two voters", "a* b! c-!", "b, c" + lost},
		{"one of three: the two others are a majority once they are back", "a* b! c!", ""},
	} {
		if got := describeFinalLoss(meshOf(c.mesh, time.Now()), "a"); got != c.want {
			t.Errorf("%s: got %q, want %q", c.rule, got, c.want)
		}
	}
}

func TestWhatBecomesOfThePodsOfALostMachine(t *testing.T) {
	set := func(kind string) *metav1.OwnerReference {
		yes := true
		return &metav1.OwnerReference{Kind: kind, Name: "x", Controller: &yes}
	}
	done := podOf("done", nil)
	done.Status.Phase = corev1.PodSucceeded
	db := podOf("db-0", set("StatefulSet"))
	db.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data-db-0"}}}}
	pods := []corev1.Pod{*podOf("web", set("ReplicaSet")), *podOf("agent", set("DaemonSet")), *podOf("lone", nil), *done, *db}
	bound := map[types.NamespacedName]bool{{Namespace: db.Namespace, Name: "data-db-0"}: true}
	want := "pods that will restart on other machines, without their local data: 1; " +
		"pods that will stay Pending, because their volumes are on its disk: default/db-0 (deleting the claim and the pod discards the data); " +
		"pods that will be lost, because no workload recreates them: default/lone"
	if got := describeFate(pods, bound); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := describeFate(nil, nil); got != "" {
		t.Errorf("without pods: %q", got)
	}
}

func TestNobodyLeavesDuringAnUpgrade(t *testing.T) {
	s := &Surroundings{Name: "p3", Others: []string{"p1", "p2"}, There: &status.Mesh{Quorum: true}}
	if err := s.CanLeave(); err != nil {
		t.Fatal(err)
	}
	s.There.Upgrading = "p1"
	if err := s.CanLeave(); err == nil || !strings.Contains(err.Error(), "p1 is trying a new binary") {
		t.Errorf("got %v, want a refusal that names p1", err)
	}
}

package leave

import (
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/status"
)

func TestAFullPeerThatTheMeshNeedsStaysOne(t *testing.T) {
	at := func(name, raft string, health member.State) status.Peer {
		return status.Peer{Name: name, Raft: raft, Health: string(health), Worker: raft == ""}
	}
	for _, row := range []struct {
		rule  string
		peers []status.Peer
		want  string // in the refusal; "": there is none
	}{
		{"one of three may go", []status.Peer{at("a", "leader", member.Alive), at("b", "voter", member.Alive), at("c", "voter", member.Alive)}, ""},
		{"the only voter hands its vote over", []status.Peer{at("a", "leader", member.Alive), at("b", "non-voter", member.Alive)}, ""},
		{"but to nobody who does not answer", []status.Peer{at("a", "leader", member.Alive), at("b", "non-voter", member.Dead)}, "last full peer"},
		{"nor to a worker", []status.Peer{at("a", "leader", member.Alive), at("w", "", member.Alive)}, "last full peer"},
		{"one of two that are left of three is needed", []status.Peer{at("a", "leader", member.Alive), at("b", "voter", member.Alive), at("c", "voter", member.Dead)}, "so a is needed"},
	} {
		err := judgeDemotion(&status.Mesh{Quorum: true, Peers: row.peers}, "a")
		if (err == nil) != (row.want == "") || err != nil && !strings.Contains(err.Error(), row.want) {
			t.Errorf("%s: %v; want %q", row.rule, err, row.want)
		}
	}
}

func TestADemotionSeesAVolumeThatIsMadeWhileItAsksTheCluster(t *testing.T) {
	client, onDisk := fake.NewClientset(), ""
	check := func() error { return checkNoVolumes(t.Context(), client, "a", func() string { return onDisk }) }
	if err := check(); err != nil {
		t.Errorf("without volumes: %v", err)
	}
	client.PrependReactor("list", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
		onDisk = "1 in /volumes"
		return false, nil, nil
	})
	if err := check(); err == nil || !strings.Contains(err.Error(), "1 in /volumes") {
		t.Errorf("got %v, want a refusal that names the volume", err)
	}
}

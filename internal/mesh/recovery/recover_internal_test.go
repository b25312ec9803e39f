package recovery

import (
	"strings"
	"testing"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/status"
)

func TestAMeshIsRecoveredOnlyWithoutAQuorumAndFromTheLongestLog(t *testing.T) {
	voter := func(name string, term, index uint64) status.Peer {
		return status.Peer{Name: name, Raft: "voter", Answers: true, LogEnd: &member.LogEnd{Term: term, Index: index}}
	}
	lost := func(name string) status.Peer { return status.Peer{Name: name, Raft: "voter"} }
	spare := voter("d", 2, 9)
	spare.Raft = "non-voter"
	frozen := voter("a", 2, 9)
	frozen.Frozen = "entry of a newer version"
	twin, frozenTwin := voter("0", 2, 9), voter("0", 2, 9)
	twin.Raft, frozenTwin.Raft, frozenTwin.Frozen = spare.Raft, spare.Raft, frozen.Frozen
	for _, row := range []struct {
		name   string
		mesh   status.Mesh
		refuse string
		lost   string
	}{
		{"two of three are lost", status.Mesh{Peers: []status.Peer{voter("a", 2, 9), lost("b"), lost("c")}}, "", "b c"},
		{"a worker has no part in it", status.Mesh{Peers: []status.Peer{voter("a", 2, 9), lost("b"), {Name: "w", Raft: "none", Worker: true}}}, "", "b"},
		{"a witness that answers makes a quorum", status.Mesh{Peers: []status.Peer{voter("a", 2, 9), lost("b")}, Witnesses: []status.Peer{voter("w", 2, 9)}}, "2 of 3 voters answer", ""},
		{"one that is lost does not", status.Mesh{Peers: []status.Peer{voter("a", 2, 9), lost("b")}, Witnesses: []status.Peer{lost("w")}}, "", "b"},
		{"a quorum works", status.Mesh{Quorum: true, Peers: []status.Peer{voter("a", 2, 9)}}, "has a quorum", ""},
		{"a quorum could", status.Mesh{Peers: []status.Peer{voter("a", 2, 9), voter("b", 2, 9), lost("c")}}, "2 of 3 voters answer", ""},
		{"a peer without a vote has more", status.Mesh{Peers: []status.Peer{voter("a", 2, 8), lost("b"), lost("c"), spare}}, "d has writes that a lacks", ""},
		{"a later term has more", status.Mesh{Peers: []status.Peer{voter("a", 1, 20), lost("b"), lost("c"), spare}}, "d has writes that a lacks", ""},
		{"the peer itself has most", status.Mesh{Peers: []status.Peer{voter("a", 3, 1), lost("b"), lost("c"), spare}}, "", "b c"},
		{"of equal logs the first by name goes on", status.Mesh{Peers: []status.Peer{spare, voter("a", 2, 9), lost("b"), lost("c")}}, "", "b c"},
		{"and no other", status.Mesh{Peers: []status.Peer{voter("a", 2, 9), lost("b"), lost("c"), twin}}, "0 has the same writes as a", ""},
		{"unless the first cannot", status.Mesh{Peers: []status.Peer{frozenTwin, voter("a", 2, 9), lost("b"), lost("c")}}, "", "b c"},
		{"its program is too old", status.Mesh{Peers: []status.Peer{frozen, lost("b")}}, "cannot read the end of its log", ""},
	} {
		plan, err := Plan(&row.mesh, "a")
		if row.refuse != "" {
			if err == nil || !strings.Contains(err.Error(), row.refuse) {
				t.Errorf("%s: %v, want %q", row.name, err, row.refuse)
			}
			continue
		}
		if err != nil || strings.Join(plan.Lost, " ") != row.lost {
			t.Errorf("%s: %+v, %v; want %s to be lost", row.name, plan, err, row.lost)
		}
	}
}

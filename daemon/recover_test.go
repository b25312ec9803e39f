package daemon_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/status"
	"skein.dev/skein/daemon"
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
		plan, err := daemon.PlanRecovery(&row.mesh, "a")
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

// The only voter is lost, and comes back when the other has gone on without it.
func TestAPeerThatWasLeftOutOfARecoveryComesBackAsANewServer(t *testing.T) {
	first, second := apiOnly(t, "first"), apiOnly(t, "second")
	first.run(found)
	second.join(first)
	first.note("a")
	second.eventually("the write", func() bool { return second.has("a") })
	second.stop() // first: or it would vote when the other stops
	first.stop()

	if err := daemon.RequestRecovery(second.config); err != nil {
		t.Fatal(err)
	}
	second.serve()
	second.note("b")
	first.eventually("a second recovery is refused", func() bool {
		_, err := daemon.FindRecovery(t.Context(), first.config, true, func(string) {})
		return err != nil && strings.Contains(err.Error(), "recovered on second")
	})
	if err := first.tryStart(); err == nil || !strings.Contains(err.Error(), "begins anew") {
		t.Fatalf("start with the data of the old incarnation: %v", err)
	}
	first.serve()
	first.eventually("all writes", func() bool { return first.has("a") && first.has("b") })
	first.eventually("one mesh", func() bool { return len(first.status().Store.Voters) == 1 && first.status().Quorum })
}

// Each of two peers is recovered while it cannot reach the other.
func TestTwoRecoveriesAreReportedAndEndInOneCluster(t *testing.T) {
	first, second := apiOnly(t, "first"), apiOnly(t, "second")
	first.run(found)
	second.join(first)
	first.note("a")
	second.eventually("the write", func() bool { return second.has("a") })
	if _, err := daemon.FindSibling(t.Context(), second.config, "first"); err == nil {
		t.Error("a peer of the same cluster is taken for one of a second")
	}
	second.stop()
	first.stop()
	for _, p := range []*apiPeer{first, second} {
		if err := daemon.RequestRecovery(p.config); err != nil {
			t.Fatal(err)
		}
		p.serve()
		p.note("only-on-" + p.config.Name)
	}
	isSplit := func(p *apiPeer) bool {
		return slices.ContainsFunc(p.status().Peers, func(one status.Peer) bool { return one.SecondCluster })
	}
	second.eventually("the status tells of the second cluster", func() bool { return isSplit(second) })

	var sibling *daemon.Sibling
	second.eventually("the other cluster is found", func() bool {
		var err error
		sibling, err = daemon.FindSibling(t.Context(), second.config, "first")
		return err == nil
	})
	second.stop()
	// It is cut off at its last step, when the old store has been set aside.
	cluster := filepath.Join(second.config.DataDir, "keys", "cluster.json")
	if err := errors.Join(os.Rename(cluster, cluster+".moved"), os.Mkdir(cluster, 0o700)); err != nil {
		t.Fatal(err)
	}
	if sibling.Join(t.Context()) == nil {
		t.Error("the join was not cut off")
	}
	if err := errors.Join(os.Remove(cluster), os.Rename(cluster+".moved", cluster)); err != nil {
		t.Fatal(err)
	}
	second.serve()
	if kept, _ := filepath.Glob(filepath.Join(second.config.DataDir, "raft", "lost*")); len(kept) != 1 {
		t.Errorf("set aside are %v, want the old store", kept)
	}
	first.note("b")
	second.eventually("the writes of the kept cluster", func() bool { return second.has("only-on-first") && second.has("b") })
	first.eventually("one cluster", func() bool { return !isSplit(first) && !isSplit(second) })
	if second.has("only-on-second") {
		t.Error("the peer still has what only its old cluster had")
	}
}

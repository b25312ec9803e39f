package daemon_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"skein.dev/skein/api/status"
	"skein.dev/skein/daemon"
)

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
	if err := first.tryStart(); err == nil || !strings.Contains(err.Error(), "starting over") {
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

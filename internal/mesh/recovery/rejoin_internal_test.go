package recovery

import (
	"strings"
	"testing"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/raftstore"
)

func newMember(t *testing.T, r *datadir.Record) *Member {
	t.Helper()
	dir := t.TempDir()
	return &Member{Machine: datadir.Machine{DataDir: dir}, Own: datadir.NewOwn(dir, r)}
}

// The process may end at any moment after the data turned out to be wrong.
func TestThatAPeerMustBecomeAnotherServerIsKeptUntilTheMeshWorksWithIt(t *testing.T) {
	p := newMember(t, &datadir.Record{Name: "a", ServerID: "old"})
	next := func() string {
		t.Helper()
		r, err := datadir.LoadRecord(p.Machine.DataDir)
		if err != nil {
			t.Fatal(err)
		}
		return string(r.Next)
	}
	if err := p.recordNextServer(); err != nil {
		t.Fatal(err)
	}
	id := next()
	if err := p.recordNextServer(); err != nil || id == "" || next() != id {
		t.Errorf("server %q, then %q: %v", id, next(), err)
	}
	own := &v1alpha1.Peer{Spec: v1alpha1.PeerSpec{ServerID: "another"}}
	own.Name = "a"
	if err := p.SaveSeeds([]*v1alpha1.Peer{own}, func() bool { return true }); err != nil || next() != id {
		t.Errorf("it forgot that the mesh has another server on record: %v", err)
	}
	own.Spec.ServerID = "old"
	if err := p.SaveSeeds([]*v1alpha1.Peer{own}, func() bool { return true }); err != nil || next() != "" {
		t.Errorf("it would leave a server that the mesh works with: %v", err)
	}
}

func TestTheOnlyVoterWithoutItsDataNamesThePeerThatHasACopy(t *testing.T) {
	p := newMember(t, &datadir.Record{Seeds: []identity.PeerAddress{{Name: "second"}}})
	advice := strings.Join(hint.Of(p.acceptLoss("raft", raftstore.ErrLost)), "; ")
	if !strings.Contains(advice, "`skein recover` on second") || strings.Contains(advice, "reset") {
		t.Errorf("got the advice %q, want to recover on the other peer", advice)
	}
}

func TestSavingSeedsKeepsTheNextServerUntilTheReplicaIsVerified(t *testing.T) {
	p := newMember(t, &datadir.Record{Name: "a", ServerID: "old", Next: "new"})
	own, other := &v1alpha1.Peer{Spec: v1alpha1.PeerSpec{ServerID: "old"}}, &v1alpha1.Peer{Spec: v1alpha1.PeerSpec{Addresses: []string{"127.0.0.2"}}}
	own.Name, other.Name = "a", "b"
	for _, verified := range []bool{false, true} {
		if err := p.SaveSeeds([]*v1alpha1.Peer{own, other}, func() bool { return verified }); err != nil {
			t.Fatal(err)
		}
		if r := p.Own.Read(); (r.Next == "") != verified || len(r.Seeds) != 1 {
			t.Errorf("verified %t: the next server is %q, the seeds are %v", verified, r.Next, r.Seeds)
		}
	}
}

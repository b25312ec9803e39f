package fence

import (
	"context"
	"errors"
	"testing"

	"skein.dev/skein/api/fencing"
	"skein.dev/skein/api/store"
	"skein.dev/skein/raftstore"
	"skein.dev/skein/raftstore/storetest"
)

// readOnlyStore refuses writes. The revision would not show that there was none: a new store writes by itself.
type readOnlyStore struct{ store.Store }

func (readOnlyStore) Propose(context.Context, store.Txn) (store.Result, error) {
	return store.Result{}, errors.New("it has written to the store")
}

func TestWhoAsksForALeaseIsNotLost(t *testing.T) {
	s, err := raftstore.Open(raftstore.Config{ServerID: "server-1", Name: "p1", Storage: storetest.Memory(), Bootstrap: true})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	defer func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}()
	l := Losses{s}
	record := func(peer string) int64 {
		t.Helper()
		revision, err := l.RecordLoss(ctx, peer)
		if err != nil {
			t.Fatal(err)
		}
		return revision
	}
	stands := func(peer string, revision int64) bool {
		t.Helper()
		yes, err := l.LossStands(ctx, peer, revision)
		if err != nil {
			t.Fatal(err)
		}
		return yes
	}
	first, other := record("p2"), record("p3")
	if again := record("p2"); again != first || !stands("p2", first) || stands("p2", other) {
		t.Errorf("recorded at %d and %d", first, again)
	}
	if err := (Losses{readOnlyStore{s}}).renewLease(ctx, "p1", fencing.Request{Unattended: true}); err != nil {
		t.Errorf("the lease of a peer that was not lost: %v", err)
	}
	if l.renewLease(ctx, "p2", fencing.Request{Unattended: true}) == nil || !stands("p2", first) {
		t.Error("pods may run on that nobody looks after, on a machine that is taken for lost")
	}
	if err := l.renewLease(ctx, "p2", fencing.Request{}); err != nil || stands("p2", first) || !stands("p3", other) {
		t.Errorf("%v: p2 is recorded %t, p3 %t", err, stands("p2", first), stands("p3", other))
	}
	if later := record("p2"); later <= first {
		t.Errorf("the next loss has revision %d, the first had %d", later, first)
	}
}

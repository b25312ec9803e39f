package trial

import (
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/raftstore/storetest"
)

func TestPeersTryProgramsOneAtATimeWhoeverAsksThem(t *testing.T) {
	s, ctx := storetest.New(t), t.Context()
	third := roster.NewPeer("p3", v1alpha1.PeerSpec{Class: v1alpha1.Full})
	peers := func() []*v1alpha1.Peer { return []*v1alpha1.Peer{third} }
	one, other := Turn{s, "p1", peers}, Turn{s, "p2", peers}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(one.takeTurn(ctx, time.Minute))
	if err := other.takeTurn(ctx, time.Minute); err == nil || !strings.Contains(err.Error(), "p1") {
		t.Errorf("a second peer restarts while p1 tries a program: %v", err)
	}
	must(one.takeTurn(ctx, time.Minute)) // its own does not stand in the way
	must(other.giveBack(ctx))
	if other.takeTurn(ctx, time.Minute) == nil {
		t.Error("p2 has ended the turn of p1")
	}
	must(one.giveBack(ctx))
	must(one.giveBack(ctx))
	must(other.takeTurn(ctx, -time.Hour)) // it never came back
	if holder := FindTurnHolder(s.Local()); holder != "" {
		t.Errorf("%s still has the turn", holder)
	}
	third.Spec.Leaving = true
	if err := one.takeTurn(ctx, time.Minute); err == nil || !strings.Contains(err.Error(), "p3 is being removed") {
		t.Errorf("a peer restarts while another gives up its vote: %v", err)
	}
	third.Spec.Leaving = false
	must(one.takeTurn(ctx, time.Minute))
	if holder := FindTurnHolder(s.Local()); holder != "p1" {
		t.Errorf("%q has the turn, want p1", holder)
	}
}

package daemon

import (
	"strings"
	"testing"
	"time"

	"skein.dev/skein/raftstore/storetest"
)

func TestPeersTryProgramsOneAtATimeWhoeverAsksThem(t *testing.T) {
	s, ctx := storetest.New(t), t.Context()
	one, other := upgradeTurn{s, "p1"}, upgradeTurn{s, "p2"}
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
	must(one.takeTurn(ctx, time.Minute))
}

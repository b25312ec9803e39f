package nodelifecycle

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
)

func TestAPeerThatDiesWakesOnlyItsNodeAmongTenThousand(t *testing.T) {
	for _, size := range []int{10, 10000} {
		names := make([]member.Name, size)
		peers := make([]member.Peer, size)
		for i := range names {
			names[i] = member.Name(fmt.Sprintf("p%05d", i))
			peers[i] = member.Peer{Name: names[i], State: member.Alive}
		}
		view := membertest.New()
		view.Set(peers...) // New would sort them once for each
		were := slices.Clone(view.Peers())
		view.SetState(names[7], member.Dead)
		if got := listConcerned(were, view.Peers(), time.Now()); !slices.Equal(got, names[7:8]) {
			t.Errorf("of %d peers %d are concerned, want only %s", size, len(got), names[7])
		}
	}
}

package recovery

import (
	"slices"
	"testing"

	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
)

// If all asked all, one suspect would cause the load by which others become suspects.
func TestOnlyPeersThatAreMissedAreAskedForALaterIncarnation(t *testing.T) {
	all := []identity.PeerAddress{{Name: "well"}, {Name: "suspect"}, {Name: "unheard"}}
	got := withoutAlive(all, []member.Peer{{Name: "well", State: member.Alive}, {Name: "suspect", State: member.Suspect}})
	if !slices.Equal(got, all[1:]) {
		t.Errorf("got %v, want %v", got, all[1:])
	}
}

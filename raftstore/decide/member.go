package decide

import (
	"slices"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/role"
)

// Member is a full peer as the daemon knows it from its Peer record and from gossip, or a
// witness.
type Member struct {
	ServerID member.ServerID
	Name     member.Name
	Address  string // where others dial its raft and peer RPC ports
	Zone     string
	// Dead says that probes confirmed it; a suspicion is not enough.
	Dead bool
	// Leaving asks that the peer be removed from the raft configuration: it
	// leaves the mesh, or an operator gave it up. Nothing else removes a server;
	// a member that is merely missing from the list is left alone.
	Leaving bool
	// Declines are the roles that the peer never holds.
	Declines []role.Name
}

// Equal reports whether two members are the same in all fields.
func (m Member) Equal(o Member) bool {
	same := slices.Equal(m.Declines, o.Declines)
	return same && m.ServerID == o.ServerID && m.Name == o.Name && m.Address == o.Address && m.Zone == o.Zone &&
		m.Dead == o.Dead && m.Leaving == o.Leaving
}

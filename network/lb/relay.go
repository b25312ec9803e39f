package lb

import (
	"net/netip"
	"slices"
	"time"
)

// Relay spreads the connections that arrive for an address over the machines of one link. Their
// packets are passed on unchanged: each machine has the fronts itself, sees the client's address, and
// replies to the client directly (direct server return).
type Relay struct {
	Addr  netip.Addr
	Ports []Port
	// Link is the index of the interface on which the packets arrive and the machines are.
	Link int
	// Self is this machine's address there. What is chosen for it stays here.
	Self netip.Addr
	// Ready are the machines that get new connections, at least one. Draining ones keep those that
	// they have. All are of Addr's family.
	Ready, Draining []netip.Addr
	// Affinity keeps a client on its machine until it has sent nothing for this time; 0: each
	// connection is on its own.
	Affinity time.Duration
}

// Equal reports whether both are the same for the kernel.
func (r Relay) Equal(o Relay) bool {
	return r.Addr == o.Addr && r.Link == o.Link && r.Self == o.Self && r.Affinity == o.Affinity &&
		slices.Equal(r.Ports, o.Ports) && slices.Equal(r.Ready, o.Ready) && slices.Equal(r.Draining, o.Draining)
}

package network

import (
	"net/netip"
	"slices"
)

// AddressBehindNAT returns the address by which a machine with these pod ranges goes if it is behind
// NAT: its end of the tunnel, which is its alone and reached from all others. It is not valid without ranges.
func AddressBehindNAT(podCIDRs []netip.Prefix) netip.Addr {
	if len(podCIDRs) == 0 {
		return netip.Addr{}
	}
	return tunnelAddress(Peer{PodCIDRs: podCIDRs}, podCIDRs[0].Addr().Is4())
}

// IsBehindNAT reports whether the peer goes by [AddressBehindNAT]. Only WireGuard reaches it then,
// once it has called.
func (p Peer) IsBehindNAT() bool { return slices.Contains(p.Addresses, AddressBehindNAT(p.PodCIDRs)) }

// findRelay returns the full peer through which machines behind NAT reach each other. All must choose
// the same, as WireGuard takes a range's packets from one peer alone: the first that lives.
func findRelay(peers []Peer) (relay Peer, found bool) {
	for _, p := range peers {
		if !p.Worker && !p.Lost && p.WireGuardKey != "" && (!found || p.Name < relay.Name) {
			relay, found = p, true
		}
	}
	return relay, found
}

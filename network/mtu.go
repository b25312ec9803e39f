package network

import (
	"net/netip"
	"slices"
)

const (
	ethernetMTU = 1500
	// minIPv6MTU is what every link must carry (RFC 8200). Where a tunnel has less room,
	// its own packets are fragmented.
	minIPv6MTU = 1280

	// What a tunnel adds to a pod's packet.
	vxlanOverIPv4 = 20 + 8 + 8 + 14 // IP, UDP, VXLAN, Ethernet
	vxlanOverIPv6 = vxlanOverIPv4 + 20
	// wireGuardOverhead is that over IPv6: an endpoint may roam to either family.
	wireGuardOverhead = 40 + 8 + 32
)

// listUsedAddresses returns the machine's addresses by which pods' packets may travel:
// those of the pods' families, and the end of the tunnel.
func listUsedAddresses(f facts) []netip.Addr {
	ranges := slices.Clone(f.cluster)
	for _, p := range f.peers {
		ranges = append(ranges, p.PodCIDRs...)
	}
	vtep := findAddress(Peer{Addresses: f.own}, tunnelsUseIPv4(f))
	return slices.DeleteFunc(slices.Clone(f.own), func(a netip.Addr) bool {
		return a != vtep && !slices.ContainsFunc(ranges, func(c netip.Prefix) bool { return c.Addr().Is4() == a.Is4() })
	})
}

// findLinkMTU returns the least MTU of the interfaces with one of the addresses; 0 if
// there is none.
func findLinkMTU(links []link, addresses []netip.Addr) int {
	mtu := 0
	for _, l := range links {
		has := slices.ContainsFunc(l.prefixes, func(p netip.Prefix) bool { return slices.Contains(addresses, p.Addr()) })
		if has && (mtu == 0 || l.mtu < mtu) {
			mtu = l.mtu
		}
	}
	return mtu
}

// innerMTU returns how large a pod's packet may be in a tunnel over a link with this MTU.
func (p *plan) innerMTU(overlay Overlay, linkMTU int) int {
	switch {
	case overlay == OverlayNever:
	case overlay == OverlayWireGuard:
		linkMTU -= wireGuardOverhead
	case p.vtep.Is4():
		linkMTU -= vxlanOverIPv4
	default:
		linkMTU -= vxlanOverIPv6
	}
	if hasIPv6(p.podCIDRs) {
		return max(linkMTU, minIPv6MTU)
	}
	return linkMTU
}

// limitRoutes has routes to a peer whose link is narrower than this one's say so. A
// switch drops what is too large for a port and tells nobody; this machine tells the
// pod (RFC 1191, RFC 8201).
func (p *plan) limitRoutes(routes []route, peer Peer, f facts) {
	if peer.MTU == 0 || peer.MTU >= f.mtu {
		return
	}
	for i := range routes {
		if routes[i].mtu = peer.MTU; routes[i].overlay {
			routes[i].mtu = p.innerMTU(f.overlay, peer.MTU)
		}
	}
}

func hasIPv6(ranges []netip.Prefix) bool {
	return slices.ContainsFunc(ranges, func(c netip.Prefix) bool { return c.Addr().Is6() })
}

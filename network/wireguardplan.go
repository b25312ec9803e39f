package network

import (
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

// keepalive keeps the way open through NAT and stateful firewalls. No peer knows whether
// it is behind one, so all send it: 32 bytes, from the kernel.
const keepalive = 25 * time.Second

// wireGuardPeer is another peer in the WireGuard device.
type wireGuardPeer struct {
	key      wgtypes.Key
	endpoint netip.AddrPort // as on record; none: it is behind NAT
	ranges   []netip.Prefix // are sent to it, and may come from it alone
}

// addWireGuardPeer adds another peer and the routes to its pods. One that has no valid key
// yet, or that of an earlier one, gets neither: its pods are unreachable.
func (p *plan) addWireGuardPeer(peer Peer, own []netip.Addr) {
	key, err := wgtypes.ParseKey(peer.WireGuardKey)
	if err != nil || slices.ContainsFunc(p.wireGuardPeers, func(o wireGuardPeer) bool { return o.key == key }) {
		return
	}
	w := wireGuardPeer{key: key}
	for _, c := range peer.PodCIDRs {
		w.ranges = append(w.ranges, c.Masked())
		if src := tunnelAddress(p.self, c.Addr().Is4()); src.IsValid() {
			p.routes = append(p.routes, route{dst: c.Masked(), overlay: true, src: src})
		}
	}
	switch {
	case !peer.IsBehindNAT():
		common := slices.IndexFunc(peer.Addresses, func(a netip.Addr) bool { return findAddress(Peer{Addresses: own}, a.Is4()).IsValid() })
		w.endpoint = netip.AddrPortFrom(peer.Addresses[max(common, 0)], WireGuardPort)
	case p.self.IsBehindNAT(): // neither can call the other
		p.relayed = append(p.relayed, w.ranges...)
		return
	}
	p.wireGuardPeers = append(p.wireGuardPeers, w)
}

// addRelayed has the packets for the relayed ranges sent to a full peer, which forwards them.
func (p *plan) addRelayed(peers []Peer) {
	relay, found := findRelay(peers)
	for i, w := range p.wireGuardPeers {
		if found && w.key.String() == relay.WireGuardKey {
			p.wireGuardPeers[i].ranges = append(w.ranges, p.relayed...)
		}
	}
}

// diffWireGuardPeers returns the changes that make have into want. It is pure.
//
// The kernel sends to where a peer's packets last came from, which for one behind NAT is
// the only place that reaches it. So an endpoint is written only if it is not the one in
// written, which has those that were on record before.
func diffWireGuardPeers(have []wgtypes.Peer, want []wireGuardPeer, written map[wgtypes.Key]netip.AddrPort, mayDelete bool) []wgtypes.PeerConfig {
	unwanted := map[wgtypes.Key]wgtypes.Peer{}
	for _, h := range have {
		unwanted[h.PublicKey] = h
	}
	var changes []wgtypes.PeerConfig
	for _, w := range want {
		h := unwanted[w.key]
		delete(unwanted, w.key)
		c := wgtypes.PeerConfig{PublicKey: w.key, PersistentKeepaliveInterval: new(keepalive)}
		if w.endpoint.IsValid() && (h.Endpoint == nil || written[w.key] != w.endpoint) {
			c.Endpoint = net.UDPAddrFromAddrPort(w.endpoint)
		}
		if c.ReplaceAllowedIPs = !sameRanges(h.AllowedIPs, w.ranges); c.ReplaceAllowedIPs {
			for _, r := range w.ranges {
				c.AllowedIPs = append(c.AllowedIPs, *ipNet(r))
			}
		}
		if c.Endpoint != nil || c.ReplaceAllowedIPs || h.PersistentKeepaliveInterval != keepalive {
			changes = append(changes, c)
		}
	}
	if mayDelete {
		for key := range unwanted {
			changes = append(changes, wgtypes.PeerConfig{PublicKey: key, Remove: true})
		}
	}
	return changes
}

func sameRanges(have []net.IPNet, want []netip.Prefix) bool {
	return len(have) == len(want) && !slices.ContainsFunc(have, func(h net.IPNet) bool {
		p, _ := prefixOf(&h)
		return !slices.Contains(want, p)
	})
}

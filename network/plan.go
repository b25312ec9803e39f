package network

import (
	"crypto/sha256"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"skein.dev/skein/api/member"
)

// Overlay is when packets between peers are sent through a tunnel.
type Overlay string

// The modes of the overlay.
const (
	OverlayAuto   Overlay = "auto"   // where pods are not reached directly; the default
	OverlayAlways Overlay = "always" // everywhere
	OverlayNever  Overlay = "never"  // nowhere: the network itself routes pod ranges
	// OverlayWireGuard encrypts all that pods of different peers say to each other. The
	// other modes use VXLAN.
	OverlayWireGuard Overlay = "wireguard"
)

// ParseOverlay parses the name of a mode.
func ParseOverlay(s string) (Overlay, error) {
	switch o := Overlay(s); o {
	case "", OverlayAuto:
		return OverlayAuto, nil
	case OverlayAlways, OverlayNever, OverlayWireGuard:
		return o, nil
	}
	return "", fmt.Errorf("overlay %q: want %s, %s, %s or %s", s, OverlayAuto, OverlayAlways, OverlayNever, OverlayWireGuard)
}

// link is an interface of the machine with its subnets.
type link struct {
	index    int
	name     string
	mtu      int
	prefixes []netip.Prefix
}

// route leads to a peer's pod range, through a gateway on a shared link or
// through the device of the tunnel.
type route struct {
	dst     netip.Prefix
	via     netip.Addr // none: dst is on the link itself
	link    int        // interface index; 0 with overlay, whose device may not exist yet
	overlay bool
	src     netip.Addr // preferred source, only with overlay
	mtu     int        // 0: that of the interface
	reject  bool       // addresses without a more specific route are unreachable
}

// tunnel is a peer behind the VXLAN device: packets to address go to mac, and
// those to the machine at vtep.
type tunnel struct {
	address netip.Addr
	mac     net.HardwareAddr
	vtep    netip.Addr
}

// plan is the desired state of the kernel.
type plan struct {
	routes   []route // in the order in which they can be added
	tunnels  []tunnel
	paths    map[directPath]pathState // what is measured
	vtep     netip.Addr               // this machine's end of the tunnels
	mtu      int                      // of pods and of the tunnel, which any pod may come to need
	self     Peer
	podCIDRs []netip.Prefix // of the whole cluster: not masqueraded between each other
	unrouted []member.Name  // peers to some of whose pods no route leads, though one should

	yielding bool // another network connects new pods: its routes count, ours only fill the gaps

	encrypted      bool // the tunnel is WireGuard
	wireGuardPeers []wireGuardPeer
	relayed        []netip.Prefix // of others behind NAT, if this machine is too
}

// facts are what a plan is made from.
type facts struct {
	name    member.Name
	peers   []Peer
	own     []netip.Addr // this machine's addresses, while peers lacks it
	links   []link
	mtu     int // of this machine's link
	overlay Overlay
	cluster []netip.Prefix
	// measured has the paths that this process has measured. The others stay as an
	// earlier one has left them: routed has our routes, true for those through the tunnel.
	measured map[directPath]pathState
	routed   map[netip.Prefix]bool
}

// makePlan computes the desired state. It is pure. Peers without a pod range or
// address are left out; if the list lacks this peer, the plan has no routes.
func makePlan(f facts) plan {
	p := plan{paths: map[directPath]pathState{}, self: Peer{Addresses: f.own}, encrypted: f.overlay == OverlayWireGuard}
	local := slices.Clone(f.cluster)
	for _, peer := range f.peers {
		local = append(local, peer.PodCIDRs...)
		if peer.Name == f.name {
			p.self = peer
		}
	}
	p.podCIDRs = mergePrefixes(local)
	p.vtep = findAddress(p.self, tunnelsUseIPv4(f))
	p.mtu = p.innerMTU(f.overlay, f.mtu)
	rejected := p.self.PodCIDRs
	if p.encrypted { // no packet takes the default route while its way is missing
		rejected = slices.Concat(rejected, f.cluster)
	}
	for _, c := range rejected {
		p.routes = append(p.routes, route{dst: c.Masked(), reject: true})
	}
	for _, peer := range f.peers {
		if peer.Name != f.name && len(peer.Addresses) > 0 {
			p.addPeer(peer, f)
		}
	}
	p.addRelayed(f.peers)
	return p
}

// yieldRoutes makes room for another network's. That may write a route only once, as Flannel does: had ours
// taken its place, there would be none when ours goes. Its pods may also be in this machine's own range.
func (p *plan) yieldRoutes() {
	p.yielding = true
	p.routes = slices.DeleteFunc(p.routes, func(r route) bool { return r.reject && slices.Contains(p.self.PodCIDRs, r.dst) })
}

// addPeer adds the ways to the pods of another peer.
func (p *plan) addPeer(peer Peer, f facts) {
	first := len(p.routes)
	if p.encrypted {
		p.addWireGuardPeer(peer, f.own)
	} else {
		for _, c := range peer.PodCIDRs {
			p.addRange(c.Masked(), peer, f)
		}
		if f.overlay != OverlayNever && slices.ContainsFunc(peer.PodCIDRs, func(c netip.Prefix) bool {
			return tunnelAddress(p.self, c.Addr().Is4()).IsValid() &&
				!slices.ContainsFunc(p.routes[first:], func(r route) bool { return r.dst == c.Masked() })
		}) {
			p.unrouted = append(p.unrouted, peer.Name)
		}
	}
	p.limitRoutes(p.routes[first:], peer, f)
}

// addRange adds the way to one pod range of another peer.
func (p *plan) addRange(c netip.Prefix, peer Peer, f facts) {
	is4 := c.Addr().Is4()
	via, index, shared := findSharedLink(peer, f.links, is4)
	direct := route{dst: c, via: via, link: index}
	switch {
	case f.overlay == OverlayNever || f.overlay != OverlayAlways && !p.canTunnel(peer, is4):
		if shared {
			p.routes = append(p.routes, direct)
		}
		return
	// To a peer without an address of the family the other has no direct way back.
	case f.overlay == OverlayAlways || !shared || !findAddress(p.self, is4).IsValid():
		if p.canTunnel(peer, is4) {
			p.routes = append(p.routes, p.addTunnel(peer, c))
		}
		return
	}
	path := directPath{peer: peer.Name, from: probeAddress(p.self, is4), to: probeAddress(peer, is4), via: via}
	state, ok := f.measured[path]
	if !ok {
		// The range is also tunneled while the link is down; only a measurement leaves a route for probes.
		_, wasMeasured := f.routed[hostPrefix(path.to)]
		state = pathState{tunneled: f.routed[c] && wasMeasured, hasTunnel: f.routed[c]}
	}
	p.paths[path] = state
	if state.hasTunnel {
		if through := p.addTunnel(peer, c); state.tunneled {
			direct.dst = hostPrefix(path.to) // probes go on trying it
			p.routes = append(p.routes, direct, through)
			return
		}
	}
	p.routes = append(p.routes, direct)
}

// canTunnel reports whether both peers have the addresses for a tunnel between their
// pods of one family.
func (p *plan) canTunnel(peer Peer, is4 bool) bool {
	return tunnelAddress(p.self, is4).IsValid() && p.vtep.IsValid() && findAddress(peer, p.vtep.Is4()).IsValid()
}

// addTunnel adds the tunnel to a peer and the route to its far end, and returns the
// route that leads the range c through it.
func (p *plan) addTunnel(peer Peer, c netip.Prefix) route {
	far, near := tunnelAddress(peer, c.Addr().Is4()), tunnelAddress(p.self, c.Addr().Is4())
	if !slices.ContainsFunc(p.tunnels, func(t tunnel) bool { return t.address == far }) {
		p.tunnels = append(p.tunnels, tunnel{address: far, mac: tunnelMAC(peer), vtep: findAddress(peer, p.vtep.Is4())})
		// Probes need it; and IPv6 takes no gateway that is routed to another interface.
		p.routes = append(p.routes, route{dst: hostPrefix(far), overlay: true, src: near})
	}
	return route{dst: c, via: far, overlay: true, src: near}
}

// listTunnelAddresses returns the addresses of this peer's tunnel device.
func (p *plan) listTunnelAddresses() []netip.Addr {
	return slices.DeleteFunc([]netip.Addr{tunnelAddress(p.self, true), tunnelAddress(p.self, false)}, func(a netip.Addr) bool { return !a.IsValid() })
}

// listProbeAddresses returns the addresses at which this peer answers direct probes.
func (p *plan) listProbeAddresses() []netip.Addr {
	var out []netip.Addr
	for path := range p.paths {
		if !slices.Contains(out, path.from) {
			out = append(out, path.from)
		}
	}
	return out
}

// tunnelsUseIPv4 returns the address family between the machines, of which a VXLAN
// device has one: that of most full peers' first addresses, IPv4 among equals. Only
// those are known to be reachable. Workers count where no full peer has pods.
func tunnelsUseIPv4(f facts) bool {
	for _, workers := range []bool{false, true} {
		votes := map[bool]int{}
		for _, p := range f.peers {
			if p.Worker == workers && len(p.Addresses) > 0 && len(p.PodCIDRs) > 0 {
				votes[p.Addresses[0].Is4()]++
			}
		}
		if len(votes) > 0 {
			return votes[true] >= votes[false]
		}
	}
	return len(f.own) == 0 || f.own[0].Is4()
}

// findAddress returns the machine's first address of a family, if it has one.
func findAddress(p Peer, is4 bool) netip.Addr {
	for _, a := range p.Addresses {
		if a.Is4() == is4 {
			return a
		}
	}
	return netip.Addr{}
}

func hostPrefix(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

// findSharedLink returns an address of the peer in a subnet of this machine, and
// the interface.
func findSharedLink(peer Peer, links []link, is4 bool) (via netip.Addr, index int, ok bool) {
	for _, a := range peer.Addresses {
		if a.Is4() != is4 {
			continue
		}
		for _, l := range links {
			for _, pre := range l.prefixes {
				if pre.Contains(a) && !pre.IsSingleIP() {
					return a, l.index, true
				}
			}
		}
	}
	return netip.Addr{}, 0, false
}

// tunnelAddress returns a peer's own address within its pod range, the first
// after the network's. It is the far end of the peer's tunnel and the source of
// what the machine itself sends into tunnels, so that replies come back the same
// way.
func tunnelAddress(p Peer, is4 bool) netip.Addr { return probeAddress(p, is4).Next() }

// probeAddress returns the network address of a peer's pod range, which no pod gets.
// Probes between two of them are pods' packets to the network.
func probeAddress(p Peer, is4 bool) netip.Addr {
	for _, c := range p.PodCIDRs {
		if c.Addr().Is4() == is4 {
			return c.Masked().Addr()
		}
	}
	return netip.Addr{}
}

// tunnelMAC returns the MAC address of a peer's VXLAN device. It is derived from
// the peer's first pod range, so that peers need not exchange it.
func tunnelMAC(p Peer) net.HardwareAddr {
	if len(p.PodCIDRs) == 0 {
		return nil
	}
	sum := sha256.Sum256([]byte(p.PodCIDRs[0].Masked().String()))
	mac := net.HardwareAddr(sum[:6])
	mac[0] = mac[0]&^1 | 2 // unicast, locally administered
	return mac
}

// mergePrefixes sorts prefixes and drops those that others contain.
func mergePrefixes(in []netip.Prefix) []netip.Prefix {
	all := make([]netip.Prefix, 0, len(in))
	for _, p := range in {
		all = append(all, p.Masked())
	}
	slices.SortFunc(all, func(a, b netip.Prefix) int {
		if c := a.Addr().Compare(b.Addr()); c != 0 {
			return c
		}
		return a.Bits() - b.Bits()
	})
	var out []netip.Prefix
	for _, p := range all {
		if n := len(out); n > 0 && out[n-1].Overlaps(p) {
			continue // sorted: the earlier one covers it
		}
		out = append(out, p)
	}
	return out
}

package hostaddr

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"skein.dev/skein/identity"
	"skein.dev/skein/link"
	"skein.dev/skein/network"
)

// ListBroadcasts returns the broadcast addresses of the subnets that this peer is in, and for
// IPv6 the link's all-nodes multicast address: peers that have moved are found there.
func ListBroadcasts(own []netip.Addr, port int) []net.Addr {
	devices, err := net.Interfaces()
	if err != nil {
		return nil
	}
	var out []net.Addr
	for _, l := range devices {
		all, err := l.Addrs()
		if err != nil {
			continue // it has gone
		}
		for _, a := range all {
			at, err := netip.ParsePrefix(a.String())
			if err != nil || !slices.Contains(own, at.Addr()) {
				continue
			}
			if to, ok := broadcastOf(at, l.Name); ok {
				out = append(out, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, uint16(port))))
			}
		}
	}
	return out
}

// broadcastOf returns the broadcast address of the subnet of at, which is on the
// interface link. A machine alone in its subnet has none.
func broadcastOf(at netip.Prefix, link string) (netip.Addr, bool) {
	if at.Addr().Is6() {
		return netip.IPv6LinkLocalAllNodes().WithZone(link), true
	}
	if at.Bits() > 30 {
		return netip.Addr{}, false
	}
	last := at.Addr().As4()
	for bit := at.Bits(); bit < 32; bit++ {
		last[bit/8] |= 1 << (7 - bit%8)
	}
	return netip.AddrFrom4(last), true
}

// unusedAddresses are addresses that no machine has (RFC 5737, RFC 3849): the way
// to them is the default route.
func unusedAddresses() []netip.Addr {
	return []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")}
}

// Find returns the addresses by which others reach this machine, one
// of each family: those that it speaks from on the way to toward, or else on its
// default route. The family of the first of toward comes first.
func Find(toward ...netip.Addr) ([]netip.Addr, error) {
	all, err := List()
	if err != nil {
		return nil, err
	}
	var sources []netip.Addr
	for _, to := range toward { // the peers must know the machine by the address that it really sends from
		if a, ok := SourceTo(to); ok {
			sources = append(sources, a)
		}
	}
	for _, to := range unusedAddresses() {
		if a, ok := findSource(&net.Dialer{Control: preferStableAddress}, to); ok {
			sources = append(sources, a)
		}
	}
	if addrs := chooseAddresses(sources, all); len(addrs) > 0 {
		return addrs, nil
	}
	return nil, errors.New("this machine has only a loopback address: specify one with --address")
}

// OfPeers returns the last known addresses of the other peers.
func OfPeers(seeds []identity.PeerAddress) []netip.Addr {
	var out []netip.Addr
	for _, s := range seeds {
		if at, err := netip.ParseAddrPort(s.Address); err == nil {
			out = append(out, at.Addr())
		}
	}
	return out
}

// SourceTo is the address from which this machine speaks to another. Nothing
// is sent to find it out.
func SourceTo(to netip.Addr) (netip.Addr, bool) { return findSource(&net.Dialer{}, to) }

// preferStableAddress makes a socket avoid temporary IPv6 addresses (RFC 8981), which expire within days.
func preferStableAddress(_, _ string, c syscall.RawConn) error {
	const preferPublic = 2 // IPV6_PREFER_SRC_PUBLIC
	return c.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_ADDR_PREFERENCES, preferPublic) // an IPv4 socket refuses it
	})
}

func findSource(d *net.Dialer, to netip.Addr) (netip.Addr, bool) {
	conn, err := d.Dial("udp", netip.AddrPortFrom(to, link.DefaultPort).String()) // it sends nothing and does not wait
	if err != nil {
		return netip.Addr{}, false // there is no way
	}
	defer func() { _ = conn.Close() }()
	at, ok := conn.LocalAddr().(*net.UDPAddr)
	return at.AddrPort().Addr().Unmap(), ok
}

// chooseAddresses takes the first address of each family among the sources of
// routes, or where no route leads out, among all of the machine's, IPv4 first.
func chooseAddresses(sources, machine []netip.Addr) []netip.Addr {
	var out []netip.Addr
	take := func(from []netip.Addr, v4 bool) {
		for _, a := range from {
			has := slices.ContainsFunc(out, func(b netip.Addr) bool { return a.Is4() == b.Is4() })
			if a.Is4() == v4 && a.IsGlobalUnicast() && slices.Contains(machine, a) && !has {
				out = append(out, a)
			}
		}
	}
	for _, s := range sources {
		take([]netip.Addr{s}, s.Is4())
	}
	take(machine, true)
	take(machine, false)
	return out
}

// List are all addresses of the machine but those that this
// program puts there itself.
func List() ([]netip.Addr, error) {
	links, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}
	var out []netip.Addr
	for _, l := range links {
		if l.Name == network.LocalLink || l.Name == network.VXLANLink || l.Name == network.WireGuardLink {
			continue
		}
		all, err := l.Addrs()
		if err != nil {
			continue // it has gone
		}
		for _, a := range all {
			if x, err := netip.ParsePrefix(a.String()); err == nil {
				out = append(out, x.Addr())
			}
		}
	}
	return out, nil
}

// FindOfFamily returns the first of all that is of the same family as like, the zero value if none is.
func FindOfFamily(all []netip.Addr, like netip.Addr) netip.Addr {
	if i := slices.IndexFunc(all, func(a netip.Addr) bool { return a.Is4() == like.Is4() }); i >= 0 {
		return all[i]
	}
	return netip.Addr{}
}

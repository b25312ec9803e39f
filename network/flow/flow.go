// Package flow deletes entries of the kernel's connection tracking.
//
// Its invariant: no TCP connection that was answered is deleted; those end by
// themselves when their backend is gone.
package flow

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/ns"
)

// Reap deletes, in the network namespace at the path (empty: the process's), the
// UDP flows to services' fronts whose backend is none of the service's any more.
// Else a client that keeps its port would send to a dead address for as long as
// it sends.
//
// Of TCP it deletes the attempts that passed before the front was there. Only a
// connection's first packet is translated, so the client would repeat its SYN in
// vain for two minutes. Services of SCTP are ignored.
func Reap(netns string, services []lb.Service) error {
	f := liveBackends{}
	families := map[netlink.InetFamily]bool{}
	for _, s := range services {
		if s.Front.Protocol == lb.SCTP {
			continue
		}
		live := map[netip.AddrPort]bool{}
		for _, b := range slices.Concat(s.Backends, s.Inside) {
			live[b] = true
		}
		f[s.Front] = live
		if s.Front.Addr.Is4() {
			families[unix.AF_INET] = true
		} else {
			families[unix.AF_INET6] = true
		}
	}
	if len(f) == 0 {
		return nil
	}
	conntrack, err := openConntrack(netns)
	if err != nil {
		return err
	}
	defer conntrack.Close()
	var errs []error
	for family := range families {
		if _, err := conntrack.ConntrackDeleteFilters(netlink.ConntrackTable, family, f); err != nil && !errors.Is(err, unix.ENOENT) {
			errs = append(errs, fmt.Errorf("delete conntrack entries: %w", err))
		}
	}
	return errors.Join(errs...)
}

func openConntrack(path string) (*netlink.Handle, error) {
	h, err := ns.Open(path)
	if err != nil {
		return nil, err
	}
	if !h.IsOpen() {
		conntrack, err := netlink.NewHandle(unix.NETLINK_NETFILTER)
		if err != nil {
			return nil, fmt.Errorf("open conntrack: %w", err)
		}
		return conntrack, nil
	}
	defer h.Close()
	conntrack, err := netlink.NewHandleAt(h, unix.NETLINK_NETFILTER)
	if err != nil {
		return nil, fmt.Errorf("open conntrack: %w", err)
	}
	return conntrack, nil
}

// liveBackends has the backends of each front that is looked at.
type liveBackends map[lb.Front]map[netip.AddrPort]bool

// MatchConntrackFlow implements netlink's filter: true deletes the flow.
func (f liveBackends) MatchConntrackFlow(c *netlink.ConntrackFlow) bool {
	dst := addrPort(c.Forward.DstIP, c.Forward.DstPort)
	if tcp, ok := c.ProtoInfo.(*netlink.ProtoInfoTCP); ok && tcp.State == nl.TCP_CONNTRACK_SYN_SENT {
		_, isFront := f[lb.Front{Addr: dst.Addr(), Protocol: lb.TCP, Port: dst.Port()}]
		return isFront && addrPort(c.Reverse.SrcIP, c.Reverse.SrcPort) == dst
	}
	if c.Forward.Protocol != uint8(lb.UDP) {
		return false
	}
	live, ok := f[lb.Front{Addr: dst.Addr(), Protocol: lb.UDP, Port: dst.Port()}]
	if !ok {
		all := netip.IPv4Unspecified()
		if dst.Addr().Is6() {
			all = netip.IPv6Unspecified()
		}
		// A node port's flow is one that was translated.
		live, ok = f[lb.Front{Addr: all, Protocol: lb.UDP, Port: dst.Port()}]
		ok = ok && addrPort(c.Reverse.SrcIP, c.Reverse.SrcPort) != dst
	}
	// The source of the replies is the backend.
	return ok && !live[addrPort(c.Reverse.SrcIP, c.Reverse.SrcPort)]
}

func addrPort(ip net.IP, port uint16) netip.AddrPort {
	a, _ := netip.AddrFromSlice(ip)
	return netip.AddrPortFrom(a.Unmap(), port)
}

package neighbor

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"

	"github.com/mdlayher/arp"
	"github.com/mdlayher/ndp"
	"github.com/mdlayher/packet"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// Parts of an IPv6 packet.
const (
	headerSize     = 40
	protocolOffset = 6
	hopLimitOffset = 7
	protocolICMP   = unix.IPPROTO_ICMPV6
	solicitation   = 135
	// onLink is the hop limit of neighbor discovery: a packet from beyond a router has less.
	onLink = 255
)

// station answers on one interface.
type station struct {
	link      link
	addresses []netip.Addr
	arp, ndp  *packet.Conn
	ended     atomic.Bool                 // it is closed, or has to be
	groups    map[netip.Addr]*net.UDPConn // for IPv6: what makes the interface hear the questions
}

func (r *Responder) openStation(l link) (*station, error) {
	s := &station{link: l, groups: map[netip.Addr]*net.UDPConn{}}
	var err error
	if s.arp, err = packet.Listen(&l.Interface, packet.Datagram, unix.ETH_P_ARP, nil); err != nil {
		return nil, fmt.Errorf("open socket for ARP: %w", err)
	}
	questions, err := bpf.Assemble([]bpf.Instruction{
		bpf.LoadAbsolute{Off: protocolOffset, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: protocolICMP, SkipTrue: 3},
		bpf.LoadAbsolute{Off: headerSize, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: solicitation, SkipTrue: 1},
		bpf.RetConstant{Val: 1 << 16},
		bpf.RetConstant{Val: 0},
	})
	if err == nil {
		s.ndp, err = packet.Listen(&l.Interface, packet.Datagram, unix.ETH_P_IPV6, &packet.Config{Filter: questions})
	}
	if err != nil {
		_ = s.arp.Close()
		return nil, fmt.Errorf("open socket for neighbor discovery: %w", err)
	}
	r.readers.Go(func() { r.readRequests(s, s.arp, s.answerARP) })
	r.readers.Go(func() { r.readRequests(s, s.ndp, s.answerNDP) })
	return s, nil
}

func (s *station) close() {
	s.ended.Store(true)
	_, _ = s.arp.Close(), s.ndp.Close()
	for _, c := range s.groups {
		_ = c.Close()
	}
}

// readRequests answers what comes until the socket is closed.
func (r *Responder) readRequests(s *station, c *packet.Conn, answer func(b []byte, from net.Addr, may func(netip.Addr) bool) error) {
	b := make([]byte, 2048)
	for {
		n, from, err := c.ReadFrom(b)
		switch {
		case s.ended.Load():
			return
		case errors.Is(err, unix.ENETDOWN): // said once; the socket goes on when the interface does
			continue
		case err != nil:
			r.cfg.Log.Warn("cannot receive ARP or NDP requests, reopening the interface", "interface", s.link.Name, "err", err)
			s.ended.Store(true)
			return
		}
		if err := answer(b[:n], from, r.cfg.MayAnswer); err != nil {
			r.cfg.Log.Debug("cannot announce an address", "interface", s.link.Name, "err", err)
		}
	}
}

func (s *station) answerARP(b []byte, _ net.Addr, may func(netip.Addr) bool) error {
	var q arp.Packet
	if q.UnmarshalBinary(b) != nil || q.Operation != arp.OperationRequest || !may(q.TargetIP) {
		return nil //nolint:nilerr // what is not understood is not for this machine
	}
	return s.sendARP(arp.OperationReply, q.TargetIP, q.SenderHardwareAddr, q.SenderIP, q.SenderHardwareAddr)
}

// sendARP says to the machine with the hardware address to that the address is here.
func (s *station) sendARP(op arp.Operation, a netip.Addr, toHardware net.HardwareAddr, toIP netip.Addr, to net.HardwareAddr) error {
	p, err := arp.NewPacket(op, s.link.HardwareAddr, a, toHardware, toIP)
	if err != nil {
		return fmt.Errorf("make ARP packet: %w", err)
	}
	raw, err := p.MarshalBinary()
	if err != nil {
		return fmt.Errorf("encode ARP packet: %w", err)
	}
	_, err = s.arp.WriteTo(raw, &packet.Addr{HardwareAddr: to})
	return err
}

func (s *station) answerNDP(b []byte, from net.Addr, may func(netip.Addr) bool) error {
	if len(b) < headerSize || b[hopLimitOffset] != onLink {
		return nil
	}
	m, err := ndp.ParseMessage(b[headerSize:])
	q, ok := m.(*ndp.NeighborSolicitation)
	asker, known := from.(*packet.Addr)
	if err != nil || !ok || !known || !may(q.TargetAddress) {
		return nil //nolint:nilerr // no question, or none for this machine
	}
	source, _ := netip.AddrFromSlice(b[8:24])
	if source.IsUnspecified() { // it wants the address for itself
		return s.sendAdvertisement(q.TargetAddress, netip.IPv6LinkLocalAllNodes(), allNodes(), false)
	}
	return s.sendAdvertisement(q.TargetAddress, source, asker.HardwareAddr, true)
}

func allNodes() net.HardwareAddr { return net.HardwareAddr{0x33, 0x33, 0, 0, 0, 1} }

func (s *station) sendAdvertisement(a, to netip.Addr, hardware net.HardwareAddr, solicited bool) error {
	m, err := ndp.MarshalMessageChecksum(&ndp.NeighborAdvertisement{
		Solicited: solicited, Override: true, TargetAddress: a,
		Options: []ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Target, Addr: s.link.HardwareAddr}},
	}, a, to)
	if err != nil {
		return fmt.Errorf("encode neighbor advertisement: %w", err)
	}
	raw := make([]byte, 0, headerSize+len(m))
	raw = append(raw, 0x60, 0, 0, 0)
	raw = binary.BigEndian.AppendUint16(raw, uint16(len(m)))
	raw = append(raw, protocolICMP, onLink)
	raw = slices.Concat(raw, a.AsSlice(), to.AsSlice(), m)
	_, err = s.ndp.WriteTo(raw, &packet.Addr{HardwareAddr: hardware})
	return err
}

// announceAddress says where an address is, as request and as reply: some machines heed
// only the one or the other.
func (s *station) announceAddress(a netip.Addr) error {
	if a.Is6() {
		return s.sendAdvertisement(a, netip.IPv6LinkLocalAllNodes(), allNodes(), false)
	}
	all := net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}
	return errors.Join(s.sendARP(arp.OperationRequest, a, all, a, all), s.sendARP(arp.OperationReply, a, all, a, all))
}

// joinGroups makes the interface hear the questions for these addresses. IPv6 asks not all
// machines, but the group of those whose address ends alike.
func (s *station) joinGroups(all []netip.Addr) error {
	s.addresses = all
	want := map[netip.Addr]bool{}
	var errs []error
	for _, a := range all {
		if !a.Is6() {
			continue
		}
		g, err := ndp.SolicitedNodeMulticast(a)
		if err != nil {
			errs = append(errs, fmt.Errorf("find the group of %s: %w", a, err))
			continue
		}
		want[g] = true
		if s.groups[g] != nil {
			continue
		}
		c, err := net.ListenMulticastUDP("udp6", &s.link.Interface, &net.UDPAddr{IP: g.AsSlice(), Zone: s.link.Name})
		if err != nil {
			errs = append(errs, fmt.Errorf("join the group of %s: %w", a, err))
			continue
		}
		s.groups[g] = c
	}
	for g, c := range s.groups {
		if !want[g] {
			_ = c.Close()
			delete(s.groups, g)
		}
	}
	return errors.Join(errs...)
}

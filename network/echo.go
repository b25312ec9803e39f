package network

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"golang.org/x/net/bpf"
	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/ns"
)

// echoMagic begins the data of every probe. The kernel passes on no other ICMP
// message to an echoSocket.
const echoMagic = "skn1"

// echo is an ICMP echo request or reply (RFC 792, RFC 4443) that was received.
type echo struct {
	isReply bool
	from    netip.Addr
	link    int    // index of the interface by which it came
	data    []byte // after echoMagic
}

// echoSocket sends and receives the probes of one address family. The other
// machine's kernel replies, whether its daemon runs or not.
type echoSocket struct {
	net.PacketConn

	v4 *ipv4.PacketConn // one of the two is nil
	v6 *ipv6.PacketConn
}

func openEchoSocket(ctx context.Context, netns string, is4 bool) (*echoSocket, error) {
	s, network := &echoSocket{}, "ip6:58"
	if is4 {
		network = "ip4:1"
	}
	err := ns.Do(netns, func() (err error) {
		s.PacketConn, err = (&net.ListenConfig{}).ListenPacket(ctx, network, "")
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("open ICMP socket: %w", err)
	}
	filter, err := echoFilter(is4)
	if is4 {
		s.v4 = ipv4.NewPacketConn(s.PacketConn)
		err = errors.Join(err, s.v4.SetBPF(filter), s.v4.SetControlMessage(ipv4.FlagInterface, true))
	} else {
		s.v6 = ipv6.NewPacketConn(s.PacketConn)
		err = errors.Join(err, s.v6.SetBPF(filter), s.v6.SetControlMessage(ipv6.FlagInterface, true))
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("set up ICMP socket: %w", err), s.Close())
	}
	return s, nil
}

// echoFilter returns the socket filter that takes only messages with echoMagic.
func echoFilter(is4 bool) ([]bpf.RawInstruction, error) {
	const echoHeader, most = 8, 128
	var skipIP bpf.Instruction = bpf.LoadConstant{Dst: bpf.RegX} // IPv6 sockets get no IP header
	if is4 {
		skipIP = bpf.LoadMemShift{}
	}
	return bpf.Assemble([]bpf.Instruction{
		skipIP,
		bpf.LoadIndirect{Off: echoHeader, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: binary.BigEndian.Uint32([]byte(echoMagic)), SkipFalse: 1},
		bpf.RetConstant{Val: most},
		bpf.RetConstant{},
	})
}

// sendRequest sends an echo request. Without a valid from the kernel chooses the
// source address.
func (s *echoSocket) sendRequest(from, to netip.Addr, data []byte) error {
	m := icmp.Message{Type: ipv6.ICMPTypeEchoRequest, Body: &icmp.Echo{ID: RouteProtocol, Data: append([]byte(echoMagic), data...)}}
	if s.v4 != nil {
		m.Type = ipv4.ICMPTypeEcho
	}
	packet, err := m.Marshal(nil)
	switch dst := (&net.IPAddr{IP: to.AsSlice()}); {
	case err != nil:
	case s.v4 != nil:
		_, err = s.v4.WriteTo(packet, &ipv4.ControlMessage{Src: from.AsSlice()}, dst)
	default:
		_, err = s.v6.WriteTo(packet, &ipv6.ControlMessage{Src: from.AsSlice()}, dst)
	}
	if err != nil {
		return fmt.Errorf("send echo request to %s: %w", to, err)
	}
	return nil
}

// receiveEcho waits for the next probe or reply. It fails once the socket is closed.
func (s *echoSocket) receiveEcho() (echo, error) {
	for buf := make([]byte, 128); ; {
		m, e, err := s.readMessage(buf)
		if errors.Is(err, net.ErrClosed) {
			return e, err
		}
		if err != nil {
			continue // it is malformed
		}
		if body, ok := m.Body.(*icmp.Echo); ok {
			e.isReply = m.Type == ipv4.ICMPTypeEchoReply || m.Type == ipv6.ICMPTypeEchoReply
			e.data = bytes.TrimPrefix(body.Data, []byte(echoMagic))
			return e, nil
		}
	}
}

// readMessage returns the next ICMP message, and from where it has come.
func (s *echoSocket) readMessage(buf []byte) (_ *icmp.Message, e echo, err error) {
	var size int
	var from net.Addr
	protocol := unix.IPPROTO_ICMP
	if s.v4 != nil {
		var control *ipv4.ControlMessage
		if size, control, from, err = s.v4.ReadFrom(buf); control != nil {
			e.link = control.IfIndex
		}
	} else {
		var control *ipv6.ControlMessage
		if size, control, from, err = s.v6.ReadFrom(buf); control != nil {
			e.link = control.IfIndex
		}
		protocol = unix.IPPROTO_ICMPV6
	}
	if err != nil {
		return nil, e, fmt.Errorf("receive ICMP: %w", err)
	}
	if at, ok := from.(*net.IPAddr); ok {
		e.from, _ = netip.AddrFromSlice(at.IP)
		e.from = e.from.Unmap()
	}
	m, err := icmp.ParseMessage(protocol, buf[:size])
	return m, e, err
}

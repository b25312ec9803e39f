package tunnel

import (
	"encoding/binary"
	"net/netip"
)

// The IP protocols that the filter tells apart.
const (
	protoICMP     = 1
	protoTCP      = 6
	protoUDP      = 17
	protoFragment = 44 // IPv6's extension header
	protoICMPv6   = 58
	protoSCTP     = 132
)

// packet is the part of an IP packet's headers by which it is routed and filtered.
type packet struct {
	from, to netip.Addr
	protocol uint8
	offset   int    // of a fragment, in bytes; 0: payload begins with the header of protocol
	payload  []byte // shares the packet's bytes
}

// parsePacket reads the header of IPv4 (RFC 791) or IPv6 (RFC 8200). Of IPv6's extension headers it knows
// that of fragments: any other is taken for the protocol.
func parsePacket(b []byte) (p packet, ok bool) {
	switch {
	case len(b) >= 20 && b[0]>>4 == 4:
		size := int(b[0]&0xf) * 4
		if size < 20 || size > len(b) {
			return p, false
		}
		p.from, p.to, p.protocol = netip.AddrFrom4([4]byte(b[12:])), netip.AddrFrom4([4]byte(b[16:])), b[9]
		// The kernel would not see bytes beyond the length that the header states.
		end := min(max(int(binary.BigEndian.Uint16(b[2:])), size), len(b))
		p.offset, p.payload = int(binary.BigEndian.Uint16(b[6:])&0x1fff)*8, b[size:end]
		return p, true
	case len(b) >= 40 && b[0]>>4 == 6:
		p.from, p.to, p.protocol = netip.AddrFrom16([16]byte(b[8:])), netip.AddrFrom16([16]byte(b[24:])), b[6]
		p.payload = b[40:min(40+int(binary.BigEndian.Uint16(b[4:])), len(b))]
		if p.protocol == protoFragment && len(p.payload) >= 8 {
			p.protocol, p.offset, p.payload = p.payload[0], int(binary.BigEndian.Uint16(p.payload[2:])&^7), p.payload[8:]
		}
		return p, true
	}
	return p, false
}

// readPorts returns both ends of a packet of TCP, UDP or SCTP, if it has them.
func (p packet) readPorts() (from, to netip.AddrPort, ok bool) {
	if p.offset != 0 || len(p.payload) < 8 || p.protocol != protoTCP && p.protocol != protoUDP && p.protocol != protoSCTP {
		return from, to, false
	}
	return netip.AddrPortFrom(p.from, binary.BigEndian.Uint16(p.payload)), netip.AddrPortFrom(p.to, binary.BigEndian.Uint16(p.payload[2:])), true
}

// continuesTCP reports whether p is a segment that can open no connection: it has ACK or RST. Open and
// closed ports answer these alike.
func (p packet) continuesTCP() bool {
	const rst, ack = 0x04, 0x10
	return p.protocol == protoTCP && len(p.payload) >= 20 && p.payload[13]&(rst|ack) != 0
}

// readICMPError returns the packet that p complains of: unreachable, too big, or out of time.
func (p packet) readICMPError() (about packet, ok bool) {
	if len(p.payload) < 8 {
		return about, false
	}
	kind := p.payload[0]
	if p.protocol == protoICMP && (kind == 3 || kind == 11) || p.protocol == protoICMPv6 && kind >= 1 && kind <= 3 {
		return parsePacket(p.payload[8:])
	}
	return about, false
}

func containsAddr(ranges []netip.Prefix, a netip.Addr) bool {
	for _, p := range ranges {
		if p.Contains(a) {
			return true
		}
	}
	return false
}

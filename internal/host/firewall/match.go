package firewall

import (
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// match is a part of an nftables rule.
type match = []expr.Any

// family has what differs between IPv4 and IPv6.
type family struct {
	table    *nftables.Table
	addrType nftables.SetDatatype
	size     uint32 // of an address
	source   uint32 // its offset in the header; the destination follows it
	icmp     byte
}

func listFamilies() []family {
	return []family{
		{&nftables.Table{Family: nftables.TableFamilyIPv4, Name: markTable}, nftables.TypeIPAddr, 4, 12, unix.IPPROTO_ICMP},
		{&nftables.Table{Family: nftables.TableFamilyIPv6, Name: markTable}, nftables.TypeIP6Addr, 16, 8, unix.IPPROTO_ICMPV6},
	}
}

func (f family) hasAddress(a netip.Addr) bool { return a.BitLen() == int(f.size)*8 }

func (f family) loadSource() expr.Any {
	return &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: f.source, Len: f.size}
}

func (f family) loadDestination() expr.Any {
	return &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: f.source + f.size, Len: f.size}
}

// inRanges returns a match for each range of the family: whether the loaded address is in it.
func (f family) inRanges(load expr.Any, ranges []netip.Prefix) (out []match) {
	for _, p := range ranges {
		if f.hasAddress(p.Addr()) {
			out = append(out, match{
				load,
				&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: f.size, Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen()), Xor: make([]byte, f.size)},
				&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: p.Masked().Addr().AsSlice()},
			})
		}
	}
	return out
}

// onLinks returns a match for each interface name. A name that ends with * is a prefix.
func onLinks(key expr.MetaKey, names ...string) (out []match) {
	for _, name := range names {
		data, isPrefix := strings.CutSuffix(name, "*")
		if !isPrefix {
			data += "\x00"
		}
		out = append(out, match{&expr.Meta{Key: key, Register: 1}, &expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: []byte(data)}})
	}
	return out
}

// arrivesOnNoneOf matches packets from any interface but these.
func arrivesOnNoneOf(names []string) []match {
	var all match
	for _, name := range names {
		all = append(all, &expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1}, &expr.Cmp{Register: 1, Op: expr.CmpOpNeq, Data: []byte(name + "\x00")})
	}
	return []match{all}
}

// allOf returns the matches for packets that meet one match of each list.
func allOf(lists ...[]match) []match {
	out := []match{nil}
	for _, list := range lists {
		var next []match
		for _, head := range out {
			for _, m := range list {
				next = append(next, slices.Concat(head, m))
			}
		}
		out = next
	}
	return out
}

func hasBits(load expr.Any, bits uint32) []match {
	return []match{{
		load,
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binaryutil.NativeEndian.PutUint32(bits), Xor: make([]byte, 4)},
		&expr.Cmp{Register: 1, Op: expr.CmpOpNeq, Data: make([]byte, 4)},
	}}
}

func isProtocol(number byte) []match {
	return []match{{&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1}, &expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: []byte{number}}}}
}

func toPorts(ranges ...portRange) (out []match) {
	for _, r := range ranges {
		out = append(out, append(isProtocol(byte(r.protocol))[0],
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
			&expr.Range{Register: 1, Op: expr.CmpOpEq, FromData: binaryutil.BigEndian.PutUint16(r.first), ToData: binaryutil.BigEndian.PutUint16(r.last)}))
	}
	return out
}

func isReply() []match {
	return []match{{&expr.Ct{Key: expr.CtKeyDIRECTION, Register: 1}, &expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: []byte{1}}}}
}

// comesByItsRoute matches packets that arrive on the interface through which their source is reached.
func comesByItsRoute() []match { return compareRoute(expr.CmpOpNeq) }

// comesByAnotherRoute matches all other packets.
func comesByAnotherRoute() []match { return compareRoute(expr.CmpOpEq) }

// compareRoute compares with zero, which stands for no route to the source through the packet's interface.
func compareRoute(op expr.CmpOp) []match {
	return []match{{
		&expr.Fib{Register: 1, FlagSADDR: true, FlagIIF: true, ResultOIF: true},
		&expr.Cmp{Register: 1, Op: op, Data: make([]byte, 4)},
	}}
}

// inSet matches if the set has what the expressions load, from the first register on.
func inSet(s *nftables.Set, load ...expr.Any) []match {
	return []match{append(load, &expr.Lookup{SourceRegister: 1, SetName: s.Name, SetID: s.ID})}
}

// changeMark sets the bit acceptMark of register 1 as it is in to.
func changeMark(to uint32) expr.Any {
	return &expr.Bitwise{
		SourceRegister: 1, DestRegister: 1, Len: 4,
		Mask: binaryutil.NativeEndian.PutUint32(^uint32(acceptMark)), Xor: binaryutil.NativeEndian.PutUint32(to),
	}
}

func markPacket(to uint32) match {
	return match{&expr.Meta{Key: expr.MetaKeyMARK, Register: 1}, changeMark(to), &expr.Meta{Key: expr.MetaKeyMARK, SourceRegister: true, Register: 1}}
}

func markConnection() match {
	return match{&expr.Ct{Key: expr.CtKeyMARK, Register: 1}, changeMark(acceptMark), &expr.Ct{Key: expr.CtKeyMARK, SourceRegister: true, Register: 1}}
}

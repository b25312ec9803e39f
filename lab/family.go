package lab

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"

	"skein.dev/skein/api/hint"
)

// IPFamily says which addresses the machines, pods and Services of a lab have.
type IPFamily string

// The families.
const (
	IPv4      IPFamily = "ipv4" // the default
	IPv6      IPFamily = "ipv6"
	DualStack IPFamily = "dual" // both, IPv4 first
)

// Network has what the peers of a lab agree on when it is made.
type Network struct {
	// IPFamily is IPv4 if empty.
	IPFamily IPFamily `json:"ipFamily,omitempty"`
	// Overlay is the peers' --overlay; empty: their default.
	Overlay string `json:"overlay,omitempty"`
	// Cloud says that the lab is the peers' cloud provider: see [Cloud].
	Cloud bool `json:"cloud,omitempty"`
	// Number is 0 to 9. Labs of different numbers have different addresses for machines and pods: see [Lab.Connect].
	Number int `json:"number,omitempty"`
}

// chooseNetwork gives a new lab the network that is wanted. Of one that exists it fails if
// that is another.
func (s *state) chooseNetwork(want Network) error {
	if len(s.Peers) == 0 {
		s.Network = want
		return nil
	}
	if want.Cloud && !s.Cloud {
		return hint.Add(errors.New("cloud: the lab was created without --cloud"), "`skein lab down` first")
	}
	if want.Number != 0 && want.Number != s.Number {
		return hint.Add(fmt.Errorf("number %d: the lab has %d", want.Number, s.Number), "`skein lab down` first")
	}
	for _, setting := range []struct{ name, want, has string }{
		{"ip-family", string(want.IPFamily), string(cmp.Or(s.IPFamily, IPv4))},
		{"overlay", want.Overlay, cmp.Or(s.Overlay, "auto")},
	} {
		if setting.want != "" && setting.want != setting.has {
			return hint.Add(fmt.Errorf("%s %s: the lab has %s", setting.name, setting.want, setting.has), "`skein lab down` first")
		}
	}
	return nil
}

// pickRanges returns those of two ranges that a lab of this family has.
func (f IPFamily) pickRanges(v4, v6 string) []netip.Prefix {
	both := []netip.Prefix{netip.MustParsePrefix(v4), netip.MustParsePrefix(v6)}
	switch f {
	case DualStack:
		return both
	case IPv6:
		return both[1:]
	default:
		return both[:1]
	}
}

// fabricPrefixes are of the ranges for benchmarks of network devices (RFC 2544, RFC 5180),
// which no real network has.
func (n Network) fabricPrefixes() []netip.Prefix {
	return n.IPFamily.pickRanges(fmt.Sprintf("198.18.%d.0/24", n.Number), fmt.Sprintf("2001:2:0:%d::/64", n.Number))
}

func (n Network) podRanges() []netip.Prefix {
	return n.IPFamily.pickRanges(fmt.Sprintf("10.%d.0.0/16", 244+n.Number), fmt.Sprintf("fd00:10:%d::/56", 244+n.Number))
}

func (f IPFamily) serviceRanges() []netip.Prefix {
	return f.pickRanges("10.96.0.0/16", "fd00:10:96::/112")
}

// gatewayHost is the last byte of the fabric's own addresses.
const gatewayHost = 1

// hostAddresses returns the addresses in the fabric that end with this byte, with their
// prefix lengths. Peers go by the first.
func (n Network) hostAddresses(host byte) []netip.Prefix {
	all := n.fabricPrefixes()
	for i, p := range all {
		raw := p.Addr().AsSlice()
		raw[len(raw)-1] = host
		a, _ := netip.AddrFromSlice(raw)
		all[i] = netip.PrefixFrom(a, p.Bits())
	}
	return all
}

func (n Network) peerAddress(i int) netip.Addr { return n.hostAddresses(byte(11 + i))[0].Addr() }

// machineAddresses returns all addresses of the machine that goes by first.
func (n Network) machineAddresses(first netip.Addr) []netip.Prefix {
	return n.hostAddresses(first.As16()[15])
}

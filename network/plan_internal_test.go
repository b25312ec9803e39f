package network

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"skein.dev/skein/api/member"
)

// peerAt returns the peer i, with pods of IPv4.
func peerAt(i int, addresses ...string) Peer {
	p := Peer{Name: member.Name(fmt.Sprint("p", i)), PodCIDRs: []netip.Prefix{netip.MustParsePrefix(fmt.Sprintf("10.244.%d.0/24", i))}}
	for _, a := range addresses {
		p.Addresses = append(p.Addresses, netip.MustParseAddr(a))
	}
	return p
}

func TestTheTunnelHasTheFamilyOfFullPeersFirstAddresses(t *testing.T) {
	peers := []Peer{peerAt(1, "2001:db8:1::1", "172.17.0.1"), peerAt(2, "2001:db8:2::1", "172.17.0.1"), peerAt(3, "192.0.2.3"), peerAt(4, "192.0.2.4")}
	peers[2].Worker, peers[3].Worker = true, true
	p := makePlan(facts{name: "p1", peers: peers, overlay: OverlayAuto})
	if want := []member.Name{"p3", "p4"}; p.vtep != peers[0].Addresses[0] || !slices.Equal(p.unrouted, want) {
		t.Errorf("the tunnel ends at %s, and %v have no route; want %s and %v", p.vtep, p.unrouted, peers[0].Addresses[0], want)
	}
}

func TestOnlyAMeasuredTunnelIsTakenOverFromTheKernel(t *testing.T) {
	for _, measured := range []bool{true, false} {
		f := facts{
			name: "p1", peers: []Peer{peerAt(1, "192.0.2.1"), peerAt(2, "192.0.2.2")}, overlay: OverlayAuto,
			links:  []link{{index: 2, prefixes: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/24")}}},
			routed: map[netip.Prefix]bool{netip.MustParsePrefix("10.244.2.0/24"): true},
		}
		if measured {
			f.routed[netip.MustParsePrefix("10.244.2.0/32")] = false
		}
		routes := makePlan(f).routes
		if got := routes[len(routes)-1]; got.overlay != measured {
			t.Errorf("measured %t: the route is %+v", measured, got)
		}
	}
}

func TestAnAddressThatPodsDoNotUseLeavesTheirMTUAlone(t *testing.T) {
	for _, c := range []struct{ own, want []string }{
		{[]string{"192.0.2.1", "fd7a::1"}, []string{"192.0.2.1"}},
		{[]string{"fd7a::1", "192.0.2.1"}, []string{"fd7a::1", "192.0.2.1"}}, // the tunnel's end
	} {
		self := peerAt(1, c.own...)
		if got := listUsedAddresses(facts{peers: []Peer{self}, own: self.Addresses}); fmt.Sprint(got) != fmt.Sprint(c.want) {
			t.Errorf("of %v count %v, want %v", c.own, got, c.want)
		}
	}
}

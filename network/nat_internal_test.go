package network

import (
	"fmt"
	"net/netip"
	"testing"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"skein.dev/skein/api/member"
)

func TestMachinesBehindNATCallTheOthersAndMeetAtAFullPeer(t *testing.T) {
	peers := []Peer{peerAt(1, "192.0.2.1"), peerAt(2, "192.0.2.2"), peerAt(3, "10.244.3.1"), peerAt(4, "10.244.4.1")}
	for i := range peers {
		peers[i].Worker, peers[i].WireGuardKey = i > 1, wgtypes.Key{byte(i + 1)}.String()
	}
	for _, row := range []struct {
		rule       string
		self, lost member.Name
		want       string
	}{
		{"a full peer waits to be called", "p1", "", "2 192.0.2.2:8472 [10.244.2.0/24]; 3 <nil> [10.244.3.0/24]; 4 <nil> [10.244.4.0/24]; "},
		{"the first full peer relays", "p3", "", "1 192.0.2.1:8472 [10.244.1.0/24 10.244.4.0/24]; 2 192.0.2.2:8472 [10.244.2.0/24]; "},
		{"the next one when that is lost", "p4", "p1", "1 192.0.2.1:8472 [10.244.1.0/24]; 2 192.0.2.2:8472 [10.244.2.0/24 10.244.3.0/24]; "},
	} {
		for i := range peers {
			peers[i].Lost = peers[i].Name == row.lost
		}
		p := makePlan(facts{name: row.self, peers: peers, own: []netip.Addr{netip.MustParseAddr("192.168.0.2")}, overlay: OverlayWireGuard})
		got := ""
		for _, c := range diffWireGuardPeers(nil, p.wireGuardPeers, nil, true) {
			var ranges []string
			for _, r := range c.AllowedIPs {
				ranges = append(ranges, r.String())
			}
			got += fmt.Sprintf("%d %v %v; ", c.PublicKey[0], c.Endpoint, ranges)
		}
		if got != row.want || len(p.routes) != len(peers) {
			t.Errorf("%s:\n got %s with %d routes\nwant %s with one for each machine", row.rule, got, len(p.routes), row.want)
		}
	}
}

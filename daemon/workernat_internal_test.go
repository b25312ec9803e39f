package daemon

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
	"skein.dev/skein/network"
)

func TestWorkersBehindOneNATGoByTheirAddressesInTheTunnel(t *testing.T) {
	const router = "198.51.100.1"
	s := newJoinServer(t)
	join := func(name member.Name, requests map[identity.Use][]byte, callback *identity.Callback) (int, string) {
		token, err := s.tokens.createToken(t.Context(), 1, time.Hour, tokenClass{worker: identity.IsWorkerRequest(requests)})
		if err != nil {
			t.Fatal(err)
		}
		w := askFrom(t, router, s, token, identity.JoinRequest{
			Name: name, ServerID: member.ServerID("id-" + name), Port: 6443, Requests: requests, Callback: callback,
			Addresses: []netip.Addr{netip.MustParseAddr("192.168.0.2")},
		})
		return w.Code, w.Body.String()
	}
	for i, name := range []member.Name{"w1", "w2"} {
		keys, asFull := joinRequests(t, name)
		asWorker, err := identity.Requests(name, map[identity.Use][]byte{identity.UseWorker: keys[identity.UsePeer]})
		if err != nil {
			t.Fatal(err)
		}
		s.settings.Overlay = string(network.OverlayAuto)
		if code, said := join(name, asWorker, nil); code != http.StatusBadRequest || !strings.Contains(said, "--overlay=wireguard") {
			t.Errorf("without WireGuard: %d %s", code, said)
		}
		s.settings.Overlay = string(network.OverlayWireGuard)
		code, said := join(name, asWorker, nil)
		var reply identity.JoinReply
		if err := json.Unmarshal([]byte(said), &reply); err != nil || code != http.StatusOK {
			t.Fatalf("with WireGuard: %d %s", code, said)
		}
		record := s.joined(t)[i]
		want := netip.MustParsePrefix(record.Spec.PodCIDRs[0]).Addr().Next()
		if !slices.Equal(record.Spec.Addresses, []string{want.String()}) || chooseWorkerAddress(&record, "203.0.113.1:1") != want {
			t.Errorf("%s is on record at %v, want %s wherever it comes from", name, record.Spec.Addresses, want)
		}
		block, _ := pem.Decode(reply.Worker.Certificates[identity.UseWorkerServer])
		if leaf, err := x509.ParseCertificate(block.Bytes); err != nil || len(leaf.IPAddresses) != 1 || leaf.VerifyHostname(want.String()) != nil {
			t.Errorf("the certificate of %s is not for %s alone (%v)", name, want, err)
		}
		if code, said := join(name, asFull, &identity.Callback{}); !strings.Contains(said, "a full peer cannot be behind NAT") {
			t.Errorf("promoted: %d %s", code, said)
		}
	}
}

package join

import (
	"encoding/json"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/network"
)

func TestWorkersBehindOneNATGoByTheirAddressesInTheTunnel(t *testing.T) {
	const router = "198.51.100.1"
	s := newJoinServer(t)
	join := func(name member.Name, requests map[identity.Use][]byte, callback *identity.Callback) (int, string) {
		token, err := s.Tokens.createToken(t.Context(), 1, time.Hour, tokenClass{worker: identity.IsWorkerRequest(requests)})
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
		key := map[identity.Use][]byte{identity.UseWorker: keys[identity.UsePeer]}
		asWorker, err := identity.Requests(name, key)
		if err != nil {
			t.Fatal(err)
		}
		s.Settings.Overlay = string(network.OverlayAuto)
		if code, said := join(name, asWorker, nil); code != http.StatusBadRequest || !strings.Contains(said, "--overlay=wireguard") {
			t.Errorf("without WireGuard: %d %s", code, said)
		}
		s.Settings.Overlay = string(network.OverlayWireGuard)
		code, said := join(name, asWorker, nil)
		var reply identity.JoinReply
		if err := json.Unmarshal([]byte(said), &reply); err != nil || code != http.StatusOK {
			t.Fatalf("with WireGuard: %d %s", code, said)
		}
		peer := s.joined(t)[i]
		want := netip.MustParsePrefix(peer.Spec.PodCIDRs[0]).Addr().Next()
		if !slices.Equal(peer.Spec.Addresses, []string{want.String()}) || roster.ChooseWorkerAddress(&peer, "203.0.113.1:1") != want {
			t.Errorf("%s is on record at %v, want %s wherever it comes from", name, peer.Spec.Addresses, want)
		}
		n, r := newApplicant(), &datadir.Record{Name: name}
		n.DataDir, n.Kubeconfig = t.TempDir(), filepath.Join(t.TempDir(), "kubeconfig")
		if err := storeWorker(r, n, *reply.Worker, key); err != nil {
			t.Fatal(err)
		}
		if r, err = datadir.LoadRecord(n.DataDir); err != nil {
			t.Fatal(err)
		}
		if got := network.AddressBehindNAT(r.PodCIDRs); !r.BehindNAT || got != want {
			t.Errorf("the Node of %s has the addresses %v, want %s", name, got, want)
		}
		if code, said := join(name, asFull, &identity.Callback{}); !strings.Contains(said, "a full peer cannot be behind NAT") {
			t.Errorf("promoted: %d %s", code, said)
		}
	}
}

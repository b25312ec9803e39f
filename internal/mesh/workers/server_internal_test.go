package workers

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/roster"
)

// fixedRoster has records that do not change.
type fixedRoster struct {
	Roster
	peers []*v1alpha1.Peer
}

func (r fixedRoster) ListPeers() []*v1alpha1.Peer { return r.peers }

func (r fixedRoster) FindPeer(name string) *v1alpha1.Peer {
	if i := slices.IndexFunc(r.peers, func(p *v1alpha1.Peer) bool { return p.Name == name }); i >= 0 {
		return r.peers[i]
	}
	return nil
}

// A machine that was off for two years comes back: by its key the mesh knows it.
func TestAWorkerIsKnownByItsKeyWhateverItsCertificateSays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		keyring, err := identity.NewKeyring(time.Now())
		if err != nil {
			t.Fatal(err)
		}
		show := func(name string) (*http.Request, *x509.Certificate) {
			keys, err := identity.NewWorkerKey()
			if err != nil {
				t.Fatal(err)
			}
			requests, err := identity.Requests("", keys)
			if err != nil {
				t.Fatal(err)
			}
			m := identity.Machine{Name: "w1", ServerID: "s", Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}
			bundle, err := keyring.SignWorker(m, requests[identity.UseWorker], time.Now())
			if err != nil {
				t.Fatal(err)
			}
			cert, err := identity.Pair{Chain: bundle.Certificates[identity.UseWorker], Key: keys[identity.UseWorker]}.TLS()
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, identity.WorkerPath, nil)
			r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert.Leaf}}
			return r, cert.Leaf
		}
		own, leaf := show("own")
		s := NewServer(Config{Keyring: keys.NewKeyring(keyring), Roster: fixedRoster{peers: []*v1alpha1.Peer{
			roster.NewPeer("w1", v1alpha1.PeerSpec{Class: v1alpha1.Worker, Addresses: []string{"192.0.2.1"}, Fingerprint: peerid.Fingerprint(leaf)}),
			roster.NewPeer("p1", v1alpha1.PeerSpec{Class: v1alpha1.Full, Addresses: []string{"192.0.2.9"}}),
		}}})
		time.Sleep(2 * 365 * 24 * time.Hour)
		if p, err := s.identifyWorker(own); err != nil || p.Name != "w1" {
			t.Errorf("an expired certificate: %v, %v", p, err)
		}

		worker := s.Roster.FindPeer("w1")
		if err := s.checkSource(worker, "192.0.2.7:1234"); err != nil {
			t.Errorf("a worker that has moved: %v", err)
		}
		if err := s.checkSource(worker, "192.0.2.9:1234"); err == nil {
			t.Error("a worker may come from the address of a peer")
		}
	})
}

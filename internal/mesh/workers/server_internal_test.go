package daemon

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/identity"
)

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
		_, other := show("other")
		m := &membership{records: cache.NewSharedIndexInformer(&cache.ListWatch{}, &v1alpha1.Peer{}, 0, nil)}
		if err := m.records.GetStore().Add(newPeer("w1", v1alpha1.PeerSpec{
			Class: v1alpha1.Worker, Addresses: []string{"192.0.2.1"}, Fingerprint: peerid.Fingerprint(leaf),
		})); err != nil {
			t.Fatal(err)
		}
		s := &workerServer{joinServer: &joinServer{keyring: newLiveKeyring(keyring)}, membership: m}
		time.Sleep(2 * 365 * 24 * time.Hour)
		if p, err := s.identifyWorker(own); err != nil || p.Name != "w1" {
			t.Errorf("an expired certificate: %v, %v", p, err)
		}

		worker := m.findPeer("w1")
		if err := m.records.GetStore().Add(newPeer("p1", v1alpha1.PeerSpec{Class: v1alpha1.Full, Addresses: []string{"192.0.2.9"}})); err != nil {
			t.Fatal(err)
		}
		if err := m.checkSource(worker, "192.0.2.7:1234"); err != nil {
			t.Errorf("a worker that has moved: %v", err)
		}
		if err := m.checkSource(worker, "192.0.2.9:1234"); err == nil {
			t.Error("a worker may come from the address of a peer")
		}

		if !m.isRevoked(leaf) {
			t.Error("a worker is let in before this peer knows who is on record")
		}
		m.setWorkerKeys([]string{peerid.Fingerprint(leaf)})
		if m.isRevoked(leaf) || !m.isRevoked(other) {
			t.Error("the certificates of the worker on record and of another with its name are taken for each other")
		}
		revoked := m.untilRevoked(leaf)
		m.setWorkerKeys([]string{peerid.Fingerprint(leaf), "of another"})
		select {
		case <-revoked:
			t.Error("a worker's streams end when another one joins")
		default:
		}
		m.setWorkerKeys(nil)
		<-revoked // or the streams of a worker that was removed go on
	})
}

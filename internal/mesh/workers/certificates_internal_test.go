package workers

import (
	"crypto/tls"
	"net/netip"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/identity"
)

// By what a full peer says a worker routes packets and runs images. Kubelets get certificates of
// the same authority, with names that an administrator has approved.
func TestAWorkerTakesNoKubeletForAFullPeer(t *testing.T) {
	keyring, err := identity.NewKeyring(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	certs := &Certificates{}
	certs.current.Store(&loadedCertificates{WorkerKeys: &identity.WorkerKeys{
		Authorities: map[identity.Authority][]byte{identity.Serving: keyring.CAPEM(identity.Serving)},
	}})
	f := NewFullPeers(FullPeersConfig{TLS: certs.AsClient})
	m := identity.Machine{Name: "kubernetes", ServerID: "s", Addresses: []netip.Addr{netip.MustParseAddr("127.0.0.1")}}
	for use, want := range map[identity.Use]string{identity.UseAPIServer: "", identity.UseKubelet: "not an API server"} {
		pair, err := keyring.Issue(use, m, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		own, err := pair.TLS()
		if err != nil {
			t.Fatal(err)
		}
		l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{own}, NextProtos: []string{"http/1.1"}})
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		go func() {
			if conn, err := l.Accept(); err == nil {
				_, _ = conn.Read(make([]byte, 1)) // the handshake, and the end
				_ = conn.Close()
			}
		}()
		conn, err := f.dialAt(t.Context(), l.Addr().String())
		if err == nil {
			_ = conn.Close()
		}
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", use, err)
		}
	}
}

package keys

import (
	"context"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/tools/clientcmd"

	"skein.dev/skein/api/metrics/metricstest"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
)

// TestCertificatesAreRenewedWhileThePeerRuns lets two years pass: at no time
// does the peer show, or the administrator hold, a certificate that is old.
func TestCertificatesAreRenewedWhileThePeerRuns(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		certs := newCertificates(t, dir)
		first := certs.CurrentPair(identity.UsePeer)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- certs.Run(ctx) }()
		for range 104 {
			time.Sleep(7 * 24 * time.Hour)
			synctest.Wait()
			for _, use := range identity.Uses() {
				checkFresh(t, string(use), certs.CurrentPair(use))
			}
			admin, err := clientcmd.BuildConfigFromFlags("", certs.Machine.Kubeconfig)
			if err != nil {
				t.Fatal(err)
			}
			checkFresh(t, "kubeconfig", identity.Pair{Chain: admin.CertData})
			if admin.Host != "https://127.0.0.1:6443" {
				t.Fatalf("the kubeconfig leads to %s: the machine's address may change", admin.Host)
			}
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		before, err := first.Fingerprint()
		if err != nil {
			t.Fatal(err)
		}
		if after, err := certs.CurrentPair(identity.UsePeer).Fingerprint(); err != nil || after != before {
			t.Errorf("the peer has another key, by which nobody knows it: %v", err)
		}
	})
}

// newCertificates returns the certificates of a new peer whose files are below dir.
func newCertificates(t *testing.T, dir string) *Certificates {
	t.Helper()
	keyring, err := identity.NewKeyring(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	c := datadir.Machine{Port: 6443}
	c.Name, c.DataDir, c.Kubeconfig = "p", filepath.Join(dir, "data"), filepath.Join(dir, "kubeconfig.yaml")
	c.Addresses = []netip.Addr{netip.MustParseAddr("192.0.2.1")}
	if err := c.Keys().Create(keyring); err != nil {
		t.Fatal(err)
	}
	certs := NewCertificates(Config{
		Machine: c, Own: datadir.NewOwn(c.DataDir, &datadir.Record{Name: "p", ServerID: "s"}), Keyring: NewKeyring(keyring), Log: slog.New(slog.DiscardHandler),
	})
	if err := certs.RenewDue(t.Context()); err != nil {
		t.Fatal(err)
	}
	return certs
}

// TestFailedRenewalsCount has a peer's certificates come near their end while its disk
// gives none of them back: alerts see it.
func TestFailedRenewalsCount(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		certs := newCertificates(t, dir)
		read := func(name string) float64 {
			m := metricstest.Collect(t, certs.ListMetrics())[name].GetMetric()
			if len(m) != 1 {
				t.Fatalf("%s has %d series", name, len(m))
			}
			return m[0].GetCounter().GetValue() + m[0].GetGauge().GetValue()
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- certs.Run(ctx) }()
		if err := os.Truncate(certs.Machine.Keys().Path(identity.UsePeer), 0); err != nil {
			t.Fatal(err)
		}
		const lost, ttl = "kubelet_certificate_manager_client_expiration_renew_errors", "kubelet_certificate_manager_client_ttl_seconds"
		if n, left := read(lost), read(ttl); n != 0 || left < (360*24*time.Hour).Seconds() {
			t.Errorf("a new peer has %v errors and %v seconds", n, left)
		}
		time.Sleep(4 * 24 * time.Hour) // more than half the life of the peer's own
		synctest.Wait()
		if n, left := read(lost), read(ttl); n == 0 || n != read("kubelet_server_expiration_renew_errors") || left > (362*24*time.Hour).Seconds() {
			t.Errorf("after four days there are %v errors and %v seconds", n, left)
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// A machine without a clock of its own begins in 1970, and is told the time a while later.
func TestAPeerWaitsForItsClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // it is the year 2000 here
		said := make(chan error, 2)
		note := func(err error) { said <- err }
		if err := WaitForClock(t.Context(), time.Now(), slog.New(slog.DiscardHandler), note); err != nil || len(said) > 0 {
			t.Errorf("a clock that is right: %v, %d notes", err, len(said))
		}
		made := time.Now().Add(time.Hour)
		ended := make(chan error, 1)
		go func() { ended <- WaitForClock(t.Context(), made, slog.New(slog.DiscardHandler), note) }()
		time.Sleep(59 * time.Minute)
		synctest.Wait()
		if err := <-said; !strings.Contains(err.Error(), "the clock shows 2000-01-01 00:00:00") || len(said) > 0 {
			t.Errorf("before the clock is set it says %v, and %d notes more", err, len(said))
		}
		if err, last := <-ended, <-said; err != nil || last != nil || time.Now().Before(made) {
			t.Errorf("it goes on at %v: %v, %v", time.Now(), err, last)
		}
	})
}

func checkFresh(t *testing.T, what string, p identity.Pair) {
	t.Helper()
	leaf, err := p.Leaf()
	if err != nil {
		t.Fatal(err)
	}
	least := 180 * 24 * time.Hour
	if what == string(identity.UsePeer) {
		least = 3 * 24 * time.Hour
	}
	if left := time.Until(leaf.NotAfter); left < least {
		t.Fatalf("%s ends in %v", what, left)
	}
}

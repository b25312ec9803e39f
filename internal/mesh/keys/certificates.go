package keys

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/peerid"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/noproxy"
	"skein.dev/skein/link"
)

// RenewCheck is the period of the check whether a certificate must be renewed. That
// happens when half of its lifetime is left: a renewal that failed can be repeated. It
// is short for machines without a clock of their own: what they issue before they are told
// the time is worthless afterwards.
const RenewCheck = time.Minute

// clockCheck is how often a machine whose clock is wrong looks at it.
const clockCheck = time.Second

// WaitForClock returns once the clock is past the time at which the mesh's authorities were made.
// A machine without a clock of its own begins in 1970: whatever it signed, and each certificate
// that it was shown, would be worthless. An error is ctx's.
func WaitForClock(ctx context.Context, made time.Time, log *slog.Logger, note func(error)) error {
	if !time.Now().Before(made) {
		return nil
	}
	err := fmt.Errorf("the clock shows %s, which is before the cluster was created (%s): waiting until it is set",
		time.Now().UTC().Format(time.DateTime), made.UTC().Format(time.DateTime))
	log.ErrorContext(ctx, "the clock of this machine is wrong", "err", err)
	note(err)
	for time.Now().Before(made) {
		if err := sleep.For(ctx, clockCheck); err != nil {
			return err
		}
	}
	note(nil)
	log.InfoContext(ctx, "the clock was set")
	return nil
}

// Config says whose keys these are.
type Config struct {
	Machine datadir.Machine
	Own     *datadir.Own // has the names that its certificates are for
	Keyring *Keyring
	Links   *link.Links // its connections to and from other peers
	Log     *slog.Logger
}

// Certificates holds this peer's own certificates. They are renewed while it runs:
// servers and clients take the current one for each connection.
type Certificates struct {
	Config

	renewing sync.Mutex // held while certificates are renewed
	current  atomic.Pointer[map[identity.Use]*ownCertificate]
	// renewErrors counts the renewals that failed.
	renewErrors atomic.Int64
}

// NewCertificates returns a holder that has none before the first [Certificates.RenewDue].
func NewCertificates(c Config) *Certificates { return &Certificates{Config: c} }

// ownCertificate is one of them, read once for all connections that show it.
type ownCertificate struct {
	identity.Pair
	tls tls.Certificate
}

// RenewDue issues what is missing or due, and writes the administrator's
// kubeconfig, which has a copy of one of them and the peer's address.
func (c *Certificates) RenewDue(ctx context.Context) error {
	c.renewing.Lock()
	defer c.renewing.Unlock()
	keyring := c.Keyring.Load()
	own := c.Own.Read()
	all, renewed, err := c.Machine.Keys().Ensure(keyring, own.DescribeMachine(c.Machine.Addresses), time.Now())
	if errors.Is(err, identity.ErrNotKept) { // the next start renews them again
		c.Log.WarnContext(ctx, "cannot save the certificates, using them from memory", "err", err)
	} else if err != nil {
		return err
	}
	current := map[identity.Use]*ownCertificate{}
	for use, p := range all {
		cert, err := p.TLS()
		if err != nil {
			return fmt.Errorf("certificate %s: %w", use, err)
		}
		current[use] = &ownCertificate{p, cert}
	}
	c.current.Store(&current)
	if len(renewed) > 0 {
		c.Log.InfoContext(ctx, "certificates renewed", "uses", renewed)
	}
	if err := datadir.WriteKubeconfig(c.Machine, keyring.CAPEM(identity.Serving), "admin", all[identity.UseAdmin]); err != nil {
		// The peer does not need it.
		c.Log.WarnContext(ctx, "cannot write the admin kubeconfig", "err", err)
	}
	return nil
}

// Run renews certificates when they are due, until ctx ends.
func (c *Certificates) Run(ctx context.Context) error {
	tick := time.NewTicker(RenewCheck)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if !c.isDue() {
			continue
		}
		if err := c.RenewDue(ctx); err != nil {
			c.renewErrors.Add(1)
			c.Log.ErrorContext(ctx, "cannot renew certificates", "err", err)
		}
	}
}

func (c *Certificates) isDue() bool {
	for _, own := range *c.current.Load() {
		if identity.Due(own.tls.Leaf, time.Now()) {
			return true
		}
	}
	return false
}

// FirstExpiry returns when the first of the certificates expires unless it is renewed.
func (c *Certificates) FirstExpiry() (first time.Time) {
	for _, own := range *c.current.Load() {
		if end := own.tls.Leaf.NotAfter; first.IsZero() || end.Before(first) {
			first = end
		}
	}
	return first
}

// ListMetrics returns the metrics of upstream's kubelet that alerts watch; the time to live of
// its server's certificate is with the node API. All certificates are renewed together, so
// that a failure is one of server and client. That of the peer itself never has more than the
// week at which alerts begin.
func (c *Certificates) ListMetrics() []prometheus.Collector {
	countErrors := func(name, help string) prometheus.Collector {
		return prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() float64 { return float64(c.renewErrors.Load()) })
	}
	return []prometheus.Collector{
		countErrors("kubelet_server_expiration_renew_errors", "Counter of certificate renewal errors."),
		countErrors("kubelet_certificate_manager_client_expiration_renew_errors", "Counter of certificate renewal errors."),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "kubelet_certificate_manager_client_ttl_seconds", Help: "Seconds until the certificate expires that this peer's API server shows to kubelets.",
		}, func() float64 {
			return time.Until((*c.current.Load())[identity.UseKubeletClient].tls.Leaf.NotAfter).Seconds()
		}),
	}
}

// CurrentPair returns the certificate and the key for a use.
func (c *Certificates) CurrentPair(use identity.Use) identity.Pair {
	return (*c.current.Load())[use].Pair
}

// PresentCertificate returns a function that returns the current certificate for use.
func (c *Certificates) PresentCertificate(use identity.Use) func() (*tls.Certificate, error) {
	return func() (*tls.Certificate, error) { return &(*c.current.Load())[use].tls, nil }
}

// Fingerprint returns the fingerprint by which other peers know this one.
func (c *Certificates) Fingerprint() (string, error) {
	leaf, err := c.CurrentPair(identity.UsePeer).Leaf()
	if err != nil {
		return "", fmt.Errorf("read own certificate: %w", err)
	}
	return peerid.Fingerprint(leaf), nil
}

// ConfigForPeer returns the configuration of a client for another peer's API, as administrator. It needs no API server here.
func (c *Certificates) ConfigForPeer(other identity.PeerAddress) *rest.Config {
	admin := c.CurrentPair(identity.UseAdmin)
	return noproxy.Bypass(&rest.Config{
		Host: "https://" + other.Address, Timeout: 10 * time.Second,
		TLSClientConfig: rest.TLSClientConfig{CAData: c.Keyring.Load().CAPEM(identity.Serving), CertData: admin.Chain, KeyData: admin.Key},
	})
}

// Credentials returns the peer's certificate and its checks of others. Roots and mesh are
// read for each connection, because certificates and members change while it runs.
func (c *Certificates) Credentials(authorize func(link.Remote) error) link.Credentials {
	return link.Credentials{
		Self:        c.Own.Read().ServerID,
		Certificate: c.PresentCertificate(identity.UsePeer),
		Roots:       func() *x509.CertPool { return c.Keyring.Load().Pool(identity.Peers) },
		Mesh:        c.Keyring.Mesh,
		Authorize:   authorize,
		Links:       c.Links,
	}
}

// Cluster returns the mesh and the incarnation that the keys are of.
func (c *Certificates) Cluster() identity.Cluster { return c.Keyring.Load().Cluster }

package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
)

// renewCheck is the period of the check whether a certificate must be renewed. That
// happens when half of its lifetime is left: a renewal that failed can be repeated. It
// is short for machines without a clock of their own: what they issue before they are told
// the time is worthless afterwards.
const renewCheck = time.Minute

// clockCheck is how often a machine whose clock is wrong looks at it.
const clockCheck = time.Second

// waitForClock returns once the clock is past the time at which the mesh's authorities were made.
// A machine without a clock of its own begins in 1970: whatever it signed, and each certificate
// that it was shown, would be worthless. An error is ctx's.
func waitForClock(ctx context.Context, made time.Time, log *slog.Logger, note func(error)) error {
	if !time.Now().Before(made) {
		return nil
	}
	err := fmt.Errorf("the clock says %s, which is before the mesh was made (%s): waiting until it is set",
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

// certificates holds this peer's own certificates. They are renewed while it runs:
// servers and clients take the current one for each connection.
type certificates struct {
	config  Config
	record  *datadir.Record
	keyring *liveKeyring
	log     *slog.Logger

	renewing sync.Mutex // held while certificates are renewed
	current  atomic.Pointer[map[identity.Use]*ownCertificate]
	// renewErrors counts the renewals that failed.
	renewErrors atomic.Int64
}

// ownCertificate is one of them, read once for all connections that show it.
type ownCertificate struct {
	identity.Pair
	tls tls.Certificate
}

// renewDue issues what is missing or due, and writes the administrator's
// kubeconfig, which has a copy of one of them and the peer's address.
func (c *certificates) renewDue(ctx context.Context) error {
	c.renewing.Lock()
	defer c.renewing.Unlock()
	keyring := c.keyring.Load()
	all, renewed, err := c.config.keyringDir().Ensure(keyring, c.record.DescribeMachine(c.config.Addresses), time.Now())
	if errors.Is(err, identity.ErrNotKept) { // the next start renews them again
		c.log.WarnContext(ctx, "the peer goes on with certificates that it cannot write", "err", err)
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
		c.log.InfoContext(ctx, "certificates renewed", "uses", renewed)
	}
	if err := datadir.WriteKubeconfig(c.config.machine(), keyring.CAPEM(identity.Serving), "admin", all[identity.UseAdmin]); err != nil {
		// The peer does not need it.
		c.log.WarnContext(ctx, "kubeconfig of the administrator was not written", "err", err)
	}
	return nil
}

// Run renews certificates when they are due, until ctx ends.
func (c *certificates) Run(ctx context.Context) error {
	tick := time.NewTicker(renewCheck)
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
		if err := c.renewDue(ctx); err != nil {
			c.renewErrors.Add(1)
			c.log.ErrorContext(ctx, "cannot renew certificates", "err", err)
		}
	}
}

func (c *certificates) isDue() bool {
	for _, own := range *c.current.Load() {
		if identity.Due(own.tls.Leaf, time.Now()) {
			return true
		}
	}
	return false
}

// firstExpiry returns when the first of the certificates expires unless it is renewed.
func (c *certificates) firstExpiry() (first time.Time) {
	for _, own := range *c.current.Load() {
		if end := own.tls.Leaf.NotAfter; first.IsZero() || end.Before(first) {
			first = end
		}
	}
	return first
}

// listMetrics returns the metrics of upstream's kubelet that alerts watch; the time to live of
// its server's certificate is with the node API. All certificates are renewed together, so
// that a failure is one of server and client. That of the peer itself never has more than the
// week at which alerts begin.
func (c *certificates) listMetrics() []prometheus.Collector {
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

func (c *certificates) currentPair(use identity.Use) identity.Pair {
	return (*c.current.Load())[use].Pair
}

// presentCertificate returns a function that returns the current certificate for use.
func (c *certificates) presentCertificate(use identity.Use) func() (*tls.Certificate, error) {
	return func() (*tls.Certificate, error) { return &(*c.current.Load())[use].tls, nil }
}

// toClients is the TLS configuration of a server of this peer whose clients
// are others than peers.
func (p *peer) toClients(use identity.Use) *tls.Config {
	show := p.certs.presentCertificate(use)
	c := p.API.serverTLS()
	c.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return show() }
	return c
}

// asClient is the TLS configuration by which this peer shows the certificate
// for use to servers of the mesh. The caller adds their authorities.
func (p *peer) asClient(use identity.Use) *tls.Config {
	show := p.certs.presentCertificate(use)
	return &tls.Config{
		MinVersion:           tls.VersionTLS12,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return show() },
	}
}

package workers

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"

	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/link"
)

// Certificates holds a worker's two certificates, which are around its one key, and the
// authorities by which it checks others. Full peers renew them: one that has expired is
// enough for that as long as the worker is on record.
type Certificates struct {
	config  datadir.Machine
	address netip.Addr // by which the machine goes
	log     *slog.Logger
	wanted  chan string // the hash of the mesh's authorities, if the worker has others
	current atomic.Pointer[loadedCertificates]
}

type loadedCertificates struct {
	*identity.WorkerKeys

	client, server tls.Certificate
}

// LoadCertificates reads the certificates of the worker m, which goes by the address, from its disk.
func LoadCertificates(m datadir.Machine, address netip.Addr, log *slog.Logger) (*Certificates, error) {
	keys, err := m.Keys().LoadWorker()
	if err != nil {
		return nil, err
	}
	c := &Certificates{config: m, address: address, log: log, wanted: make(chan string, 1)}
	return c, c.useKeys(keys)
}

// PresentServer returns the certificate of the worker's node API. It is a tls.Config.GetCertificate.
func (c *Certificates) PresentServer(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return &c.current.Load().server, nil
}

func (c *Certificates) useKeys(keys *identity.WorkerKeys) error {
	l := &loadedCertificates{WorkerKeys: keys}
	var err error
	if l.client, err = keys.Pairs[identity.UseWorker].TLS(); err != nil {
		return err
	}
	if l.server, err = keys.Pairs[identity.UseWorkerServer].TLS(); err != nil {
		return err
	}
	c.current.Store(l)
	return nil
}

// Current returns the worker's key, certificates and authorities as they are now.
func (c *Certificates) Current() *identity.WorkerKeys { return c.current.Load().WorkerKeys }

// NewPool trusts the authority a alone.
func (c *Certificates) NewPool(a identity.Authority) *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(c.Current().Authorities[a]) // they were parsed before they were written
	return pool
}

// AsClient returns the TLS configuration towards API servers. By what these say a worker routes
// pods' packets and runs images, so the name that is dialed does not do: kubelets may have it, too.
func (c *Certificates) AsClient() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, RootCAs: c.NewPool(identity.Serving), VerifyConnection: link.VerifyAPIServer,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &c.current.Load().client, nil },
	}
}

// CompareAuthorities has the certificates renewed if the mesh has other authorities now.
func (c *Certificates) CompareAuthorities(hash string) {
	if hash == c.Current().HashAuthorities() {
		return
	}
	select {
	case c.wanted <- hash:
	default:
	}
}

// errAuthorities ends the daemon, which the guard starts anew: clients and servers of all
// components check others by the authorities, and containers do not mind.
var errAuthorities = errors.New("the cluster's CAs have changed")

// Run renews the certificates when they are due, and when the machine has another address,
// until ctx ends. renewed is told the hash of the authorities if others sign than before.
func (c *Certificates) Run(ctx context.Context, renewed func(hash string)) error {
	due, failing := c.isDue() || !c.namesMachine(), false
	for {
		before, next := c.Current(), keys.RenewCheck
		if due {
			err := c.renewKeys(ctx)
			if err != nil && !failing { // it is said once
				c.log.WarnContext(ctx, "cannot renew the certificates, trying again", "err", err)
			}
			if failing = err != nil; failing {
				next = signAgain
			}
		}
		switch now := c.Current(); {
		case !now.TrustsSame(before):
			return errAuthorities
		case now.HashAuthorities() != before.HashAuthorities():
			renewed(now.HashAuthorities())
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(next):
			due = c.isDue() || failing
		case <-c.wanted:
			due = true
		}
	}
}

func (c *Certificates) isDue() bool {
	now := c.current.Load()
	return identity.Due(now.client.Leaf, time.Now()) || identity.Due(now.server.Leaf, time.Now())
}

// namesMachine reports whether the server's certificate is for this machine's address.
func (c *Certificates) namesMachine() bool {
	return c.current.Load().server.Leaf.VerifyHostname(c.address.String()) == nil
}

const (
	// signWithin bounds one request for new certificates.
	signWithin = 10 * time.Second
	// signAgain is the pause after one that failed.
	signAgain = 5 * time.Second
)

// renewKeys has a full peer sign new certificates around the same key.
func (c *Certificates) renewKeys(ctx context.Context) error {
	own := c.Current().Pairs[identity.UseWorker]
	requests, err := identity.Requests("", map[identity.Use][]byte{identity.UseWorker: own.Key})
	if err != nil {
		return err
	}
	body, err := json.Marshal(workerRequest{Request: requests[identity.UseWorker]})
	if err != nil {
		return fmt.Errorf("encode request: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, signWithin)
	defer cancel()
	resp, err := askAsWorker(ctx, c.AsClient(), http.MethodPost, OwnAPI(c.config.Port)+identity.WorkerPath, body)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	var bundle identity.WorkerBundle
	if err := json.NewDecoder(resp.Body).Decode(&bundle); err != nil {
		return fmt.Errorf("read new certificates: %w", err)
	}
	keys, err := c.config.Keys().PutWorker(bundle, own.Key)
	if err != nil {
		return err
	}
	if err := datadir.WriteWorkerKubeconfig(c.config, keys); err != nil {
		c.log.WarnContext(ctx, "cannot write the worker's kubeconfig", "err", err) // the worker does not need it
	}
	c.log.InfoContext(ctx, "certificates renewed")
	return c.useKeys(keys)
}

// askAsWorker sends a request to a full peer with the worker's certificate. A refusal is a
// *link.RemoteError, or roster.ErrRemoved. The body of the response is the caller's to close.
func askAsWorker(ctx context.Context, cfg *tls.Config, method, url string, body []byte) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("create request: %w", err)
	}
	client := http.Client{Transport: &http.Transport{TLSClientConfig: cfg, DisableKeepAlives: true}}
	resp, err := client.Do(req)
	if err != nil {
		return nil, fmt.Errorf("ask a full peer: %w", err)
	}
	if resp.StatusCode != http.StatusOK {
		return nil, readRefusal(resp)
	}
	return resp, nil
}

package dataplane

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"sync"
	"syscall"
	"time"

	"skein.dev/skein/ingress/route"
)

const (
	dialTimeout = 3 * time.Second
	idleTimeout = 90 * time.Second
	// idlePerPod is how many connections to a pod are kept for the next requests.
	idlePerPod = 256
)

// way leads to pods, or out of the cluster. The connections of one serve no other.
type way struct {
	check   dialCheck                               // may be nil
	confirm func(context.Context, netip.Addr) error // is asked once there is a connection; may be nil
	plain   *http.Transport                         // HTTP/1.1, and HTTP/2 where the pod offers it by TLS
	http2   *http.Transport                         // HTTP/2 without TLS, for gRPC
	http1   *http.Transport                         // for an Upgrade, which HTTP/2 does not have

	mu       sync.Mutex // guards the field below
	verified map[verifiedKey]*http.Transport
}

type verifiedKey struct {
	policy  string // the key of a route.BackendTLS
	upgrade bool
}

// dialCheck is asked about the address that is connected to, whatever DNS has said before.
type dialCheck func(ctx context.Context, network, address string, _ syscall.RawConn) error

func newWay(check dialCheck) *way {
	w := &way{check: check, verified: map[verifiedKey]*http.Transport{}}
	// Pods have certificates of their own making; the way to them is the pod network.
	trusting := &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS12} //nolint:gosec // as ingress-nginx has it by default
	w.plain, w.http2, w.http1 = w.newTransport(trusting.Clone(), true), w.newTransport(trusting.Clone(), true), w.newTransport(trusting, false)
	w.http2.Protocols = &http.Protocols{}
	w.http2.Protocols.SetUnencryptedHTTP2(true)
	w.http2.Protocols.SetHTTP2(true)
	return w
}

func (w *way) dial(ctx context.Context, network, address string) (net.Conn, error) {
	d := net.Dialer{Timeout: dialTimeout, KeepAlive: 30 * time.Second, ControlContext: w.check}
	if c := findCall(ctx); c != nil {
		d.Timeout = cmp.Or(c.Options.ConnectTimeout, dialTimeout)
	}
	conn, err := d.DialContext(ctx, network, address)
	if err != nil || w.confirm == nil {
		return conn, err
	}
	ctx, cancel := context.WithTimeout(ctx, d.Timeout)
	defer cancel()
	if err := w.confirm(ctx, readAddress(conn.RemoteAddr().String())); err != nil {
		_ = conn.Close() // nothing has been sent
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	return conn, nil
}

func (w *way) newTransport(c *tls.Config, http2 bool) *http.Transport {
	return &http.Transport{
		DialContext: w.dial, TLSClientConfig: c,
		IdleConnTimeout: idleTimeout, MaxIdleConnsPerHost: idlePerPod, TLSHandshakeTimeout: dialTimeout,
		DisableCompression: true, ForceAttemptHTTP2: http2,
	}
}

// chooseTransport returns the transport and the scheme for a protocol as Options have it.
func (w *way) chooseTransport(protocol string, policy *route.BackendTLS, upgrade bool) (*http.Transport, string) {
	scheme := "http"
	if protocol == "HTTPS" || protocol == "GRPCS" {
		scheme = "https"
	}
	switch {
	case policy != nil:
		w.mu.Lock()
		defer w.mu.Unlock()
		key := verifiedKey{policy.Key, upgrade}
		if w.verified[key] == nil {
			w.verified[key] = w.newTransport(newBackendTLS(policy), !upgrade)
		}
		return w.verified[key], "https"
	case upgrade:
		return w.http1, scheme
	case protocol == "GRPC":
		return w.http2, scheme
	default:
		return w.plain, scheme
	}
}

// keepTransports drops the transports of all policies but those with these keys.
func (w *way) keepTransports(keys map[string]bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.verified, func(key verifiedKey, t *http.Transport) bool {
		if !keys[key.policy] {
			t.CloseIdleConnections()
		}
		return !keys[key.policy]
	})
}

// newBackendTLS returns the configuration that holds a pod to a policy.
func newBackendTLS(p *route.BackendTLS) *tls.Config {
	c := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: p.ServerName, RootCAs: p.Roots}
	if p.Certificate != nil {
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return p.Certificate, nil }
	}
	if len(p.Hosts)+len(p.URIs) > 0 { // package tls knows only the server's name
		c.InsecureSkipVerify = true
		c.VerifyConnection = func(s tls.ConnectionState) error { return verifyNames(s.PeerCertificates, p) }
	}
	return c
}

// verifyNames checks a chain, which is not empty, and that it is for one of the policy's names.
func verifyNames(chain []*x509.Certificate, p *route.BackendTLS) error {
	leaf, options := chain[0], x509.VerifyOptions{Roots: p.Roots, Intermediates: x509.NewCertPool()}
	for _, c := range chain[1:] {
		options.Intermediates.AddCert(c)
	}
	if _, err := leaf.Verify(options); err != nil {
		return fmt.Errorf("verify certificate: %w", err)
	}
	if slices.ContainsFunc(p.Hosts, func(host string) bool {
		return slices.Contains(leaf.DNSNames, host) || leaf.VerifyHostname(host) == nil
	}) ||
		slices.ContainsFunc(leaf.URIs, func(u *url.URL) bool { return slices.Contains(p.URIs, u.String()) }) {
		return nil
	}
	return errors.New("the certificate has none of the subjectAltNames of the BackendTLSPolicy")
}

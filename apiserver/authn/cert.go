package authn

import (
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"net/http"
	"sync"
	"time"

	"k8s.io/apiserver/pkg/authentication/authenticator"
	authx509 "k8s.io/apiserver/pkg/authentication/request/x509"

	"skein.dev/skein/api/trust"
)

const (
	maxCachedChains = 1024
	chainCacheTTL   = time.Minute
)

// Certificates authenticates client certificates signed by the authorities in ca. It
// verifies a certificate chain once a minute instead of for every request, and again when
// the authorities change. isRevoked is asked at each request whether a certificate is no
// longer good though its dates are; nil: none is.
func Certificates(ca *trust.Bundle, isRevoked func(*x509.Certificate) bool) authenticator.Request {
	if isRevoked == nil {
		isRevoked = func(*x509.Certificate) bool { return false }
	}
	return &certificates{
		ca: ca, next: authx509.NewDynamic(VerifyOptions(ca), authx509.CommonNameUserConversion), isRevoked: isRevoked,
		cachedChains: map[[sha256.Size]byte]verifiedChain{},
	}
}

// VerifyOptions returns a function that returns how a client certificate is verified that
// one of the authorities in ca has to have signed.
func VerifyOptions(ca *trust.Bundle) authx509.VerifyOptionFunc {
	return func() (x509.VerifyOptions, bool) {
		opts := authx509.DefaultVerifyOptions()
		opts.Roots = ca.Pool()
		return opts, opts.Roots != nil
	}
}

var errRevoked = errors.New("the certificate is no longer valid: its machine was removed from the cluster")

type verifiedChain struct {
	response *authenticator.Response
	until    time.Time
}

type certificates struct {
	ca        *trust.Bundle
	next      authenticator.Request
	isRevoked func(*x509.Certificate) bool

	mu           sync.Mutex // guards the fields below
	verifiedBy   *x509.CertPool
	cachedChains map[[sha256.Size]byte]verifiedChain
}

// AuthenticateRequest implements authenticator.Request.
func (c *certificates) AuthenticateRequest(r *http.Request) (*authenticator.Response, bool, error) {
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return nil, false, nil
	}
	if c.isRevoked(r.TLS.PeerCertificates[0]) {
		return nil, false, errRevoked
	}
	// The intermediates belong to the verified chain, so they belong to the key.
	h := sha256.New()
	for _, cert := range r.TLS.PeerCertificates {
		h.Write(cert.Raw)
	}
	var key [sha256.Size]byte
	h.Sum(key[:0])
	now, roots := time.Now(), c.ca.Pool()
	c.mu.Lock()
	if c.verifiedBy != roots { // an authority was added, or is no longer trusted
		clear(c.cachedChains)
		c.verifiedBy = roots
	}
	v, ok := c.cachedChains[key]
	c.mu.Unlock()
	if ok && now.Before(v.until) {
		return v.response, true, nil
	}
	response, ok, err := c.next.AuthenticateRequest(r)
	if err != nil || !ok {
		return response, ok, err
	}
	until := now.Add(chainCacheTTL)
	if end := r.TLS.PeerCertificates[0].NotAfter; end.Before(until) {
		until = end
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.verifiedBy != roots {
		return response, true, nil // they have changed meanwhile
	}
	if len(c.cachedChains) >= maxCachedChains {
		clear(c.cachedChains)
	}
	c.cachedChains[key] = verifiedChain{response: response, until: until}
	return response, true, nil
}

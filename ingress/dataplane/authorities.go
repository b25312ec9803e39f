package dataplane

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/ingress/feed"
)

// authorities are those of a Secret for client certificates.
type authorities struct {
	pool    *x509.CertPool
	revoked map[revocation]bool
	expires map[string]time.Time // by issuer: when its list of revocations does
}

type revocation struct{ issuer, serial string }

// authorityCache keeps Secrets parsed until they change.
type authorityCache struct {
	secrets *feed.Reader
	known   sync.Map // *parsedAuthorities by types.NamespacedName
}

type parsedAuthorities struct {
	secret *corev1.Secret
	parse  func() (*authorities, error)
}

func (c *authorityCache) findAuthorities(name types.NamespacedName) (*authorities, error) {
	secret := c.secrets.Secret(name)
	if secret == nil {
		return nil, errors.New("the Secret with the client CAs for its host cannot be read")
	}
	found, _ := c.known.Load(name)
	p, ok := found.(*parsedAuthorities)
	if !ok || p.secret != secret {
		p = &parsedAuthorities{secret, sync.OnceValues(func() (*authorities, error) { return parseAuthorities(secret) })}
		c.known.Store(name, p)
	}
	return p.parse()
}

func parseAuthorities(secret *corev1.Secret) (*authorities, error) {
	a := &authorities{pool: x509.NewCertPool(), revoked: map[revocation]bool{}, expires: map[string]time.Time{}}
	if !a.pool.AppendCertsFromPEM(secret.Data["ca.crt"]) {
		return nil, errors.New(`the Secret with its client CAs has no certificate in "ca.crt"`)
	}
	text, has := secret.Data["ca.crl"]
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		list, err := x509.ParseRevocationList(block.Bytes) // who may write it may name the authorities: it needs no signature
		if err != nil {
			return nil, fmt.Errorf(`read "ca.crl": %w`, err)
		}
		issuer := string(list.RawIssuer)
		a.expires[issuer] = list.NextUpdate
		for _, entry := range list.RevokedCertificateEntries {
			a.revoked[revocation{issuer, entry.SerialNumber.String()}] = true
		}
	}
	if has && len(a.expires) == 0 {
		return nil, errors.New(`"ca.crl" contains no PEM-encoded revocation list`)
	}
	return a, nil
}

// maxChain bounds the certificates of a client that are looked at.
const maxChain = 10

// verifyClient checks the certificates that a client has shown, of which there is at least one. depth is
// how many intermediate authorities there may be.
func (a *authorities) verifyClient(shown []*x509.Certificate, depth int, now time.Time) error {
	options := x509.VerifyOptions{Roots: a.pool, Intermediates: x509.NewCertPool(), CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	for _, c := range shown[1:min(len(shown), maxChain)] {
		options.Intermediates.AddCert(c)
	}
	chains, err := shown[0].Verify(options)
	if err != nil {
		return errors.New("certificate is not valid or has an unknown issuer") // the error would repeat the client's words
	}
	for _, c := range slices.Concat(chains...) {
		if expires := a.expires[string(c.RawIssuer)]; !expires.IsZero() && now.After(expires) {
			return errors.New("CRL has expired")
		}
		if a.revoked[revocation{string(c.RawIssuer), c.SerialNumber.String()}] {
			return errors.New("certificate revoked")
		}
	}
	if !slices.ContainsFunc(chains, func(chain []*x509.Certificate) bool { return len(chain)-2 <= depth }) {
		return errors.New("certificate chain too long")
	}
	return nil
}

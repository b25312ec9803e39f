package ingress

import (
	"cmp"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	corelisters "k8s.io/client-go/listers/core/v1"

	"skein.dev/skein/ingress/route"
)

var errNoSecret = errors.New("it does not exist")

// certificates reads the certificates in Secrets, and keeps them parsed until they change.
type certificates struct {
	secrets  corelisters.SecretLister
	fallback *tls.Certificate
	log      *slog.Logger

	mu    sync.Mutex // guards the field below
	known map[types.NamespacedName]parsedSecret
}

type parsedSecret struct {
	version string
	parse   func() (*tls.Certificate, error)
}

// presentCertificate returns the certificate for the host that a client of Ingresses names.
func (c *certificates) presentCertificate(table *route.Table, host string) *tls.Certificate {
	return cmp.Or(c.findCertificate(table, host), c.fallback)
}

// findCertificate returns the certificate that an Ingress lists for the host, else one that is
// good for it; nil: there is none.
func (c *certificates) findCertificate(table *route.Table, host string) *tls.Certificate {
	if name, listed := table.FindCertificate(host); listed {
		cert, err := c.readSecret(name)
		if err == nil {
			return cert
		}
		c.log.Debug("certificate of a host cannot be used", "secret", name, "err", err)
	}
	for _, name := range table.ListCertificates(host) {
		if cert, err := c.readSecret(name); err == nil && cert.Leaf.VerifyHostname(host) == nil {
			return cert
		}
	}
	return nil
}

// hasCertificate reports whether a host is to be asked by HTTPS: an Ingress lists it for a
// certificate, be that there yet or not, or has one that is good for it.
func (c *certificates) hasCertificate(table *route.Table, host string) bool {
	_, listed := table.FindCertificate(host)
	return listed || c.findCertificate(table, host) != nil
}

// readSecret returns the certificate and the key in a Secret.
func (c *certificates) readSecret(name types.NamespacedName) (*tls.Certificate, error) {
	secret, err := c.secrets.Secrets(name.Namespace).Get(name.Name)
	c.mu.Lock()
	if err != nil {
		delete(c.known, name)
		c.mu.Unlock()
		return nil, errNoSecret
	}
	p, ok := c.known[name]
	if !ok || p.version != secret.ResourceVersion {
		chain, key := secret.Data[corev1.TLSCertKey], secret.Data[corev1.TLSPrivateKeyKey]
		p = parsedSecret{secret.ResourceVersion, sync.OnceValues(func() (*tls.Certificate, error) { return parsePair(chain, key) })}
		c.known[name] = p
	}
	c.mu.Unlock()
	return p.parse() // those who want other Secrets do not wait for it
}

// maxKey bounds the bytes of a private key; one of RSA with 4096 bits has 2,400. To check a made-up one
// that fills a Secret would take days.
const maxKey = 2500

func parsePair(chain, key []byte) (*tls.Certificate, error) {
	for block, rest := pem.Decode(key); block != nil; block, rest = pem.Decode(rest) {
		if strings.HasSuffix(block.Type, "PRIVATE KEY") && len(block.Bytes) > maxKey {
			return nil, errors.New("its key is larger than one of RSA with 4096 bits")
		}
	}
	cert, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return nil, fmt.Errorf("read certificate: %w", err)
	}
	return &cert, nil
}

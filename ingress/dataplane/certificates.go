package dataplane

import (
	"cmp"
	"crypto/tls"
	"log/slog"

	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/route"
)

// certificates chooses among the certificates in the Secrets of Ingresses.
type certificates struct {
	secrets  *feed.Reader
	fallback *tls.Certificate
	log      *slog.Logger
}

// presentCertificate returns the certificate for the host that a client of Ingresses names.
func (c *certificates) presentCertificate(table *route.Table, host string) *tls.Certificate {
	return cmp.Or(c.findCertificate(table, host), c.fallback)
}

// findCertificate returns the certificate that an Ingress lists for the host, else one that is
// good for it; nil: there is none.
func (c *certificates) findCertificate(table *route.Table, host string) *tls.Certificate {
	if name, listed := table.FindCertificate(host); listed {
		cert, err := c.secrets.Certificate(name)
		if err == nil {
			return cert
		}
		c.log.Debug("certificate of a host cannot be used", "secret", name, "err", err)
	}
	for _, name := range table.ListCertificates(host) {
		if cert, err := c.secrets.Certificate(name); err == nil && cert.Leaf.VerifyHostname(host) == nil {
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

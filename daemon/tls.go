package daemon

import (
	"crypto/tls"

	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/mesh/keys"
)

// newServingTLS returns the TLS configuration of a server of this peer whose clients are not peers.
func newServingTLS(api APIConfig, certs *keys.Certificates, use identity.Use) *tls.Config {
	show := certs.PresentCertificate(use)
	c := config.NewServerTLS(api)
	c.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return show() }
	return c
}

// asClient is the TLS configuration by which this peer shows the certificate
// for use to servers of the mesh. The caller adds their authorities.
func asClient(certs *keys.Certificates, use identity.Use) *tls.Config {
	show := certs.PresentCertificate(use)
	return &tls.Config{
		MinVersion:           tls.VersionTLS12,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return show() },
	}
}

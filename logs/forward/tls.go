package forward

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"

	"skein.dev/skein/internal/userfile"
)

// makeTLSConfig reads the target's authorities, and fails if its certificate cannot be read now.
func (t Target) makeTLSConfig() (*tls.Config, error) {
	secure := &tls.Config{MinVersion: tls.VersionTLS12}
	if t.CAFile != "" {
		pem, err := userfile.Read(t.CAFile)
		if err != nil {
			return nil, fmt.Errorf("logs-forward-ca-file: %w", err)
		}
		if secure.RootCAs = x509.NewCertPool(); !secure.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("logs-forward-ca-file %s: it contains no certificate", t.CAFile)
		}
	}
	if t.CertFile == "" && t.KeyFile != "" {
		return nil, errors.New("logs-forward-key-file needs logs-forward-cert-file")
	}
	if t.CertFile == "" {
		return secure, nil
	}
	secure.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return t.readCertificate() }
	_, err := t.readCertificate()
	return secure, err
}

func (t Target) readCertificate() (*tls.Certificate, error) {
	chain, err := userfile.Read(t.CertFile)
	if err != nil {
		return nil, fmt.Errorf("logs-forward-cert-file: %w", err)
	}
	key, err := userfile.Read(cmp.Or(t.KeyFile, t.CertFile))
	if err != nil {
		return nil, fmt.Errorf("logs-forward-key-file: %w", err)
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return nil, fmt.Errorf("logs-forward-cert-file %s and its key: %w", t.CertFile, err)
	}
	return &pair, nil
}

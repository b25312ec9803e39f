package dataplane

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"math/big"
	"time"
)

// fallbackName is whom clients see behind a host without a certificate.
const fallbackName = "no certificate for this host"

// newFallback makes the certificate that clients are shown who name no host with one of its own.
// No authority has signed it: what they send goes to pods of any tenant. With a certificate of the
// mesh, whoever is on the way could lead clients of the API here, and have their tokens.
func newFallback() (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate key: %w", err)
	}
	t := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: fallbackName},
		NotBefore: time.Unix(0, 0), NotAfter: time.Unix(1<<32, 0), // whatever the clocks say
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, t, t, &key.PublicKey, key)
	if err != nil {
		return nil, fmt.Errorf("create certificate: %w", err)
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}

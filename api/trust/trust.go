// Package trust holds the certificates of authorities that a server or a client accepts
// now. They change while it runs: a rotation adds new ones and takes old ones away.
//
// Its invariant: text, pool and channel of a [Bundle] are always of one state.
package trust

import (
	"bytes"
	"crypto/x509"
	"sync"
)

// Bundle is a set of authorities. The nil bundle is empty and never changes.
type Bundle struct {
	mu      sync.Mutex // guards the fields below
	pem     []byte
	pool    *x509.CertPool
	changed chan struct{}
}

// New returns a bundle of the certificates in pem.
func New(pem []byte) *Bundle {
	b := &Bundle{changed: make(chan struct{})}
	b.Replace(pem)
	return b
}

// Replace sets the certificates. The caller must not change pem afterwards.
func (b *Bundle) Replace(pem []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.pool != nil && bytes.Equal(b.pem, pem) {
		return
	}
	b.pem, b.pool = pem, x509.NewCertPool()
	b.pool.AppendCertsFromPEM(pem)
	close(b.changed)
	b.changed = make(chan struct{})
}

// PEM returns the certificates as text. The caller must not change it.
func (b *Bundle) PEM() []byte {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.pem
}

// Pool returns the certificates for a check. It is the same pool until they change; the
// caller must not add to it.
func (b *Bundle) Pool() *x509.CertPool {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.pool
}

// Changed returns a channel that is closed at the next change.
func (b *Bundle) Changed() <-chan struct{} {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.changed
}

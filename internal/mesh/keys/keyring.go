package keys

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/x509"
	"sync/atomic"

	"skein.dev/skein/api/store"
	"skein.dev/skein/api/trust"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/lib/change"
	"skein.dev/skein/link"
)

// Keyring has the mesh's keys as they are now: a rotation replaces them while the peer
// runs.
type Keyring struct {
	atomic.Pointer[identity.Keyring]

	trusted map[identity.Authority]*trust.Bundle

	replaced change.Signal
}

// NewKeyring puts k in force.
func NewKeyring(k *identity.Keyring) *Keyring {
	l := &Keyring{trusted: map[identity.Authority]*trust.Bundle{}}
	for _, a := range identity.Authorities() {
		l.trusted[a] = trust.New(k.CAPEM(a))
	}
	l.Store(k)
	return l
}

// replaceKeyring puts k in force for all that read l.
func (l *Keyring) replaceKeyring(k *identity.Keyring) {
	l.Store(k)
	for a, b := range l.trusted {
		b.Replace(k.CAPEM(a))
	}
	l.replaced.Notify()
}

// Changed returns a channel that is closed when the keyring is replaced next.
func (l *Keyring) Changed() <-chan struct{} {
	return l.replaced.Next()
}

// Shareable returns what another peer or a backup may have of the keys: the next ones
// only once view shows that their rotation has begun.
func (l *Keyring) Shareable(view store.View) (*identity.Keyring, error) {
	k := l.Load()
	if k.Rotation == nil {
		return k, nil
	}
	r, err := ReadRotation(view)
	if err != nil {
		return nil, err
	}
	if r == nil || r.Keys != k.Rotation.Next.ID() {
		without := *k
		without.Rotation = nil
		k = &without
	}
	return k, nil
}

// IsTheftHandled reports whether all keys are being replaced after a theft: meanwhile nobody but
// the peers gets them.
func IsTheftHandled(view store.View) bool {
	r, err := ReadRotation(view)
	return err != nil || r != nil && r.Theft && r.Step != identity.StepDone
}

// SealingKeys returns the keys of k as the API server takes them.
func SealingKeys(k *identity.Keyring) []apiserver.SealingKey {
	var out []apiserver.SealingKey
	for _, s := range k.SealingKeys() {
		out = append(out, apiserver.SealingKey{ID: s.ID, Key: s.Key})
	}
	return out
}

// IsNewKey reports whether a certificate shows the key that a peer has made after a theft: only
// peers that have the next keys can have signed it.
func (l *Keyring) IsNewKey(c *x509.Certificate) bool {
	r := l.Load().Rotation
	return r != nil && r.Theft && c != nil && c.CheckSignatureFrom(r.Next.CAs[identity.Peers].Cert) == nil
}

// ListWitnessKeys returns the secrets under which entries pass through a witness. They are those of
// one incarnation: another has other entries at the same places in its log.
func (l *Keyring) ListWitnessKeys() (keys [][]byte) {
	k := l.Load()
	for _, sealing := range k.SealingKeys() {
		mac := hmac.New(sha256.New, sealing.Key)
		_, _ = mac.Write([]byte("skein witness " + k.Cluster.Incarnation)) // cannot fail
		keys = append(keys, mac.Sum(nil))
	}
	return keys
}

// Trusted returns the authorities of a kind for a component that checks certificates. A rotation updates them.
func (l *Keyring) Trusted(a identity.Authority) *trust.Bundle { return l.trusted[a] }

// Mesh returns how peers name the mesh to each other.
func (l *Keyring) Mesh() link.Mesh {
	c := l.Load().Cluster
	return link.Mesh{Cluster: c.ID, Incarnation: c.Incarnation}
}

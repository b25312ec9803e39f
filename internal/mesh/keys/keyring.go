package daemon

import (
	"sync"
	"sync/atomic"

	"skein.dev/skein/api/store"
	"skein.dev/skein/api/trust"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/controllers/csr"
	"skein.dev/skein/identity"
)

// liveKeyring has the mesh's keys as they are now: a rotation replaces them while the peer
// runs.
type liveKeyring struct {
	atomic.Pointer[identity.Keyring]

	trusted map[identity.Authority]*trust.Bundle // for the components that check certificates

	mu       sync.Mutex // guards the field below
	replaced chan struct{}
}

func newLiveKeyring(k *identity.Keyring) *liveKeyring {
	l := &liveKeyring{trusted: map[identity.Authority]*trust.Bundle{}, replaced: make(chan struct{})}
	for _, a := range identity.Authorities() {
		l.trusted[a] = trust.New(k.CAPEM(a))
	}
	l.Store(k)
	return l
}

// replaceKeyring puts k in force for all that read l.
func (l *liveKeyring) replaceKeyring(k *identity.Keyring) {
	l.Store(k)
	for a, b := range l.trusted {
		b.Replace(k.CAPEM(a))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.replaced)
	l.replaced = make(chan struct{})
}

// Changed returns a channel that is closed when the keyring is replaced next.
func (l *liveKeyring) Changed() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.replaced
}

// shareableKeyring returns what another peer or a backup may have of the keys: the next ones
// only once view shows that their rotation has begun.
func (l *liveKeyring) shareableKeyring(view store.View) (*identity.Keyring, error) {
	k := l.Load()
	if k.Rotation == nil {
		return k, nil
	}
	r, err := readRotation(view)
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

// isTheftHandled reports whether all keys are being replaced after a theft: meanwhile nobody but
// the peers gets them.
func isTheftHandled(view store.View) bool {
	r, err := readRotation(view)
	return err != nil || r != nil && r.Theft && r.Step != identity.StepDone
}

// signingAuthority returns a function that returns the authority that signs approved
// certificate requests now.
func (l *liveKeyring) signingAuthority(a identity.Authority) func() *csr.Authority {
	return func() *csr.Authority {
		ca := l.Load().Signer(a)
		return &csr.Authority{Cert: ca.Cert, Key: ca.Key}
	}
}

// sealingKeys returns the keys of k as the API server takes them.
func sealingKeys(k *identity.Keyring) []apiserver.SealingKey {
	var out []apiserver.SealingKey
	for _, s := range k.SealingKeys() {
		out = append(out, apiserver.SealingKey{ID: s.ID, Key: s.Key})
	}
	return out
}

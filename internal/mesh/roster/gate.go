package roster

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/identity"
	"skein.dev/skein/link"
)

// Gate decides which keys open a peer link, and which workers' certificates are revoked. It exists before
// the store and the API do; a [Roster] tells it of the records once they can be read.
type Gate struct {
	// isNewKey reports whether a certificate shows the new key of a peer, before that is on record.
	isNewKey func(*x509.Certificate) bool

	known              atomic.Pointer[knownKeys] // nil: no records were read yet
	formerFingerprints sync.Map                  // fingerprints that were on record
	// workerKeys has a channel for each worker on record, by its key's fingerprint. It is closed
	// when the record has gone.
	workerKeys atomic.Pointer[map[string]chan struct{}]
}

// knownKeys are the keys of the full peers as this replica has them.
type knownKeys struct {
	fingerprints map[member.ServerID]string
	// lookUp returns the fingerprint of a server as the mesh has it now, "" if there is none.
	// It fails without a quorum.
	lookUp func(member.ServerID) (string, error)
}

// NewGate returns a gate that knows no records yet. isNewKey may be nil.
func NewGate(isNewKey func(*x509.Certificate) bool) *Gate { return &Gate{isNewKey: isNewKey} }

// ErrUnknownPeer refuses a link of a server id or a key that is not on record.
var ErrUnknownPeer = errors.New("this peer is not registered, or its key does not match")

// Authorize decides about a peer link. Until this peer has records of its
// own, it accepts every certificate that the authority of peers has signed: a joiner
// knows the others only by that.
func (g *Gate) Authorize(r link.Remote) error {
	if r.Protocol == link.Keys {
		return nil // package keys decides
	}
	if r.Protocol == link.Witness {
		return authorizeWitness(r)
	}
	known := g.known.Load()
	if known == nil {
		if r.Expired {
			return ErrUnknownPeer
		}
		return nil
	}
	fingerprint, ok := known.fingerprints[r.ServerID]
	if ok && (fingerprint == r.Fingerprint || g.isNewKey != nil && g.isNewKey(r.Certificate)) {
		return nil
	}
	if _, left := g.formerFingerprints.Load(r.Fingerprint); ok || left || r.Expired {
		return ErrUnknownPeer
	}
	// It was admitted a moment ago, or while this peer was cut off, or it has
	// left the mesh and still has its certificate.
	recorded, err := known.lookUp(r.ServerID)
	if err != nil {
		return nil //nolint:nilerr // without quorum it may be the very leader that this peer waits for
	}
	if recorded != r.Fingerprint {
		return ErrUnknownPeer
	}
	return nil
}

// setKnownFingerprints replaces the fingerprints on record and remembers those that went.
func (g *Gate) setKnownFingerprints(fingerprints map[member.ServerID]string, lookUp func(member.ServerID) (string, error)) {
	if before := g.known.Swap(&knownKeys{fingerprints, lookUp}); before != nil {
		now := slices.Collect(maps.Values(fingerprints))
		for _, key := range before.fingerprints {
			if !slices.Contains(now, key) { // a peer may have become another server
				g.formerFingerprints.Store(key, true)
			}
		}
	}
}

// LookupTime bounds the linearizable read of Peers that a connection of an unknown peer
// waits for.
const LookupTime = time.Second

// lookUpFingerprint returns the fingerprint that the mesh has of a server id now, ""
// if there is none. It fails without quorum.
func lookUpFingerprint(ctx context.Context, peers Client, id member.ServerID) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, LookupTime)
	defer cancel()
	all, err := peers.List(ctx, metav1.ListOptions{})
	if err != nil {
		return "", fmt.Errorf("look up peer: %w", err)
	}
	for _, p := range all.Items {
		if p.Spec.ServerID == string(id) {
			return p.Spec.Fingerprint, nil
		}
	}
	return "", nil
}

// authorizeWitness admits whoever has the key that its server id is made of. Package witness decides
// whether that is the mesh's witness.
func authorizeWitness(r link.Remote) error {
	if r.ServerID != identity.WitnessID(r.Fingerprint) {
		return ErrUnknownPeer
	}
	return nil
}

// HasKey reports whether r is on record with the key that it has proven to have.
func (g *Gate) HasKey(r link.Remote) bool {
	known := g.known.Load()
	return known != nil && r.Fingerprint != "" && known.fingerprints[r.ServerID] == r.Fingerprint
}

// IsRevoked reports whether a client certificate is that of a worker which is not on record.
// Its dates may still be valid.
func (g *Gate) IsRevoked(cert *x509.Certificate) bool {
	select {
	case <-g.UntilRevoked(cert):
		return true
	default:
		return false
	}
}

// UntilRevoked returns a channel that is closed once IsRevoked is true of the certificate; nil:
// that never is.
func (g *Gate) UntilRevoked(cert *x509.Certificate) <-chan struct{} {
	if !slices.Contains(cert.Subject.Organization, peerid.WorkersGroup) {
		return nil
	}
	if all := g.workerKeys.Load(); all != nil {
		if revoked, ok := (*all)[peerid.Fingerprint(cert)]; ok {
			return revoked
		}
	}
	revoked := make(chan struct{})
	close(revoked)
	return revoked
}

// setWorkerKeys replaces the keys of the workers on record, by their fingerprints. Only the roster's
// own loop calls it.
func (g *Gate) setWorkerKeys(fingerprints []string) {
	now, before := map[string]chan struct{}{}, map[string]chan struct{}{}
	if all := g.workerKeys.Load(); all != nil {
		before = *all
	}
	for _, f := range fingerprints {
		revoked, ok := before[f]
		if !ok {
			revoked = make(chan struct{})
		}
		now[f] = revoked
	}
	g.workerKeys.Store(&now)
	for f, revoked := range before {
		if now[f] == nil {
			close(revoked)
		}
	}
}

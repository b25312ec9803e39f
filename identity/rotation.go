package identity

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"slices"
	"time"
)

// Step says how far a rotation of the mesh's keys has come. A step begins when all peers
// have done the one before it, so that none ever meets a signature that it does not trust.
type Step string

// The steps, in their order.
const (
	// StepTrust has all peers accept the new keys. The old ones are still in use.
	StepTrust Step = "trust"
	// StepSign has the new authorities sign for peers and clients, and the new key
	// encrypt gossip.
	StepSign Step = "sign"
	// StepServe has API servers and kubelets show certificates of the new authority:
	// who trusts only the old one refuses them. After a theft peers change their own
	// keys, too.
	StepServe Step = "serve"
	// StepDone ends the trust in the old keys.
	StepDone Step = "done"
)

// Steps returns all steps in their order.
func Steps() []Step { return []Step{StepTrust, StepSign, StepServe, StepDone} }

// Reached reports whether s is at or after other.
func (s Step) Reached(other Step) bool {
	return slices.Index(Steps(), s) >= slices.Index(Steps(), other)
}

// Next returns the step after s; the last one has none after it.
func (s Step) Next() Step {
	all := Steps()
	return all[min(slices.Index(all, s)+1, len(all)-1)]
}

// Rotation is the replacement of a keyring under way.
type Rotation struct {
	Step Step
	// Theft says that the old keys may be in wrong hands: peers make new keys of their
	// own as well.
	Theft bool
	// Next has the new authorities, and the new gossip and sealing key.
	Next *Keyring
}

// ID names the keys of k, whatever a rotation has added to them. Whoever knows it can tell
// whether a keyring is the one that is meant, but not what is in it.
func (k *Keyring) ID() string {
	sum := sha256.New()
	for _, a := range Authorities() {
		sum.Write(k.CAs[a].Cert.Raw)
	}
	sum.Write(k.Gossip[0])
	sum.Write(k.Sealing[0].Key)
	return hex.EncodeToString(sum.Sum(nil)[:16])
}

// NewNext makes the keys that are to replace those of k.
func (k *Keyring) NewNext(now time.Time) (*Keyring, error) {
	next, err := newKeyringOf(k.Cluster, now)
	if err != nil {
		return nil, err
	}
	next.ServiceAccount, next.Generation = k.ServiceAccount, k.Generation+1
	return next, nil
}

// WithRotation returns k at a step of its replacement. At StepDone that is the next keyring.
func (k *Keyring) WithRotation(r Rotation) *Keyring {
	out := *k
	if r.Step != StepDone {
		out.Rotation = &r
		return &out
	}
	next := *r.Next
	next.Cluster, next.ServiceAccount, next.Rotation = k.Cluster, k.ServiceAccount, nil
	next.Sealing = appendNew(next.Sealing, k.Sealing, equalSealing) // they open what they sealed
	return &next
}

// StepOf returns how far the rotation to the keys of that [Keyring.ID] has come in k; "" if k has
// not got them.
func (k *Keyring) StepOf(keys string) Step {
	switch r := k.Rotation; {
	case k.ID() == keys:
		return StepDone
	case r != nil && r.Next.ID() == keys:
		return r.Step
	}
	return ""
}

// Signer returns the authority that signs now.
func (k *Keyring) Signer(a Authority) CA {
	if r := k.Rotation; r != nil {
		from := StepSign
		if a == Serving || a == Peers && r.Theft {
			from = StepServe
		}
		if r.Step.Reached(from) {
			return r.Next.CAs[a]
		}
	}
	return k.CAs[a]
}

// Trusted returns the certificates of the authority a that are accepted now, in an order that
// no step but the first and the last changes.
func (k *Keyring) Trusted(a Authority) []*x509.Certificate {
	out := []*x509.Certificate{k.CAs[a].Cert}
	if k.Rotation != nil {
		out = append(out, k.Rotation.Next.CAs[a].Cert)
	}
	return out
}

// GossipKeys returns the keys that decrypt gossip; the first one encrypts.
func (k *Keyring) GossipKeys() [][]byte {
	return orderByStep(k, func(k *Keyring) [][]byte { return k.Gossip }, slices.Equal[[]byte])
}

// SealingKeys returns the keys that open what is sealed in the store; the first one seals.
func (k *Keyring) SealingKeys() []SealingKey {
	return orderByStep(k, func(k *Keyring) []SealingKey { return k.Sealing }, equalSealing)
}

func orderByStep[T any](k *Keyring, keys func(*Keyring) []T, equal func(a, b T) bool) []T {
	r := k.Rotation
	switch {
	case r == nil:
		return keys(k)
	case r.Step.Reached(StepSign):
		return appendNew(keys(r.Next), keys(k), equal)
	}
	return appendNew(keys(k), keys(r.Next), equal)
}

func equalSealing(a, b SealingKey) bool { return a.ID == b.ID }

// appendNew returns a new list of first, and of those in more that are not in it.
func appendNew[T any](first, more []T, equal func(a, b T) bool) []T {
	out := slices.Clone(first)
	for _, m := range more {
		if !slices.ContainsFunc(first, func(f T) bool { return equal(f, m) }) {
			out = append(out, m)
		}
	}
	return out
}

// needsNewKey reports whether a certificate gets a new key when it is issued anew: after a
// theft the old key may be in wrong hands, and what an authority signs is no secret.
func (k *Keyring) needsNewKey(a Authority, leaf *x509.Certificate) bool {
	r := k.Rotation
	return r != nil && r.Theft && leaf.CheckSignatureFrom(r.Next.CAs[a].Cert) != nil && k.Signer(a).Cert.Equal(r.Next.CAs[a].Cert)
}

// RotationBundle carries a [Rotation] to another peer, or to the disk.
type RotationBundle struct {
	Step  Step   `json:"step"`
	Theft bool   `json:"theft,omitempty"`
	Next  Bundle `json:"next"`
}

func (r *Rotation) toBundle() (*RotationBundle, error) {
	next, err := r.Next.Bundle()
	if err != nil {
		return nil, err
	}
	return &RotationBundle{Step: r.Step, Theft: r.Theft, Next: next}, nil
}

func (b *RotationBundle) toRotation() (*Rotation, error) {
	next, err := b.Next.Keyring()
	if err != nil {
		return nil, fmt.Errorf("next keys: %w", err)
	}
	if !slices.Contains(Steps(), b.Step) {
		return nil, fmt.Errorf("next keys: step %q is not known", b.Step)
	}
	return &Rotation{Step: b.Step, Theft: b.Theft, Next: next}, nil
}

// rotationFile has a [RotationBundle] from the first step on until the other files hold the
// new keys.
const rotationFile = "rotation.json"

// Rotate takes the keyring in d to a step of its replacement, and returns it. After a crash
// it is at that step or at the one before.
func (d Dir) Rotate(k *Keyring, r Rotation) (*Keyring, error) {
	b, err := r.toBundle()
	if err != nil {
		return nil, err
	}
	if err := d.writeJSON(rotationFile, b); err != nil {
		return nil, err
	}
	return k.WithRotation(r), d.finishRotation(k, r)
}

// CatchUp brings the keyring in d to where other, another peer's, is by now, and returns it.
func (d Dir) CatchUp(k, other *Keyring) (*Keyring, error) {
	if other.Generation > k.Generation {
		base := *other
		base.Rotation = nil
		var err error
		if k, err = d.Rotate(k, Rotation{Step: StepDone, Next: &base}); err != nil {
			return nil, err
		}
	}
	if other.Rotation == nil || other.Generation < k.Generation {
		return k, nil
	}
	return d.Rotate(k, *other.Rotation)
}

// finishRotation brings the other files in line with the rotation that is written down.
func (d Dir) finishRotation(k *Keyring, r Rotation) error {
	now := k.WithRotation(r)
	if r.Step != StepDone {
		return d.writeAuthority(now, Peers) // the guard trusts what is in that file
	}
	if err := d.writeKeyring(now); err != nil {
		return err
	}
	return d.removeFile(rotationFile)
}

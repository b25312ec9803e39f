package daemon

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
	"skein.dev/skein/identity"
)

// What the store has of the last rotation of the mesh's keys: an identity.RotationRecord, and
// for each peer the step that it has done.
const (
	rotationKeys      = "/skein/rotation/"
	rotationRecordKey = rotationKeys + "record"
	rotationPeerKeys  = rotationKeys + "peers/"
)

// rotationProgress is what a peer writes down of itself when it has done a step.
type rotationProgress struct {
	Keys string        `json:"keys"` // of which rotation
	Step identity.Step `json:"step"`
}

// readRotation returns the last rotation, nil if there was none.
func readRotation(view store.View) (*identity.RotationRecord, error) {
	e := view.Get(rotationRecordKey)
	if e == nil {
		return nil, nil //nolint:nilnil // documented
	}
	r := &identity.RotationRecord{}
	if err := json.Unmarshal(e.Value, r); err != nil {
		return nil, fmt.Errorf("decode the rotation of the keys: %w", err)
	}
	return r, nil
}

// readProgress returns the last step of r that a peer has done, "" if none.
func readProgress(view store.View, r *identity.RotationRecord, name member.Name) identity.Step {
	var did rotationProgress
	if e := view.Get(rotationPeerKeys + string(name)); e == nil || json.Unmarshal(e.Value, &did) != nil || did.Keys != r.Keys {
		return ""
	}
	return did.Step
}

// writeProgress writes down that a peer has done a step of r.
func writeProgress(ctx context.Context, s store.Store, r *identity.RotationRecord, name member.Name, did identity.Step) error {
	raw, err := json.Marshal(rotationProgress{r.Keys, did})
	if err != nil {
		return fmt.Errorf("encode progress: %w", err)
	}
	if _, err := s.Propose(ctx, store.Txn{Ops: []store.Op{{Key: rotationPeerKeys + string(name), Value: raw}}}); err != nil {
		return fmt.Errorf("write down progress: %w", err)
	}
	return nil
}

// errKeysReplaced ends a daemon that has missed a rotation: everything in it that was read or
// checked by the old keys begins anew.
var errKeysReplaced = errors.New("the mesh's keys were replaced while this peer was out of reach")

const (
	// rotationRetry is the pause after a step of a rotation that failed.
	rotationRetry = time.Second
	// rotationStepWithin bounds a peer's part of a step.
	rotationStepWithin = 10 * time.Second
	// rotationCheck is how often the end of the old keys' time is looked at: it is a time of
	// the wall clock.
	rotationCheck = time.Hour
)

// followRotation does this peer's part of each rotation of the mesh's keys, and on the store's
// leader takes the rotation from step to step. While there is none it only waits.
func (p *peer) followRotation(ctx context.Context) error {
	if p.waitForReplica(ctx) != nil {
		return nil // ctx has ended
	}
	ctx, cancel := context.WithCancel(ctx)
	changed := make(chan struct{}, 1)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	watching.Go(func() { p.signalChanges(ctx, rotationKeys, changed) })
	for {
		others, leader := p.pool.Changed(), p.store.LeaderChanged()
		r, err := p.stepRotation(ctx)
		if errors.Is(err, errKeysReplaced) {
			return err
		}
		var again <-chan time.Time
		switch {
		case err != nil && ctx.Err() == nil:
			p.log.WarnContext(ctx, "the keys are not replaced yet, trying again", "err", err)
			again = time.After(rotationRetry)
		case r != nil:
			again = time.After(r.NextLook(time.Now(), rotationCheck))
		default:
			others, leader = nil, nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-others:
		case <-leader:
		case <-again:
		}
	}
}

// signalChanges puts a value into changed, if there is none, after changes of the keys with the
// prefix, until ctx ends.
func (p *peer) signalChanges(ctx context.Context, prefix string, changed chan<- struct{}) {
	follow := func() error {
		w, err := p.store.Watch(prefix, false, p.store.Local().Revision())
		if err != nil {
			return err
		}
		defer w.Close()
		for {
			select { // also at first: what was written before the watch began is not in it
			case changed <- struct{}{}:
			default:
			}
			for events := 0; events == 0; {
				all, _, err := w.Next(ctx, true)
				if err != nil {
					return err
				}
				events = len(all)
			}
		}
	}
	for ctx.Err() == nil && !errors.Is(follow(), store.ErrClosed) {
		select {
		case <-ctx.Done():
		case <-time.After(rotationRetry):
		}
	}
}

// stepRotation does what is to be done now, and returns the rotation if one is under way.
func (p *peer) stepRotation(ctx context.Context) (underWay *identity.RotationRecord, err error) {
	r, err := readRotation(p.store.Local())
	if err != nil || r == nil {
		return nil, err
	}
	if did := readProgress(p.store.Local(), r, p.record.Name); !did.Reached(r.Step) {
		if err := p.doRotationStep(ctx, r); err != nil {
			return r, fmt.Errorf("step %s: %w", r.Step, err)
		}
	}
	if r.Step == identity.StepDone {
		return underWay, nil
	}
	if p.store.Status().Leader == p.store.ServerID() {
		return r, p.advanceRotation(ctx)
	}
	return r, nil
}

// doRotationStep takes this peer's keys to the step of r, and says so to the others. It can be
// repeated: after a failure everything but the files is done once more.
func (p *peer) doRotationStep(ctx context.Context, r *identity.RotationRecord) error {
	p.rotating.Lock()
	defer p.rotating.Unlock()
	// Without a quorum it would wait, and keep catchUpKeys from what could bring one back.
	ctx, cancel := context.WithTimeout(ctx, rotationStepWithin)
	defer cancel()
	k := p.keyring.Load()
	if k.ID() != r.Keys {
		next, err := p.findNextKeys(ctx, k, r)
		if err != nil {
			return err
		}
		if k, err = p.keyringDir().Rotate(k, identity.Rotation{Step: r.Step, Theft: r.Theft, Next: next}); err != nil {
			return err
		}
	}
	if err := p.useKeyring(ctx, k); err != nil {
		return err
	}
	if r.Theft {
		if err := p.endOldAccess(ctx, r.Step); err != nil {
			return err
		}
	}
	if err := writeProgress(ctx, p.store, r, p.record.Name, r.Step); err != nil {
		return err
	}
	p.log.InfoContext(ctx, "keys of the mesh are being replaced", "step", r.Step, "theft", r.Theft)
	return nil
}

// findNextKeys returns the keys that r is about: this peer's own copy, or another's.
func (p *peer) findNextKeys(ctx context.Context, k *identity.Keyring, r *identity.RotationRecord) (*identity.Keyring, error) {
	if k.Rotation != nil && k.Rotation.Next.ID() == r.Keys {
		return k.Rotation.Next, nil
	}
	// Next keys that it has are of a rotation that never began, and do not count.
	other, _, err := p.askForKeys(ctx, keyRequest{Generation: k.Generation}, keysWithin)
	switch {
	case other == nil && err != nil:
		return nil, err
	case other == nil:
		return nil, errors.New("no other peer gives the new keys")
	case other.Generation == k.Generation && other.Rotation != nil && other.Rotation.Next.ID() == r.Keys:
		return other.Rotation.Next, nil
	case other.Generation > k.Generation:
		if _, err := p.keyringDir().CatchUp(k, other); err != nil {
			return nil, err
		}
		return nil, errKeysReplaced
	}
	return nil, errors.New("the others have keys of another rotation")
}

// useKeyring puts k in force in all components.
func (p *peer) useKeyring(ctx context.Context, k *identity.Keyring) error {
	p.keyring.replaceKeyring(k)
	if err := p.pool.SetKeys(k.GossipKeys()); err != nil {
		return err
	}
	if err := p.api.SetSealingKeys(sealingKeys(k)); err != nil {
		return err
	}
	return p.certs.renewDue(ctx)
}

// endOldAccess takes from the thief, at each step, what the old keys still open.
func (p *peer) endOldAccess(ctx context.Context, step identity.Step) error {
	switch step {
	case identity.StepSign:
		if p.kubelet != nil {
			p.kubelet.RenewTokens() // the key that signed the old ones is dropped at the end
		}
	case identity.StepServe:
		return p.recordOwnKey(ctx)
	case identity.StepDone:
		p.links.CloseUntrusted(p.keyring.Load().Pool(identity.Peers))
		p.clients.CloseAll()
	case identity.StepTrust:
	}
	return nil
}

// recordOwnKey puts the fingerprint of this peer's new key in the place of the old one's.
func (p *peer) recordOwnKey(ctx context.Context) error {
	fingerprint, err := p.ownFingerprint()
	if err != nil {
		return err
	}
	if kept, err := p.keyringDir().Pair(identity.UsePeer); err != nil {
		return err
	} else if of, err := kept.Fingerprint(); err != nil || of != fingerprint { // the others would not know the next start
		return errors.Join(errors.New("the new key is not on the disk"), err)
	}
	patch, err := json.Marshal(map[string]any{"spec": map[string]any{"fingerprint": fingerprint}})
	if err != nil {
		return fmt.Errorf("encode own key: %w", err)
	}
	if _, err := p.peers.Patch(ctx, string(p.record.Name), types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("record own key: %w", err)
	}
	return rememberPeer(ctx, p.store, p.record.Name, fingerprint)
}

// isNewKey reports whether a certificate shows the key that a peer has made after a theft: only
// peers that have the next keys can have signed it.
func (p *peer) isNewKey(c *x509.Certificate) bool {
	r := p.keyring.Load().Rotation
	return r != nil && r.Theft && c != nil && c.CheckSignatureFrom(r.Next.CAs[identity.Peers].Cert) == nil
}

// catchUpKeys takes over the keys that the mesh has made while this peer was out of reach, and
// has use put them in force. It reports whether the mesh has removed this peer. Without an
// answer it does nothing: the others may be lost.
func (p *peer) catchUpKeys(ctx context.Context, use func(context.Context, *identity.Keyring) error) (removed bool, err error) {
	other, removed, err := p.askForKeys(ctx, describeKeys(p.keyring.Load()), recoveredWithin)
	if other == nil {
		if errors.Is(err, errOtherKey) && !removed {
			p.log.WarnContext(ctx, "other peers have keys that this one does not know: after a theft all keys were made new without it, or those machines have joined anew; "+
				"if the mesh does not take this peer back, `skein reset` and `skein join` do", "err", err)
		}
		return removed, nil
	}
	p.rotating.Lock()
	defer p.rotating.Unlock()
	old := p.keyring.Load()
	k, err := p.keyringDir().CatchUp(old, other)
	if err != nil {
		return false, err
	}
	p.log.InfoContext(ctx, "took over the keys that the mesh has made meanwhile", "generation", k.Generation)
	if k.Generation > old.Generation && p.componentsMade.Load() {
		return false, errKeysReplaced
	}
	return false, use(ctx, k)
}

// useKeyringAtStart puts k in force before there are components.
func (p *peer) useKeyringAtStart(ctx context.Context, k *identity.Keyring) error {
	p.keyring.replaceKeyring(k)
	return p.certs.renewDue(ctx)
}

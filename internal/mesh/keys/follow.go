package keys

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/storewatch"
	"skein.dev/skein/link"
	"skein.dev/skein/raftstore"
)

// Store is the replicated store, whose leader advances a rotation.
type Store interface {
	store.Store
	ServerID() member.ServerID
	Status() raftstore.Status
	LeaderChanged() <-chan struct{}
}

// Users are the components of a peer that keep something of the keys.
type Users interface {
	// UseKeys puts k in force in those that do not read the [Keyring].
	UseKeys(k *identity.Keyring) error
	// RenewTokens gives the pods of this machine new tokens.
	RenewTokens()
	// CloseClients ends the connections of all clients of the API.
	CloseClients()
}

// Rotator does a peer's part of each rotation, and hands the keys to other peers. All fields are required.
type Rotator struct {
	Self    member.Name
	Fetcher *Fetcher
	Store   Store
	View    member.View
	Peers   roster.Client
	Client  kubernetes.Interface // with all rights
	Users   Users
	// HasKey reports whether a peer is on record with the key that it has proven to have.
	HasKey func(link.Remote) bool
	// DropWitness takes the witness out of the mesh, and fails for as long as that still gets the log.
	DropWitness func(context.Context) error
	Log         *slog.Logger
}

func (ro *Rotator) getKeyring() *Keyring { return ro.Fetcher.certs.Keyring }

// CatchUp is [Fetcher.CatchUp] for a peer that runs. It also fails if the peer has missed a whole rotation,
// and must start again.
func (ro *Rotator) CatchUp(ctx context.Context) error {
	return ro.Fetcher.catchUpKeys(ctx, func(old, k *identity.Keyring) error {
		if k.Generation > old.Generation {
			return errKeysReplaced
		}
		return ro.useKeyring(ctx, k)
	})
}

const (
	// rotationRetry is the pause after a step of a rotation that failed.
	rotationRetry = time.Second
	// rotationStepWithin bounds a peer's part of a step.
	rotationStepWithin = 10 * time.Second
	// rotationCheck is how often the end of the old keys' time is looked at: it is a time of
	// the wall clock.
	rotationCheck = time.Hour
)

// Run does this peer's part of each rotation of the mesh's keys, and on the store's
// leader takes the rotation from step to step. While there is none it only waits.
// The replica must not be empty.
func (ro *Rotator) Run(ctx context.Context) error {
	changed, stop := storewatch.Start(ctx, ro.Store, rotationKeys)
	defer stop()
	for {
		others, leader := ro.View.Changed(), ro.Store.LeaderChanged()
		r, err := ro.stepRotation(ctx)
		if errors.Is(err, errKeysReplaced) {
			return err
		}
		var again <-chan time.Time
		switch {
		case err != nil && ctx.Err() == nil:
			ro.Log.WarnContext(ctx, "key rotation has not finished, trying again", "err", err)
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

// stepRotation does what is to be done now, and returns the rotation if one is under way.
func (ro *Rotator) stepRotation(ctx context.Context) (underWay *identity.RotationRecord, err error) {
	r, err := ReadRotation(ro.Store.Local())
	if err != nil || r == nil {
		return nil, err
	}
	if did := readProgress(ro.Store.Local(), r, ro.Self); !did.Reached(r.Step) {
		if err := ro.doRotationStep(ctx, r); err != nil {
			return r, fmt.Errorf("step %s: %w", r.Step, err)
		}
	}
	if r.Step == identity.StepDone {
		return underWay, nil
	}
	if ro.Store.Status().Leader == ro.Store.ServerID() {
		return r, ro.advanceRotation(ctx)
	}
	return r, nil
}

// doRotationStep takes this peer's keys to the step of r, and says so to the others. It can be
// repeated: after a failure everything but the files is done once more.
func (ro *Rotator) doRotationStep(ctx context.Context, r *identity.RotationRecord) error {
	ro.Fetcher.rotating.Lock()
	defer ro.Fetcher.rotating.Unlock()
	// Without a quorum it would wait, and keep catchUpKeys from what could bring one back.
	ctx, cancel := context.WithTimeout(ctx, rotationStepWithin)
	defer cancel()
	k := ro.getKeyring().Load()
	if k.ID() != r.Keys {
		next, err := ro.findNextKeys(ctx, k, r)
		if err != nil {
			return err
		}
		if k, err = ro.Fetcher.certs.Machine.Keys().Rotate(k, identity.Rotation{Step: r.Step, Theft: r.Theft, Next: next}); err != nil {
			return err
		}
	}
	if err := ro.useKeyring(ctx, k); err != nil {
		return err
	}
	if r.Theft {
		if err := ro.endOldAccess(ctx, r.Step); err != nil {
			return err
		}
	}
	if err := writeProgress(ctx, ro.Store, r, ro.Self, r.Step); err != nil {
		return err
	}
	ro.Log.InfoContext(ctx, "the cluster's keys are being replaced", "step", r.Step, "theft", r.Theft)
	return nil
}

// findNextKeys returns the keys that r is about: this peer's own copy, or another's.
func (ro *Rotator) findNextKeys(ctx context.Context, k *identity.Keyring, r *identity.RotationRecord) (*identity.Keyring, error) {
	if k.Rotation != nil && k.Rotation.Next.ID() == r.Keys {
		return k.Rotation.Next, nil
	}
	// Next keys that it has are of a rotation that never began, and do not count.
	other, _, err := ro.Fetcher.askForKeys(ctx, keyRequest{Generation: k.Generation}, keysWithin)
	switch {
	case other == nil && err != nil:
		return nil, err
	case other == nil:
		return nil, errors.New("no other peer provides the new keys")
	case other.Generation == k.Generation && other.Rotation != nil && other.Rotation.Next.ID() == r.Keys:
		return other.Rotation.Next, nil
	case other.Generation > k.Generation:
		if _, err := ro.Fetcher.certs.Machine.Keys().CatchUp(k, other); err != nil {
			return nil, err
		}
		return nil, errKeysReplaced
	}
	return nil, errors.New("the other peers have keys from a different rotation")
}

// useKeyring puts k in force in all components.
func (ro *Rotator) useKeyring(ctx context.Context, k *identity.Keyring) error {
	ro.getKeyring().replaceKeyring(k)
	if err := ro.Users.UseKeys(k); err != nil {
		return err
	}
	return ro.Fetcher.certs.RenewDue(ctx)
}

// endOldAccess takes from the thief, at each step, what the old keys still open.
func (ro *Rotator) endOldAccess(ctx context.Context, step identity.Step) error {
	switch step {
	case identity.StepSign:
		ro.Users.RenewTokens() // the key that signed the old ones is dropped at the end
	case identity.StepServe:
		return ro.recordOwnKey(ctx)
	case identity.StepDone:
		ro.Fetcher.certs.Links.CloseUntrusted(ro.getKeyring().Load().Pool(identity.Peers))
		ro.Users.CloseClients()
	case identity.StepTrust:
	}
	return nil
}

// recordOwnKey puts the fingerprint of this peer's new key in the place of the old one's.
func (ro *Rotator) recordOwnKey(ctx context.Context) error {
	fingerprint, err := ro.Fetcher.certs.Fingerprint()
	if err != nil {
		return err
	}
	if kept, err := ro.Fetcher.certs.Machine.Keys().Pair(identity.UsePeer); err != nil {
		return err
	} else if of, err := kept.Fingerprint(); err != nil || of != fingerprint { // the others would not know the next start
		return errors.Join(errors.New("the new key is not on disk"), err)
	}
	patch, err := json.Marshal(map[string]any{"spec": map[string]any{"fingerprint": fingerprint}})
	if err != nil {
		return fmt.Errorf("encode own key: %w", err)
	}
	if _, err := ro.Peers.Patch(ctx, string(ro.Self), types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("record own key: %w", err)
	}
	return roster.RememberPeer(ctx, ro.Store, ro.Self, fingerprint)
}

package keys

import (
	"context"
	"encoding/json"
	"fmt"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
	"skein.dev/skein/identity"
)

// What the store has of the last rotation of the mesh's keys: an identity.RotationRecord, and
// for each peer the step that it has done.
const (
	rotationKeys      = "/skein/rotation/"
	rotationRecordKey = rotationKeys + "record"
	RotationPeerKeys  = rotationKeys + "peers/"
)

// rotationProgress is what a peer writes down of itself when it has done a step.
type rotationProgress struct {
	Keys string        `json:"keys"` // of which rotation
	Step identity.Step `json:"step"`
}

// ReadRotation returns the last rotation, nil if there was none.
func ReadRotation(view store.View) (*identity.RotationRecord, error) {
	e := view.Get(rotationRecordKey)
	if e == nil {
		return nil, nil
	}
	r := &identity.RotationRecord{}
	if err := json.Unmarshal(e.Value, r); err != nil {
		return nil, fmt.Errorf("decode the key rotation: %w", err)
	}
	return r, nil
}

// readProgress returns the last step of r that a peer has done, "" if none.
func readProgress(view store.View, r *identity.RotationRecord, name member.Name) identity.Step {
	var did rotationProgress
	if e := view.Get(RotationPeerKeys + string(name)); e == nil || json.Unmarshal(e.Value, &did) != nil || did.Keys != r.Keys {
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
	if _, err := s.Propose(ctx, store.Txn{Ops: []store.Op{{Key: RotationPeerKeys + string(name), Value: raw}}}); err != nil {
		return fmt.Errorf("save progress: %w", err)
	}
	return nil
}

// writeRotation replaces the record of the rotation if it is still as in view, with further
// changes in the same transaction.
func (ro *Rotator) writeRotation(ctx context.Context, view store.View, r *identity.RotationRecord, more ...store.Op) (held bool, err error) {
	raw, err := json.Marshal(r)
	if err != nil {
		return false, fmt.Errorf("encode the rotation: %w", err)
	}
	unchanged := store.Compare{Key: rotationRecordKey}
	if e := view.Get(rotationRecordKey); e != nil {
		unchanged.ModRevision = e.ModRevision
	}
	res, err := ro.Store.Propose(ctx, store.Txn{
		Compare: []store.Compare{unchanged}, Ops: append([]store.Op{{Key: rotationRecordKey, Value: raw}}, more...),
	})
	if err != nil {
		return false, fmt.Errorf("save the rotation: %w", err)
	}
	return res.Succeeded, nil
}

// ListDeletes returns what deletes all keys with a prefix.
func ListDeletes(view store.View, prefix string) []store.Op {
	var out []store.Op
	for e := range view.Ascend(prefix, prefix) {
		out = append(out, store.Op{Key: e.Key, Delete: true})
	}
	return out
}

// RecordWorkerStep writes down for a worker that it has followed a rotation of the mesh's keys,
// if it knows the same authorities as this peer.
func RecordWorkerStep(ctx context.Context, s store.Store, k *identity.Keyring, worker member.Name, authorities string) error {
	view := s.Local()
	r, err := ReadRotation(view)
	if err != nil || r == nil || authorities != k.HashAuthorities() {
		return err
	}
	step := k.StepOf(r.Keys)
	if step == "" || readProgress(view, r, worker).Reached(step) {
		return nil
	}
	return writeProgress(ctx, s, r, worker, step)
}

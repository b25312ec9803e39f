package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/identity"
)

// specBefore is the annotation of a Peer that became a full peer or a worker: its spec in the
// role before, in JSON, until it has started in the new one. A machine that has not heard of its
// admission starts as it was, and is put on record again as that.
const specBefore = "mesh.skein.dev/spec-before"

// noteSpecBefore has p say what old was, if that is the same machine in the other role.
func noteSpecBefore(p, old *v1alpha1.Peer) error {
	if old.Spec.Fingerprint != p.Spec.Fingerprint {
		return nil
	}
	before := old.Annotations[specBefore] // it asks again, because the reply was lost
	if old.Spec.Class != p.Spec.Class {
		raw, err := json.Marshal(old.Spec)
		if err != nil {
			return fmt.Errorf("encode record of peer %s: %w", p.Name, err)
		}
		before = string(raw)
	}
	if before != "" {
		metav1.SetMetaDataAnnotation(&p.ObjectMeta, specBefore, before)
	}
	return nil
}

// restoreSpec puts a machine on record as what it was before it was admitted in another role.
func restoreSpec(ctx context.Context, peers peerClient, p *v1alpha1.Peer) (*v1alpha1.Peer, error) {
	var before v1alpha1.PeerSpec
	if err := json.Unmarshal([]byte(p.Annotations[specBefore]), &before); err != nil {
		return nil, fmt.Errorf("read what peer %s was before: %w", p.Name, err)
	}
	p = p.DeepCopy()
	p.Spec = before
	delete(p.Annotations, specBefore)
	delete(p.Annotations, joinedAt)
	p, err := peers.Update(ctx, p, metav1.UpdateOptions{})
	if err != nil {
		return nil, fmt.Errorf("put peer on record as it was before: %w", err)
	}
	return p, nil
}

// restoreOwnSpec has another peer put this one on record as a full peer again. It became a worker
// there, and did not hear of it: it has all its data.
func (p *peer) restoreOwnSpec(ctx context.Context) error {
	var errs []error
	for _, other := range p.record.Seeds {
		peers, err := newPeerClient(p.configForPeer(other))
		if err != nil {
			return err
		}
		own, err := peers.Get(ctx, string(p.record.Name), metav1.GetOptions{})
		if err == nil && own.Spec.Class == v1alpha1.Worker {
			_, err = restoreSpec(ctx, peers, own)
		}
		if err == nil {
			p.log.WarnContext(ctx, "this peer was to become a worker, which was cut off: it goes on as a full peer")
			return nil
		}
		errs = append(errs, fmt.Errorf("ask %s: %w", other.Name, err))
	}
	return errors.Join(errs...)
}

// voidAdmissions has no token for full peers admit the machine again that has the key: it is a
// worker now, and may still have the token by which it came.
func (t *joinTokens) voidAdmissions(ctx context.Context, fingerprint string) error {
	view, err := t.store.Current(ctx)
	if err != nil {
		return fmt.Errorf("look up tokens: %w", err)
	}
	for e := range view.Ascend(joinTokenKeys, joinTokenKeys) {
		var r identity.TokenRecord
		if err := json.Unmarshal(e.Value, &r); err != nil {
			return fmt.Errorf("decode %s: %w", e.Key, err)
		}
		i := slices.IndexFunc(r.Joined, func(j identity.Joiner) bool { return j.Fingerprint == fingerprint })
		if i < 0 || r.Worker {
			continue
		}
		r.Joined[i].Fingerprint = "" // the use stays spent
		held, err := t.writeRecord(ctx, e.ModRevision, r)
		if err != nil {
			return err
		}
		if !held { // another machine has come by it meanwhile
			return t.voidAdmissions(ctx, fingerprint)
		}
	}
	return nil
}

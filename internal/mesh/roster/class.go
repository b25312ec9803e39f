package roster

import (
	"context"
	"encoding/json"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/mesh/v1alpha1"
)

// SpecBefore is the annotation of a Peer that became a full peer or a worker: its spec in the
// role before, in JSON, until it has started in the new one. A machine that has not heard of its
// admission starts as it was, and is put on record again as that.
const SpecBefore = "mesh.skein.dev/spec-before"

// NoteSpecBefore has p say what old was, if that is the same machine in the other role.
func NoteSpecBefore(p, old *v1alpha1.Peer) error {
	if old.Spec.Fingerprint != p.Spec.Fingerprint {
		return nil
	}
	before := old.Annotations[SpecBefore] // it asks again, because the reply was lost
	if old.Spec.Class != p.Spec.Class {
		raw, err := json.Marshal(old.Spec)
		if err != nil {
			return fmt.Errorf("encode record of peer %s: %w", p.Name, err)
		}
		before = string(raw)
	}
	if before != "" {
		metav1.SetMetaDataAnnotation(&p.ObjectMeta, SpecBefore, before)
	}
	return nil
}

// RestoreSpec puts a machine on record as what it was before it was admitted in another role.
func RestoreSpec(ctx context.Context, peers Client, p *v1alpha1.Peer) (*v1alpha1.Peer, error) {
	var before v1alpha1.PeerSpec
	if err := json.Unmarshal([]byte(p.Annotations[SpecBefore]), &before); err != nil {
		return nil, fmt.Errorf("read the previous record of peer %s: %w", p.Name, err)
	}
	p = p.DeepCopy()
	p.Spec = before
	delete(p.Annotations, SpecBefore)
	delete(p.Annotations, JoinedAt)
	p, err := peers.Update(ctx, p, metav1.UpdateOptions{})
	if err != nil {
		return nil, fmt.Errorf("restore the peer's previous record: %w", err)
	}
	return p, nil
}

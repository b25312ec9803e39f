package roster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/store"
	"skein.dev/skein/identity"
)

// KnownPeerKeys are one key for each peer that was ever recorded, by the fingerprint of
// its certificate; the value is its name. They outlive the Peer: one that has a key and no
// Peer was removed. One that has neither joined in writes that the mesh has lost.
const KnownPeerKeys = "/skein/known/"

// RememberPeer keeps for good that the peer was recorded.
func RememberPeer(ctx context.Context, s store.Store, name member.Name, fingerprint string) error {
	key := KnownPeerKeys + fingerprint
	if s.Local().Get(key) != nil {
		return nil
	}
	if _, err := s.Propose(ctx, store.Txn{Ops: []store.Op{{Key: key, Value: []byte(name)}}}); err != nil {
		return fmt.Errorf("record that peer %s is known: %w", name, err)
	}
	return nil
}

// KnowsPeer reports whether the peer was ever recorded. It needs a quorum.
func KnowsPeer(ctx context.Context, s store.Store, fingerprint string) (bool, error) {
	view, err := s.Current(ctx)
	if err != nil {
		return false, fmt.Errorf("look up peer: %w", err)
	}
	return view.Get(KnownPeerKeys+fingerprint) != nil, nil
}

// IsOnRecord reports whether a peer with that key is of the mesh now. The key is noted as known
// once the peer is on record: who asks whether it was removed looks for the key first.
func IsOnRecord(ctx context.Context, peers Client, fingerprint string) (bool, error) {
	all, err := peers.List(ctx, metav1.ListOptions{})
	if err != nil {
		return false, fmt.Errorf("list peers: %w", err)
	}
	return slices.ContainsFunc(all.Items, func(p v1alpha1.Peer) bool { return p.Spec.Fingerprint == fingerprint }), nil
}

// WitnessKey holds the WitnessRecord. A witness has no Peer: nothing that is done for peers is
// done for it.
const WitnessKey = "/skein/witness"

// WitnessRecord says which witness the mesh has.
type WitnessRecord struct {
	Name     member.Name     `json:"name"`
	ServerID member.ServerID `json:"serverID"`
	// Incarnation is the one whose log it keeps. In another the record is void.
	Incarnation string `json:"incarnation"`
}

// ReadWitness returns the record of the mesh's witness, the zero value if it has none, and the
// revision of its key.
func ReadWitness(view store.View, c identity.Cluster) (WitnessRecord, store.Revision) {
	var r WitnessRecord
	e := view.Get(WitnessKey)
	if e == nil {
		return r, 0
	}
	if json.Unmarshal(e.Value, &r) != nil || r.Incarnation != c.Incarnation {
		r = WitnessRecord{}
	}
	return r, e.ModRevision
}

// JoinTokenKeys are one key for each join token, its value an identity.TokenRecord. They are no Secrets:
// the right to read or write Secrets must not let a machine join.
const JoinTokenKeys = "/skein/join-tokens/"

// ErrRemoved ends a daemon whose peer the mesh has removed.
var ErrRemoved = errors.New("the cluster no longer has this peer")

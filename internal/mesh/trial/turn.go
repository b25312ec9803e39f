package trial

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/store"
)

// upgradeTurnKey is there while a peer tries a program. Two administrators may upgrade the mesh at
// the same time, each one peer after the other: together they would restart two, and end a quorum.
const upgradeTurnKey = "/skein/upgrade-turn"

// Turn is the right of a peer to restart for an upgrade. One has it at a time.
type Turn struct {
	Store store.Store
	Self  member.Name
	// ListPeers returns the records as this replica has them.
	ListPeers func() []*v1alpha1.Peer
}

// turnRecord is the value of upgradeTurnKey.
type turnRecord struct {
	Peer member.Name `json:"peer"`
	// Until is when the peer has failed to come back, and others may have their turn.
	Until time.Time `json:"until"`
}

// giveBackWithin bounds the write that ends a turn.
const giveBackWithin = 5 * time.Second

// turnGrace is what a peer may need beyond its trial: to end, and to start the program before.
const turnGrace = 90 * time.Second

// takeTurn gives this peer its turn for a trial that takes no longer than within. It fails while
// another has it, and while a full peer gives up its vote: the others may be just enough then.
func (t Turn) takeTurn(ctx context.Context, within time.Duration) error {
	now, err := t.Store.Current(ctx)
	if err != nil {
		return fmt.Errorf("check whether another peer is being upgraded: %w", err)
	}
	for _, p := range t.ListPeers() {
		if p.Spec.Leaving && p.Spec.Class != v1alpha1.Worker {
			return hint.Add(fmt.Errorf("%s is being removed from the cluster", p.Name),
				"try again when that has finished; if that machine is lost, `skein remove "+p.Name+"` finishes it")
		}
	}
	unchanged := store.Compare{Key: upgradeTurnKey}
	if kv := now.Get(upgradeTurnKey); kv != nil {
		unchanged.ModRevision = kv.ModRevision
		if other := readTurn(kv); other.Peer != t.Self && time.Now().Before(other.Until) {
			return hint.Add(fmt.Errorf("%s is trying a new binary: another upgrade is in progress", other.Peer), "wait until it has finished, then try again")
		}
	}
	raw, err := json.Marshal(turnRecord{t.Self, time.Now().Add(within + turnGrace).UTC()})
	if err != nil {
		return fmt.Errorf("encode turn of peer: %w", err)
	}
	r, err := t.Store.Propose(ctx, store.Txn{Compare: []store.Compare{unchanged}, Ops: []store.Op{{Key: upgradeTurnKey, Value: raw}}})
	if err != nil {
		return fmt.Errorf("take turn for an upgrade: %w", err)
	}
	if !r.Succeeded {
		return errors.New("another peer has just started trying a new binary: another upgrade is in progress")
	}
	return nil
}

// giveBack ends this peer's turn, if it has it.
func (t Turn) giveBack(ctx context.Context) error {
	kv := t.Store.Local().Get(upgradeTurnKey)
	if kv == nil || readTurn(kv).Peer != t.Self {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, giveBackWithin)
	defer cancel()
	_, err := t.Store.Propose(ctx, store.Txn{
		Compare: []store.Compare{{Key: upgradeTurnKey, ModRevision: kv.ModRevision}},
		Ops:     []store.Op{{Key: upgradeTurnKey, Delete: true}},
	})
	if err != nil {
		return fmt.Errorf("end turn for an upgrade: %w", err)
	}
	return nil
}

// FindTurnHolder returns the peer that has the turn, "" if none has.
func FindTurnHolder(view store.View) member.Name {
	if kv := view.Get(upgradeTurnKey); kv != nil {
		if r := readTurn(kv); time.Now().Before(r.Until) {
			return r.Peer
		}
	}
	return ""
}

// readTurn returns the zero record for one that cannot be read: it holds up nobody.
func readTurn(kv *store.KeyValue) turnRecord {
	var r turnRecord
	_ = json.Unmarshal(kv.Value, &r)
	return r
}

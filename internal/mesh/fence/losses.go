package fence

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"skein.dev/skein/api/fencing"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
	"skein.dev/skein/internal/mesh/wire"
	"skein.dev/skein/link"
)

// lossKeys are one key for each machine that is recorded as lost, by the peer's name. While
// there is one, nobody renews the lease of that machine's pods (api/fencing).
const lossKeys = "/skein/lost/"

// Losses keeps on record which machines are lost. It implements nodelifecycle.Losses.
type Losses struct{ Store store.Store }

// RecordLoss records that the peer is lost, and returns the revision of the record. It is the
// old one's if there is one.
func (l Losses) RecordLoss(ctx context.Context, peer string) (int64, error) {
	key := lossKeys + peer
	r, err := l.Store.Propose(ctx, store.Txn{
		Compare: []store.Compare{{Key: key}},
		Ops:     []store.Op{{Key: key, Value: []byte(time.Now().Format(time.RFC3339))}}, // for humans
	})
	switch {
	case err != nil:
		return 0, fmt.Errorf("record the loss of %s: %w", peer, err)
	case r.Succeeded:
		return int64(r.Revision), nil
	case r.Conflict == nil: // it was deleted since
		return 0, fmt.Errorf("record the loss of %s: it has returned", peer)
	}
	return int64(r.Conflict.ModRevision), nil
}

// FindFenced returns when the pods of a peer that is recorded as lost have ended, if their lease
// is valid for d; zero if there is no record. It reads this replica.
func (l Losses) FindFenced(peer member.Name, d time.Duration) time.Time {
	kv := l.Store.Local().Get(lossKeys + string(peer))
	if kv == nil {
		return time.Time{}
	}
	at, err := time.Parse(time.RFC3339, string(kv.Value))
	if err != nil {
		return time.Time{}
	}
	return at.Add(fencing.LossWait(d))
}

// ForgetLoss deletes the record of a peer that is no longer of the mesh.
func (l Losses) ForgetLoss(ctx context.Context, peer member.Name) error {
	if l.Store.Local().Get(lossKeys+string(peer)) == nil {
		return nil
	}
	if _, err := l.Store.Propose(ctx, store.Txn{Ops: []store.Op{{Key: lossKeys + string(peer), Delete: true}}}); err != nil {
		return fmt.Errorf("clear the loss record of %s: %w", peer, err)
	}
	return nil
}

// LossStands reports whether the record of that revision is still there, by a linearizable
// read that begins now.
func (l Losses) LossStands(ctx context.Context, peer string, revision int64) (bool, error) {
	view, err := l.Store.Current(ctx)
	if err != nil {
		return false, fmt.Errorf("read the loss record of %s: %w", peer, err)
	}
	kv := view.Get(lossKeys + peer)
	return kv != nil && int64(kv.ModRevision) == revision, nil
}

// renewLease allows the peer to run its pods that must not run twice for another while, from the
// time on at which it asked. A machine that asks, and whose guard lives, is not lost, so the
// record goes first; and only a read that began after the request, and finds none, allows
// anything.
func (l Losses) renewLease(ctx context.Context, peer member.Name, r fencing.Request) error {
	key := lossKeys + string(peer)
	for {
		view, err := l.Store.Current(ctx)
		if err != nil {
			return err
		}
		kv := view.Get(key)
		if kv == nil {
			return nil
		}
		if r.Unattended {
			return errors.New("the machine is recorded as lost, and Skein is not running there")
		}
		if _, err := l.Store.Propose(ctx, store.Txn{
			Compare: []store.Compare{{Key: key, ModRevision: kv.ModRevision}},
			Ops:     []store.Op{{Key: key, Delete: true}},
		}); err != nil {
			return err
		}
	}
}

// renewWithin bounds the answer to one request.
const renewWithin = 5 * time.Second

// ServeLeases answers the watchdogs of all machines until ctx ends.
func (l Losses) ServeLeases(ctx context.Context, port net.Listener, log *slog.Logger) error {
	return wire.ServePeers(ctx, port, log, func(peer *link.Conn) {
		defer peer.Close()
		defer context.AfterFunc(ctx, func() { _ = peer.Close() })()
		for in := json.NewDecoder(peer); ; {
			var r fencing.Request
			if in.Decode(&r) != nil {
				return
			}
			call, cancel := context.WithTimeout(ctx, renewWithin)
			err := l.renewLease(call, peer.Remote().Name, r)
			cancel()
			a := fencing.Answer{Renewed: err == nil}
			if err != nil {
				a.Reason = err.Error()
				log.DebugContext(ctx, "a lease was not renewed", "peer", peer.Remote().Name, "err", err)
			}
			if wire.Write(peer, a) != nil {
				return
			}
		}
	})
}

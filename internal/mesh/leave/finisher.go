package leave

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"k8s.io/client-go/rest"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/roster"
)

// Finisher undoes or completes a leave or a removal whose process has ended in the middle. It runs in the daemon.
type Finisher struct {
	Machine datadir.Machine
	Own     *datadir.Own
	// Self leads to this peer's own API, and ConfigForPeer to another's; both with all rights.
	Self          *rest.Config
	ConfigForPeer func(identity.PeerAddress) *rest.Config
	// ListPeers returns the records as this replica has them.
	ListPeers func() []*v1alpha1.Peer
	// IsLeader reports whether this peer leads the store.
	IsLeader func() bool
	Log      *slog.Logger
}

// leaveCheck is how often the daemon looks for a leave that was cut off.
const leaveCheck = 3 * time.Second

// FollowLeave ends a `skein leave` that was cut off, by a signal, a power cut or the
// loss of all other peers: it makes the peer what it was before, or deletes the rest
// of its objects if some are gone already. It tries until that is done, also after
// the next start of the daemon.
func (f Finisher) FollowLeave(ctx context.Context) error {
	for warned := false; sleep.For(ctx, leaveCheck) == nil; {
		err := f.endLeave(ctx)
		if err != nil && !warned {
			f.Log.WarnContext(ctx, "cannot roll back an interrupted leave yet, trying again", "err", err)
		}
		warned = err != nil
	}
	return nil
}

func (f Finisher) endLeave(ctx context.Context) error {
	if r, err := readLeaveRecord(f.Machine.DataDir); r == nil {
		return err
	}
	release, err := datadir.Lock(f.Machine.StateDir)
	if errors.Is(err, datadir.ErrLocked) {
		return nil
	}
	if err != nil {
		return err
	}
	defer release()
	r, err := readLeaveRecord(f.Machine.DataDir) // as the other process has left it
	if r == nil {
		return err
	}
	l, err := newLeaving(f.helperConfigs(), string(f.Own.Read().Name), true)
	if err != nil {
		return err
	}
	l.progress, l.keep = *r, keepIn(f.Machine.DataDir)
	ctx, cancel := context.WithTimeout(ctx, undoWithin)
	defer cancel()
	if r.Final {
		if err := l.retryUntilDone(ctx, func(ctx context.Context) error {
			m, err := roster.MeshStatus(ctx, l.client)
			if own := f.Own.Read(); err != nil || isReplaced(m, own.Name, own.ServerID, own.Next) {
				return err // the objects of that name are another machine's by now
			}
			return l.completeLeave(ctx)
		}); err != nil {
			return err
		}
		if err := datadir.WriteFarewell(f.Machine.DataDir, &datadir.Farewell{Since: time.Now()}); err != nil {
			return err
		}
	} else if err := l.undoLeave(ctx); err != nil {
		return err
	}
	f.Log.InfoContext(ctx, "resolved an interrupted leave", "left", r.Final)
	return removeLeaveRecord(f.Machine.DataDir)
}

// helperConfigs returns how to speak to each other peer, and in the end to this one,
// which cannot write once it has no part in raft.
func (f Finisher) helperConfigs() []*rest.Config {
	var out []*rest.Config
	for _, other := range f.Own.Read().Seeds {
		out = append(out, f.ConfigForPeer(other))
	}
	return append(out, f.Self)
}

// FollowRemovals ends a `skein remove` that was cut off, by a signal or the end of the
// machine on which it ran: the peer is again what it was, or the rest of its objects goes
// if there was no way back. All peers look, so that none begins anew when the store has
// another leader, which does it.
func (f Finisher) FollowRemovals(ctx context.Context) error {
	seen := removals{}
	for sleep.For(ctx, leaveCheck) == nil {
		cutOff := seen.findCutOff(f.ListPeers(), time.Now())
		if !f.IsLeader() {
			continue
		}
		for name, progress := range cutOff {
			if err := f.endRemoval(ctx, name, progress); err != nil {
				f.Log.WarnContext(ctx, "cannot resolve an interrupted removal yet, trying again", "peer", name, "err", err)
			}
		}
	}
	return nil
}

func (f Finisher) endRemoval(ctx context.Context, name string, progress leaveRecord) error {
	l, err := newLeaving([]*rest.Config{f.Self}, name, false)
	if err != nil {
		return err
	}
	l.progress, l.keep = progress, l.keepOnPeer
	ctx, cancel := context.WithTimeout(ctx, undoWithin)
	defer cancel()
	end := l.undoLeave
	if progress.Final {
		end = func(ctx context.Context) error { return l.retryUntilDone(ctx, l.completeLeave) }
	}
	if err := end(ctx); err != nil {
		return err
	}
	f.Log.InfoContext(ctx, "resolved an interrupted removal", "peer", name, "removed", progress.Final)
	return nil
}

package recovery

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"k8s.io/client-go/rest"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/raftstore"
)

// Keys are the credentials with which a peer asks the others. They work without a store.
type Keys interface {
	// Cluster returns the mesh and the incarnation that this peer is of.
	Cluster() identity.Cluster
	// Fingerprint returns that of this peer's key.
	Fingerprint() (string, error)
	// ConfigForPeer leads to another peer's API, with all rights.
	ConfigForPeer(identity.PeerAddress) *rest.Config
}

// Store is the replicated store, as far as it says who leads.
type Store interface {
	Status() raftstore.Status
	LeaderChanged() <-chan struct{}
}

// Member finds out where a full peer stands with its mesh, and brings it back if it can. All fields are required.
type Member struct {
	Machine datadir.Machine
	Own     *datadir.Own
	Keys    Keys
	Log     *slog.Logger

	siblings sync.Map // server ids that were found in a second cluster; a peer that comes over has a new one
}

// IsOfSibling reports whether a server was found in a second cluster that a recovery has made.
func (m *Member) IsOfSibling(id member.ServerID) bool {
	_, is := m.siblings.Load(id)
	return is
}

// Settle is called before the store is opened. It returns nil if the peer may run as the server that it is,
// and roster.ErrRemoved if it is no member any more. After any other error the guard starts the daemon again,
// unless the error is fatal.
func (m *Member) Settle(ctx context.Context) error {
	recovered := m.findRecoveredMesh(ctx, nil)
	if recovered != nil { // from now on only that mesh is asked
		m.Own.Set(func(r *datadir.Record) { r.Seeds = []identity.PeerAddress{recovered.at} })
	}
	switch m.findStanding(ctx, asOfAny, asOfNow) {
	case standingRemoved:
		return roster.ErrRemoved
	case standingForgotten:
		if err := m.askReadmission(ctx); err != nil {
			return err
		}
	case standingWorker:
		if err := m.restoreOwnSpec(ctx); err != nil {
			return err
		}
	case standingRecorded, standingUnclear:
	}
	if recovered != nil {
		if err := m.joinRecoveredMesh(ctx, recovered); err != nil {
			return err
		}
		return errBeginsAnew
	}
	if m.Own.Read().Next == "" {
		return nil
	}
	err := m.becomeNewServer(ctx)
	if err == nil {
		return errBeginsAnew
	}
	if parts.IsFatal(err) {
		return err
	}
	// Without this peer there may be no quorum to ask, and its data may be back.
	m.Log.WarnContext(ctx, "the cluster cannot admit this peer as a new server yet, trying its old data", "err", err)
	return nil
}

// HandleEnd is called with the error by which the peer's parts have ended, and returns that of the daemon.
// If the store's data are lost, it makes the peer a new server first.
func (m *Member) HandleEnd(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, roster.ErrRemoved):
		return err
	case errors.Is(err, raftstore.ErrOtherVersion):
		return parts.Fatal(hint.Add(err, "start the version of skein that last ran here; nothing was changed"))
	case errors.Is(err, raftstore.ErrLost) && !errors.Is(err, parts.ErrEndless) && ctx.Err() == nil:
		return m.rejoinAsNewServer(ctx, err)
	}
	return err
}

// errForgotten ends a daemon whose peer the mesh has never known: the next start asks to be let in again.
var errForgotten = errors.New("the cluster has lost the record of this peer's join")

// Follow ends the peer once the others have removed it, or have gone on without it
// in a new incarnation. They do not speak to it then, so it asks while it hears of no leader,
// and, less often, while it misses a peer.
func (m *Member) Follow(ctx context.Context, s Store, view member.View, catchUpKeys func(context.Context) error) error {
	for {
		changed, others := s.LeaderChanged(), view.Changed()
		var again <-chan time.Time
		leaderless := s.Status().Leader == ""
		if missing := missesPeers(view); leaderless || missing {
			if m.findRecoveredMesh(ctx, view.Peers()) != nil {
				return errSuperseded
			}
			again = time.After(askAgainForMissing)
		}
		if leaderless {
			if err := catchUpKeys(ctx); err != nil {
				return err
			}
			switch m.findStanding(ctx, asOfNow) {
			case standingRemoved:
				return roster.ErrRemoved
			case standingForgotten:
				return errForgotten
			case standingRecorded, standingUnclear, standingWorker:
			}
			// Not at once when another peer appears: the API server may still be starting, and
			// ends the process if it has to stop then.
			again, others = time.After(askAgain), nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-others:
		case <-again:
		}
	}
}

// The pauses between two questions to all others: without a leader, and with one while a
// peer is missed.
const (
	askAgain           = 3 * time.Second
	askAgainForMissing = 30 * time.Second
)

// missesPeers reports whether another full peer does not answer: it may be of a later
// incarnation, and refuse this one.
func missesPeers(view member.View) bool {
	return slices.ContainsFunc(view.Peers(), func(one member.Peer) bool {
		return !one.Worker && one.State != member.Alive && one.State != member.Left
	})
}

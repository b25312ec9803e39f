package daemon

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/cgroups"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/host/teardown"
)

// errRemoved ends a daemon whose peer the mesh has removed, errForgotten one whose peer
// it has never known: the next start asks to be let in again.
var (
	errRemoved   = errors.New("the mesh has no such peer any more")
	errForgotten = errors.New("the mesh has lost the writes in which this peer joined")
)

// followMembership ends the peer once the others have removed it, or have gone on without it
// in a new incarnation. They do not speak to it then, so it asks while it hears of no leader,
// and, less often, while it misses a peer.
func (p *peer) followMembership(ctx context.Context) error {
	for {
		changed, others := p.store.LeaderChanged(), p.pool.Changed()
		var again <-chan time.Time
		leaderless := p.store.Status().Leader == ""
		if missing := p.missesPeers(); leaderless || missing {
			if p.findRecoveredMesh(ctx, p.pool.Peers()) != nil {
				return errSuperseded
			}
			again = time.After(askAgainForMissing)
		}
		if leaderless {
			removed, err := p.catchUpKeys(ctx, p.useKeyring)
			if err != nil {
				return err
			}
			if removed {
				return errRemoved
			}
			switch p.findStanding(ctx, asOfNow) {
			case standingRemoved:
				return errRemoved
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

// endRemovedPeer ends the pods of this peer, which the others have removed and which run
// elsewhere now, writes that down, and returns why the daemon does not start again.
// In this order: a daemon that is killed in between finds out once more.
func (n *node) endRemovedPeer(ctx context.Context) error {
	f := &datadir.Farewell{Since: time.Now(), Removed: true}
	if !n.APIOnly() {
		left := hasLeftByItself(n.DataDir)
		n.failures.ReporterFor("membership")(fmt.Errorf("%w, so it stops its pods", errRemoved)) // for who has started it
		if err := teardown.StopRemovedPods(ctx, n.forTeardown()); err != nil {
			n.log.DebugContext(ctx, "not all containers have stopped in order", "err", err)
		}
		if left && ctx.Err() != nil { // `skein leave` has stopped the daemon, and goes on with them
			return datadir.ExplainGone(&datadir.Farewell{Since: f.Since}, n.record.Name)
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), parts.EndWithin)
		defer cancel()
		if err := cgroups.Kill(ctx, filepath.Join(n.CgroupParent, "kubepods")); err != nil {
			return fmt.Errorf("end the pods of a peer that was removed: %w", err)
		}
	}
	if err := datadir.WriteFarewell(n.DataDir, f); err != nil {
		n.log.WarnContext(ctx, "the next start has to ask again whether this is a peer", "err", err)
	}
	return datadir.ExplainGone(f, n.record.Name)
}

// hasLeftByItself reports whether `skein leave` has taken the peer in dataDir out, or is at its last step.
func hasLeftByItself(dataDir string) bool {
	if r, err := readLeaveRecord(dataDir); err == nil && r != nil && r.Final { // first: it goes after the farewell is written
		return true
	}
	f, err := datadir.ReadFarewell(dataDir)
	return err == nil && f != nil && !f.Removed
}

// membershipWithin bounds one question to the others whether this is a peer.
const membershipWithin = time.Second

// How another peer may answer: from its replica, which may be behind, or as the
// mesh has it now, which takes a quorum.
const (
	asOfAny = "0"
	asOfNow = ""
)

// standing says whether this peer is on record in the mesh.
type standing string

const (
	standingUnclear   standing = "" // no other peer could tell
	standingRecorded  standing = "recorded"
	standingRemoved   standing = "removed"
	standingForgotten standing = "forgotten" // it was never recorded, as far as the mesh remembers
	standingWorker    standing = "worker"    // it is on record as the worker that it was to become
)

// findStanding asks all other peers whether this one is on record. The first answer
// counts. Those that give one from their replica need no quorum to say that all is well.
func (p *peer) findStanding(ctx context.Context, as ...string) standing {
	p.recordMu.Lock()
	others, ids := slices.Clone(p.record.Seeds), []member.ServerID{p.record.ServerID, p.record.Next}
	p.recordMu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, membershipWithin)
	defer cancel()
	replies := make(chan standing, len(others))
	for _, other := range others {
		go func() { replies <- p.askStanding(ctx, other, ids, as) }()
	}
	for range others {
		if is := <-replies; is != standingUnclear {
			return is
		}
	}
	return standingUnclear
}

// askStanding asks another peer whether one of ids is on record.
func (p *peer) askStanding(ctx context.Context, other identity.PeerAddress, ids []member.ServerID, as []string) standing {
	cfg := p.configForPeer(other)
	peers, err := newPeerClient(cfg)
	if err != nil {
		return standingUnclear
	}
	for _, revision := range as {
		all, err := peers.List(ctx, metav1.ListOptions{ResourceVersion: revision})
		if err != nil {
			return standingUnclear
		}
		if slices.ContainsFunc(all.Items, func(one v1alpha1.Peer) bool {
			return slices.Contains(ids, member.ServerID(one.Spec.ServerID))
		}) {
			return standingRecorded
		}
		if revision == asOfNow && len(all.Items) > 0 {
			if p.isToBeWorker(all.Items) {
				return standingWorker
			}
			return p.askIfForgotten(ctx, cfg)
		}
	}
	return standingUnclear
}

// isToBeWorker reports whether this peer is among known as a worker that has not started yet.
func (p *peer) isToBeWorker(known []v1alpha1.Peer) bool {
	fingerprint, err := p.ownFingerprint()
	return err == nil && slices.ContainsFunc(known, func(one v1alpha1.Peer) bool {
		return one.Name == string(p.record.Name) && one.Spec.Fingerprint == fingerprint &&
			one.Spec.Class == v1alpha1.Worker && one.Annotations[specBefore] != ""
	})
}

// askIfForgotten tells a peer that was removed from one that the mesh has forgotten.
func (p *peer) askIfForgotten(ctx context.Context, cfg *rest.Config) standing {
	var reply knownReply
	fingerprint, err := p.ownFingerprint()
	if err == nil {
		err = callReadmit(ctx, cfg, http.MethodGet, fingerprint, nil, &reply)
	}
	own := p.keyring.Load().Cluster
	switch {
	case err != nil:
		return standingUnclear
	case reply.Cluster.Incarnation != own.Incarnation && !reply.Cluster.Supersedes(own): // made of a backup, with the same keys
		return standingUnclear
	case reply.Known:
		return standingRemoved
	}
	return standingForgotten
}

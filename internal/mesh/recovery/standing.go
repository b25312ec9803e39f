package recovery

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/join"
	"skein.dev/skein/internal/mesh/roster"
)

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
func (m *Member) findStanding(ctx context.Context, as ...string) standing {
	own := m.Own.Read()
	others, ids := own.Seeds, []member.ServerID{own.ServerID, own.Next}
	ctx, cancel := context.WithTimeout(ctx, membershipWithin)
	defer cancel()
	replies := make(chan standing, len(others))
	for _, other := range others {
		go func() { replies <- m.askStanding(ctx, other, ids, as) }()
	}
	for range others {
		if is := <-replies; is != standingUnclear {
			return is
		}
	}
	return standingUnclear
}

// askStanding asks another peer whether one of ids is on record.
func (m *Member) askStanding(ctx context.Context, other identity.PeerAddress, ids []member.ServerID, as []string) standing {
	cfg := m.Keys.ConfigForPeer(other)
	peers, err := roster.NewClient(cfg)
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
			if m.isToBeWorker(all.Items) {
				return standingWorker
			}
			return m.askIfForgotten(ctx, cfg)
		}
	}
	return standingUnclear
}

// isToBeWorker reports whether this peer is among known as a worker that has not started yet.
func (m *Member) isToBeWorker(known []v1alpha1.Peer) bool {
	fingerprint, err := m.Keys.Fingerprint()
	return err == nil && slices.ContainsFunc(known, func(one v1alpha1.Peer) bool {
		return one.Name == string(m.Own.Read().Name) && one.Spec.Fingerprint == fingerprint &&
			one.Spec.Class == v1alpha1.Worker && one.Annotations[roster.SpecBefore] != ""
	})
}

// askIfForgotten tells a peer that was removed from one that the mesh has forgotten.
func (m *Member) askIfForgotten(ctx context.Context, cfg *rest.Config) standing {
	var reply join.KnownReply
	fingerprint, err := m.Keys.Fingerprint()
	if err == nil {
		err = callReadmit(ctx, cfg, http.MethodGet, fingerprint, nil, &reply)
	}
	own := m.Keys.Cluster()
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

// restoreOwnSpec has another peer put this one on record as a full peer again. It became a worker
// there, and did not hear of it: it has all its data.
func (m *Member) restoreOwnSpec(ctx context.Context) error {
	var errs []error
	for _, other := range m.Own.Read().Seeds {
		peers, err := roster.NewClient(m.Keys.ConfigForPeer(other))
		if err != nil {
			return err
		}
		own, err := peers.Get(ctx, string(m.Own.Read().Name), metav1.GetOptions{})
		if err == nil && own.Spec.Class == v1alpha1.Worker {
			_, err = roster.RestoreSpec(ctx, peers, own)
		}
		if err == nil {
			m.Log.WarnContext(ctx, "this peer's demotion was interrupted: it remains a full peer")
			return nil
		}
		errs = append(errs, fmt.Errorf("ask %s: %w", other.Name, err))
	}
	return errors.Join(errs...)
}

package recovery

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"k8s.io/client-go/rest"

	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/join"
)

// errSuperseded ends a daemon whose mesh was recovered without this peer. The next start
// makes it a new server of that mesh.
var errSuperseded = errors.New("the cluster was recovered without this peer")

// recoveredMesh is this peer's mesh in the incarnation that another peer has.
type recoveredMesh struct {
	cluster identity.Cluster
	at      identity.PeerAddress // of a peer in it
}

// recoveredWithin bounds the question whether there is a later incarnation: a start does not
// wait longer for peers that are lost.
const recoveredWithin = 300 * time.Millisecond

// findRecoveredMesh asks the other peers for the mesh's incarnation, and returns the latest if
// it is later than this peer's, else nil. It needs no quorum. Those that are Alive in gossip
// are of this incarnation, and are not asked. Peers of a second cluster are noted for the status.
func (m *Member) findRecoveredMesh(ctx context.Context, gossip []member.Peer) *recoveredMesh {
	others := withoutAlive(m.Own.Read().Seeds, gossip)
	ctx, cancel := context.WithTimeout(ctx, recoveredWithin)
	defer cancel()
	replies, own := askIncarnations(ctx, others, m.Keys.ConfigForPeer), m.Keys.Cluster()
	for _, r := range replies {
		if areSiblings(r.cluster, own) {
			m.siblings.Store(r.at.ServerID, true)
		}
	}
	return findLatest(replies, own)
}

// askIncarnations asks all peers at once for their incarnation, and returns the replies that have come
// when ctx ends.
func askIncarnations(ctx context.Context, others []identity.PeerAddress, configFor func(identity.PeerAddress) *rest.Config) []recoveredMesh {
	replies := make(chan recoveredMesh, len(others))
	for _, other := range others {
		go func() {
			var reply join.KnownReply
			_ = callReadmit(ctx, configFor(other), http.MethodGet, "", nil, &reply) // it may be lost
			replies <- recoveredMesh{reply.Cluster, other}
		}()
	}
	var out []recoveredMesh
	for range others {
		if r := <-replies; r.cluster.ID != "" {
			out = append(out, r)
		}
	}
	return out
}

// findLatest returns the latest of the incarnations that supersede own, nil if none does.
func findLatest(all []recoveredMesh, own identity.Cluster) *recoveredMesh {
	var latest *recoveredMesh
	for _, r := range all {
		if r.cluster.Supersedes(own) {
			latest, own = &r, r.cluster
		}
	}
	return latest
}

// withoutAlive returns the peers that gossip does not know to be Alive.
func withoutAlive(all []identity.PeerAddress, gossip []member.Peer) []identity.PeerAddress {
	return slices.DeleteFunc(slices.Clone(all), func(a identity.PeerAddress) bool {
		return slices.ContainsFunc(gossip, func(g member.Peer) bool { return g.Name == a.Name && g.State == member.Alive })
	})
}

// joinRecoveredMesh makes this peer a new server of the store of its mesh in a later
// incarnation; its old data are set aside. The new incarnation is written down last: until
// then the mesh refuses this peer, which has the old data or none.
func (m *Member) joinRecoveredMesh(ctx context.Context, r *recoveredMesh) error {
	if err := m.recordNextServer(); err != nil {
		return err
	}
	if err := m.becomeNewServer(ctx); err != nil {
		return err
	}
	m.Log.WarnContext(ctx, "the cluster was recovered without this peer, which rejoins as a new server; its old data is kept",
		"in", r.at.Name, "incarnation", r.cluster.Incarnation, "oldData", datadir.RaftDir+"/lost")
	return m.Machine.Keys().SetCluster(r.cluster)
}

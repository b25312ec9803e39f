package recovery

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/raftstore"
)

// areSiblings reports whether a and b are two clusters that recoveries have made of one. Neither
// joins the other by itself: each may have acknowledged writes, and the operator chooses which go.
func areSiblings(a, b identity.Cluster) bool {
	return a.ID == b.ID && a.Incarnation != b.Incarnation && !a.Supersedes(b) && !b.Supersedes(a) &&
		slices.ContainsFunc(a.Continues, func(before string) bool { return slices.Contains(b.Continues, before) })
}

// askWithin bounds one request to the other cluster.
const askWithin = 10 * time.Second

// Sibling is the other of two clusters that recoveries have made of one, as this machine's peer can
// join it.
type Sibling struct {
	mesh   recoveredMesh
	peers  roster.Client   // of that cluster
	config datadir.Machine // of this machine's peer
}

// FindSibling returns the cluster of the named peer, if that is a second one beside that of the peer
// that c describes, and would take it. It changes nothing.
func FindSibling(ctx context.Context, c datadir.Machine, name string) (*Sibling, error) {
	s, err := loadSurvivor(c)
	if err != nil {
		return nil, err
	}
	s.others = slices.DeleteFunc(s.others, func(other identity.PeerAddress) bool { return string(other.Name) != name })
	if len(s.others) == 0 {
		return nil, hint.Add(fmt.Errorf("%s knows no other full peer %q", s.name, name), "`skein status` lists all peers")
	}
	replies := s.askOthers(ctx)
	if len(replies) == 0 {
		return nil, hint.Add(fmt.Errorf("%s does not answer", name), "`skein start --detach` there starts it")
	}
	if !areSiblings(replies[0].cluster, s.cluster) {
		return nil, hint.Add(fmt.Errorf("%s and %s are not in two separately recovered clusters", name, s.name), "`skein status` lists the peers of a second cluster")
	}
	peers, err := roster.NewClient(s.configForPeer(replies[0].at))
	if err != nil {
		return nil, err
	}
	sibling := &Sibling{mesh: replies[0], peers: peers, config: c}
	if err := sibling.checkRecorded(ctx); err != nil {
		return nil, err
	}
	return sibling, nil
}

// checkRecorded fails unless the sibling has a quorum, and this very machine on record.
func (s *Sibling) checkRecorded(ctx context.Context) error {
	own, err := s.config.Keys().Pair(identity.UsePeer)
	if err != nil {
		return err
	}
	fingerprint, err := own.Fingerprint()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	recorded, err := roster.IsOnRecord(ctx, s.peers, fingerprint)
	if err != nil {
		return fmt.Errorf("ask %s: %w", s.mesh.at.Name, err)
	}
	if !recorded {
		return hint.Add(
			fmt.Errorf("the cluster of %s has no record of this machine", s.mesh.at.Name),
			"copy the data from its volumes, then run `skein reset --yes --force` and `skein join`",
		)
	}
	return nil
}

// Join makes this machine's peer, which must not run, a new server of the sibling's store from its
// next start on. Its old store is set aside, and nothing else of the machine is touched. A call that
// fails or is cut off can be repeated: the peer is as it was, or its next start does the rest. Two peers
// cannot give up their clusters for each other's: each needs the other to run.
func (s *Sibling) Join(ctx context.Context) error {
	if err := s.checkRecorded(ctx); err != nil {
		return err
	}
	r, err := datadir.LoadRecord(s.config.DataDir)
	if err != nil {
		return err
	}
	if r.Joins == nil {
		// The sibling first. If nothing follows, it has a server on record that nobody is, as it had before.
		r.Next, r.Joins, r.Seeds = datadir.NewServerID(), &s.mesh.cluster, []identity.PeerAddress{s.mesh.at}
		if err := raftstore.Prepare(filepath.Join(s.config.DataDir, datadir.RaftDir), r.Next); err != nil {
			return err
		}
		asking, cancel := context.WithTimeout(ctx, askWithin)
		defer cancel()
		if err := recordServer(asking, s.peers, string(r.Name), r.Next); err != nil {
			return err
		}
		if err := r.Write(s.config.DataDir); err != nil {
			return err
		}
	}
	return FinishSiblingJoin(s.config, r)
}

// FinishSiblingJoin does the steps of [Sibling.Join] that are left once r names the sibling. They need
// no other peer, and each can be repeated.
func FinishSiblingJoin(c datadir.Machine, r *datadir.Record) error {
	if r.Joins == nil {
		return nil
	}
	if err := raftstore.Create(filepath.Join(c.DataDir, datadir.RaftDir), r.Next); err != nil {
		return err
	}
	if err := c.Keys().SetCluster(*r.Joins); err != nil {
		return err
	}
	r.ServerID, r.First, r.Next, r.Joins = r.Next, false, "", nil
	return r.Write(c.DataDir)
}

package witness

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
	"skein.dev/skein/api/store"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/report"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/storewatch"
	"skein.dev/skein/internal/mesh/wire"
	"skein.dev/skein/link"
	"skein.dev/skein/raftstore"
)

const (
	// witnessCheck is how often a peer looks whether its witness is still the mesh's, and there.
	witnessCheck = time.Second
	// witnessAbsence is for how long a witness must be unconnected to count as dead.
	witnessAbsence = 5 * time.Second
	// greetWithin bounds the write of a greeting, and askWithin the status' question to a witness.
	greetWithin, askWithin = 5 * time.Second, time.Second
	// maxWitnessLookups bounds the reads of the mesh that strangers can cause at a time.
	maxWitnessLookups = 4
)

// Store is the replicated store, of which a witness is a server.
type Store interface {
	store.Store
	Status() raftstore.Status
	LeaderChanged() <-chan struct{}
	ConditionOf(context.Context, member.ServerID) (c raftstore.Condition, answers bool)
}

// Roster has the peers on record, and makes witnesses members of the store beside them.
type Roster interface {
	HasSynced() bool
	ListPeers() []*v1alpha1.Peer
	SetWitnesses([]raftstore.Member)
}

// ServerConfig has what a [Server] goes by.
type ServerConfig struct {
	Listener net.Listener // of link.Witness
	Tunnels  *link.Tunnels
	Store    Store
	Roster   Roster
	// Cluster returns the mesh and the incarnation that this peer is of.
	Cluster func() identity.Cluster
	Log     *slog.Logger
}

// Server is a full peer's side of the witness: it takes its tunnel, through which the store
// speaks to it, and has it among the store's members.
type Server struct {
	ServerConfig

	lookups chan struct{} // of maxWitnessLookups

	mu   sync.Mutex // guards seen
	seen map[member.ServerID]presenceSince
}

// NewServer returns a server that has seen no witness yet.
func NewServer(c ServerConfig) *Server {
	return &Server{ServerConfig: c, lookups: make(chan struct{}, maxWitnessLookups), seen: map[member.ServerID]presenceSince{}}
}

// presenceSince says whether a witness is connected to this peer, and since when that is so.
type presenceSince struct {
	connected bool
	since     time.Time
}

// Run serves witnesses until ctx ends. While the mesh has none it only waits.
func (s *Server) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	changed, stop := storewatch.Start(ctx, s.Store, roster.WitnessKey)
	defer stop()
	var publishing sync.WaitGroup
	defer publishing.Wait()
	defer cancel()
	publishing.Go(func() { s.publishWitnesses(ctx, changed) })
	return wire.ServePeers(ctx, s.Listener, s.Log, func(c *link.Conn) { s.serveWitness(ctx, c) })
}

// serveWitness greets a witness and keeps its tunnel for as long as the greeting is true. After
// that the witness connects again, and so learns what has changed.
func (s *Server) serveWitness(ctx context.Context, c *link.Conn) {
	defer func() { _ = c.Close() }()
	id := c.RemoteServerID()
	g := s.greetWitness(ctx, id)
	err := errors.Join(c.SetWriteDeadline(time.Now().Add(greetWithin)), wire.Write(c, g), c.SetWriteDeadline(time.Time{}))
	if err != nil || !g.Welcome {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	watching.Go(func() {
		defer cancel()
		for s.hasWitness(id) && slices.Equal(s.listForWitness(), g.Peers) && sleep.For(ctx, witnessCheck) == nil {
		}
	})
	s.Log.DebugContext(ctx, "the tunnel of a witness has closed", "server", id, "err", s.Tunnels.Serve(ctx, c, false))
}

// greetWitness tells a witness where the full peers are, and a stranger nothing but that it is one.
func (s *Server) greetWitness(ctx context.Context, id member.ServerID) identity.WitnessGreeting {
	g := identity.WitnessGreeting{Cluster: s.Cluster()}
	if !s.hasWitness(id) { // it may have joined a moment ago through another peer
		select {
		case s.lookups <- struct{}{}:
			defer func() { <-s.lookups }()
		default:
			return g
		}
		ctx, cancel := context.WithTimeout(ctx, roster.LookupTime)
		defer cancel()
		if _, err := s.Store.Current(ctx); !s.hasWitness(id) {
			g.Removed = err == nil
			return g
		}
	}
	g.Welcome, g.Revision, g.Peers = true, int64(s.Store.Local().Revision()), s.listForWitness()
	return g
}

// listForWitness returns the full peers on record, nil while they are not known.
func (s *Server) listForWitness() (full []identity.PeerAddress) {
	if !s.Roster.HasSynced() {
		return nil
	}
	for _, p := range s.Roster.ListPeers() {
		if p.Spec.Class != v1alpha1.Worker {
			full = append(full, roster.AddressOf(*p))
		}
	}
	return full
}

// listWitnesses returns the witness on record, and those that were removed but are still servers of
// the store: until their vote is gone it may be needed.
func (s *Server) listWitnesses() (all []raftstore.Member) {
	r, _ := roster.ReadWitness(s.Store.Local(), s.Cluster())
	if r.ServerID != "" {
		all = append(all, raftstore.Member{ServerID: r.ServerID, Name: r.Name, Address: "tunnel"})
	}
	st := s.Store.Status()
	for _, id := range slices.Concat(st.Voters, st.Nonvoters) {
		if id.IsWitness() && id != r.ServerID {
			all = append(all, raftstore.Member{ServerID: id, Name: member.Name(id), Address: "tunnel", Leaving: true})
		}
	}
	return all
}

func (s *Server) hasWitness(id member.ServerID) bool {
	return slices.ContainsFunc(s.listWitnesses(), func(m raftstore.Member) bool { return m.ServerID == id })
}

// notePresence returns whether a witness is connected now, and since when that is so.
func (s *Server) notePresence(id member.ServerID) presenceSince {
	connected := s.Tunnels.RemoteAddr(id) != nil
	s.mu.Lock()
	defer s.mu.Unlock()
	if was, ok := s.seen[id]; !ok || was.connected != connected {
		s.seen[id] = presenceSince{connected, time.Now()}
	}
	return s.seen[id]
}

// publishWitnesses has the witnesses among the store's members until ctx ends. changed tells of
// changes of the record.
func (s *Server) publishWitnesses(ctx context.Context, changed <-chan struct{}) {
	var had time.Time // a witness: one that was just removed may yet become a server
	for {
		leader, all := s.Store.LeaderChanged(), s.listWitnesses()
		var again <-chan time.Time
		if len(all) > 0 {
			had = time.Now()
		}
		if time.Since(had) < time.Minute {
			again = time.After(witnessCheck)
		}
		for i := range all {
			p := s.notePresence(all[i].ServerID)
			all[i].Dead = !p.connected && time.Since(p.since) >= witnessAbsence
		}
		s.Roster.SetWitnesses(all)
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-leader:
		case <-again:
		}
	}
}

// Describe returns the witnesses' rows of the status, beside those of peers. votes is the
// leader's word on each server.
func (s *Server) Describe(ctx context.Context, peers []status.Peer, votes map[member.ServerID]string) (rows []status.Peer) {
	for _, w := range s.listWitnesses() {
		p := s.notePresence(w.ServerID)
		row := status.Peer{
			Name: string(w.Name), ServerID: string(w.ServerID), Witness: true, Health: string(member.Dead), Since: p.since,
			Raft: report.RaftPart(s.Store.Status(), w.ServerID), Vote: votes[w.ServerID],
		}
		if at := s.Tunnels.RemoteAddr(w.ServerID); at != nil {
			row.Address, _, _ = net.SplitHostPort(at.String())
			row.Health = string(member.Alive)
		}
		ctx, cancel := context.WithTimeout(ctx, askWithin)
		if c, answers := s.Store.ConditionOf(ctx, w.ServerID); answers {
			own := raftstore.Condition{Full: c.Full, DiskError: c.DiskError, Free: c.Free, Size: c.Size, LogEnd: c.LogEnd}
			report.DescribeStore(&row, w.ServerID, map[member.ServerID]raftstore.Condition{w.ServerID: own})
			for _, full := range peers {
				if full.Answers && !slices.Contains(c.Reached, member.ServerID(full.ServerID)) {
					row.Unreached = append(row.Unreached, full.Name)
				}
			}
		}
		cancel()
		rows = append(rows, row)
	}
	return rows
}

// ThroughTunnels has n reach witnesses, which cannot be dialed.
func ThroughTunnels(n raftstore.Network, t *link.Tunnels, proto link.Protocol) raftstore.Network {
	direct := n.Dial
	n.Dial = func(ctx context.Context, id member.ServerID, address string) (net.Conn, error) {
		if id.IsWitness() {
			return t.Dial(id, proto)
		}
		return direct(ctx, id, address)
	}
	return n
}

// Drop takes the witness out of the mesh after a theft, and fails for as long as it still
// gets the log: it may be the thief's, who has the keys that seal its entries.
func (s *Server) Drop(ctx context.Context) error {
	if ops := keys.ListDeletes(s.Store.Local(), roster.WitnessKey); len(ops) > 0 {
		if _, err := s.Store.Propose(ctx, store.Txn{Ops: ops}); err != nil {
			return fmt.Errorf("remove the witness: %w", err)
		}
		s.Log.WarnContext(ctx, "the witness was removed with the old keys; join a new one")
	}
	if len(s.listWitnesses()) > 0 {
		return errors.New("the witness is still a server of the store")
	}
	return nil
}

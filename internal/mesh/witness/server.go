package daemon

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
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
	"skein.dev/skein/link"
	"skein.dev/skein/raftstore"
)

// witnessKey holds the witnessRecord. A witness has no Peer: nothing that is done for peers is
// done for it.
const witnessKey = "/skein/witness"

// witnessRecord says which witness the mesh has.
type witnessRecord struct {
	Name     member.Name     `json:"name"`
	ServerID member.ServerID `json:"serverID"`
	// Incarnation is the one whose log it keeps. In another the record is void.
	Incarnation string `json:"incarnation"`
}

// readWitness returns the record of the mesh's witness, the zero value if it has none, and the
// revision of its key.
func readWitness(view store.View, c identity.Cluster) (witnessRecord, store.Revision) {
	var r witnessRecord
	e := view.Get(witnessKey)
	if e == nil {
		return r, 0
	}
	if json.Unmarshal(e.Value, &r) != nil || r.Incarnation != c.Incarnation {
		r = witnessRecord{}
	}
	return r, e.ModRevision
}

const (
	// witnessCheck is how often a peer looks whether its witness is still the mesh's, and there.
	witnessCheck = time.Second
	// witnessAbsence is for how long a witness must be unconnected to count as dead.
	witnessAbsence = 5 * time.Second
	// maxWitnessLookups bounds the reads of the mesh that strangers can cause at a time.
	maxWitnessLookups = 4
)

// witnessServer is a full peer's side of the witness: it takes its tunnel, through which the store
// speaks to it, and has it among the store's members.
type witnessServer struct {
	*peer

	lookups chan struct{} // of maxWitnessLookups

	mu   sync.Mutex // guards seen
	seen map[member.ServerID]presenceSince
}

// presenceSince says whether a witness is connected to this peer, and since when that is so.
type presenceSince struct {
	connected bool
	since     time.Time
}

// authorizeWitness admits whoever has the key that its server id is made of. greetWitness decides
// whether that is the mesh's witness.
func authorizeWitness(r link.Remote) error {
	if r.ServerID != identity.WitnessID(r.Fingerprint) {
		return errUnknownPeer
	}
	return nil
}

// Run serves witnesses until ctx ends. While the mesh has none it only waits.
func (s *witnessServer) Run(ctx context.Context) error {
	l := s.port.Listener(link.Witness)
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	changed := make(chan struct{}, 1)
	var all sync.WaitGroup
	defer all.Wait()
	all.Go(func() { s.signalChanges(ctx, witnessKey, changed) })
	all.Go(func() { s.publishWitnesses(ctx, changed) })
	for {
		conn, err := l.Accept()
		if err != nil {
			return nil // the port has been closed
		}
		if c, ok := conn.(*link.Conn); ok {
			all.Go(func() { s.serveWitness(ctx, c) })
		}
	}
}

// serveWitness greets a witness and keeps its tunnel for as long as the greeting is true. After
// that the witness connects again, and so learns what has changed.
func (s *witnessServer) serveWitness(ctx context.Context, c *link.Conn) {
	defer func() { _ = c.Close() }()
	id := c.RemoteServerID()
	g := s.greetWitness(ctx, id)
	err := errors.Join(c.SetWriteDeadline(time.Now().Add(joinRead)), json.NewEncoder(c).Encode(g), c.SetWriteDeadline(time.Time{}))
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
	s.log.DebugContext(ctx, "the tunnel of a witness has ended", "server", id, "err", s.tunnels.Serve(ctx, c, false))
}

// greetWitness tells a witness where the full peers are, and a stranger nothing but that it is one.
func (s *witnessServer) greetWitness(ctx context.Context, id member.ServerID) identity.WitnessGreeting {
	g := identity.WitnessGreeting{Cluster: s.keyring.Load().Cluster}
	if !s.hasWitness(id) { // it may have joined a moment ago through another peer
		select {
		case s.lookups <- struct{}{}:
			defer func() { <-s.lookups }()
		default:
			return g
		}
		ctx, cancel := context.WithTimeout(ctx, lookupTime)
		defer cancel()
		if _, err := s.store.Current(ctx); !s.hasWitness(id) {
			g.Removed = err == nil
			return g
		}
	}
	g.Welcome, g.Revision, g.Peers = true, int64(s.store.Local().Revision()), s.listForWitness()
	return g
}

// listForWitness returns the full peers on record, nil while they are not known.
func (s *witnessServer) listForWitness() (full []identity.PeerAddress) {
	if !s.membership.records.HasSynced() {
		return nil
	}
	for _, p := range s.membership.listPeers() {
		if p.Spec.Class != v1alpha1.Worker {
			full = append(full, addressOf(*p))
		}
	}
	return full
}

// listWitnesses returns the witness on record, and those that were removed but are still servers of
// the store: until their vote is gone it may be needed.
func (s *witnessServer) listWitnesses() (all []raftstore.Member) {
	r, _ := readWitness(s.store.Local(), s.keyring.Load().Cluster)
	if r.ServerID != "" {
		all = append(all, raftstore.Member{ServerID: r.ServerID, Name: r.Name, Address: "tunnel"})
	}
	st := s.store.Status()
	for _, id := range slices.Concat(st.Voters, st.Nonvoters) {
		if id.IsWitness() && id != r.ServerID {
			all = append(all, raftstore.Member{ServerID: id, Name: member.Name(id), Address: "tunnel", Leaving: true})
		}
	}
	return all
}

func (s *witnessServer) hasWitness(id member.ServerID) bool {
	return slices.ContainsFunc(s.listWitnesses(), func(m raftstore.Member) bool { return m.ServerID == id })
}

// notePresence returns whether a witness is connected now, and since when that is so.
func (s *witnessServer) notePresence(id member.ServerID) presenceSince {
	connected := s.tunnels.RemoteAddr(id) != nil
	s.mu.Lock()
	defer s.mu.Unlock()
	if was, ok := s.seen[id]; !ok || was.connected != connected {
		s.seen[id] = presenceSince{connected, time.Now()}
	}
	return s.seen[id]
}

// publishWitnesses has the witnesses among the store's members until ctx ends. changed tells of
// changes of the record.
func (s *witnessServer) publishWitnesses(ctx context.Context, changed <-chan struct{}) {
	var had time.Time // a witness: one that was just removed may yet become a server
	for {
		leader, all := s.store.LeaderChanged(), s.listWitnesses()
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
		s.membership.setWitnesses(all)
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-leader:
		case <-again:
		}
	}
}

// describeWitnesses returns the witnesses' rows of the status, beside those of peers. votes is the
// leader's word on each server.
func (s *witnessServer) describeWitnesses(ctx context.Context, peers []status.Peer, votes map[member.ServerID]string) (rows []status.Peer) {
	for _, w := range s.listWitnesses() {
		p := s.notePresence(w.ServerID)
		row := status.Peer{
			Name: string(w.Name), ServerID: string(w.ServerID), Witness: true, Health: string(member.Dead), Since: p.since,
			Raft: raftPart(s.store.Status(), w.ServerID), Vote: votes[w.ServerID],
		}
		if at := s.tunnels.RemoteAddr(w.ServerID); at != nil {
			row.Address, _, _ = net.SplitHostPort(at.String())
			row.Health = string(member.Alive)
		}
		ctx, cancel := context.WithTimeout(ctx, patience/2)
		if c, answers := s.store.ConditionOf(ctx, w.ServerID); answers {
			own := raftstore.Condition{Full: c.Full, DiskError: c.DiskError, Free: c.Free, Size: c.Size, LogEnd: c.LogEnd}
			describeStore(&row, w.ServerID, map[member.ServerID]raftstore.Condition{w.ServerID: own})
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

// listWitnessKeys returns the secrets under which entries pass through a witness. They are those of
// one incarnation: another has other entries at the same places in its log.
func (p *peer) listWitnessKeys() (keys [][]byte) {
	k := p.keyring.Load()
	for _, sealing := range k.SealingKeys() {
		mac := hmac.New(sha256.New, sealing.Key)
		_, _ = mac.Write([]byte("skein witness " + k.Cluster.Incarnation)) // cannot fail
		keys = append(keys, mac.Sum(nil))
	}
	return keys
}

// throughTunnels has n reach witnesses, which cannot be dialed.
func throughTunnels(n raftstore.Network, t *link.Tunnels, proto link.Protocol) raftstore.Network {
	direct := n.Dial
	n.Dial = func(ctx context.Context, id member.ServerID, address string) (net.Conn, error) {
		if id.IsWitness() {
			return t.Dial(id, proto)
		}
		return direct(ctx, id, address)
	}
	return n
}

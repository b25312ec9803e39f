package raftstore

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
	"skein.dev/skein/internal/lib/change"
	"skein.dev/skein/raftstore/decide"
)

// Member is a full peer as the daemon knows it from its Peer record and from
// gossip.
type Member = decide.Member

// membership knows which peers belong to the store: from the daemon, which
// replaces its list with each change, and from raft's configuration.
type membership struct {
	self Member

	mu         sync.Mutex // guards the fields below
	known      map[member.ServerID]Member
	losses     decide.Losses
	raft       *raft.Raft // nil until it runs
	leavesVote bool       // this peer stops, and another is to vote in its place
	changed    change.Signal
}

func newMembership(self Member) *membership {
	return &membership{self: self, known: map[member.ServerID]Member{}, losses: decide.Losses{}}
}

// SetMembers replaces what the store knows of the full peers. The caller passes
// all of them, and does so again after each change.
func (s *Store) SetMembers(all []Member) {
	m := s.members
	m.mu.Lock()
	defer m.mu.Unlock()
	next := make(map[member.ServerID]Member, len(all))
	for _, one := range all {
		next[one.ServerID] = one
	}
	if maps.EqualFunc(next, m.known, Member.Equal) {
		return
	}
	m.known = next
	m.losses.Record(all, time.Now())
	m.signalLocked()
}

// listWaiting returns the peers that were lost lately and have yet to show that they stay.
func (m *membership) listWaiting(now time.Time) map[member.ServerID]bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.losses.Waiting(now)
}

func (m *membership) signalLocked() {
	m.changed.Notify()
}

func (m *membership) setRaft(r *raft.Raft) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.raft = r
}

// giveUpVote has the leader, which is this peer, find another to vote in its
// place.
func (m *membership) giveUpVote() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.leavesVote = true
	m.signalLocked()
}

func (m *membership) givesUpVote() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.leavesVote
}

// nextChange returns a channel that is closed at the next SetMembers or
// giveUpVote.
func (m *membership) nextChange() <-chan struct{} {
	return m.changed.Next()
}

// listMembers returns the members sorted by server id, this peer among them.
func (m *membership) listMembers() []Member {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := slices.Collect(maps.Values(m.known))
	if _, ok := m.known[m.self.ServerID]; !ok {
		out = append(out, m.self)
	}
	slices.SortFunc(out, func(a, b Member) int { return cmp.Compare(a.ServerID, b.ServerID) })
	return out
}

// raftServers returns raft's present configuration.
func (m *membership) raftServers() []raft.Server {
	m.mu.Lock()
	r := m.raft
	m.mu.Unlock()
	if r == nil {
		return nil
	}
	f := r.GetConfiguration()
	if f.Error() != nil {
		return nil
	}
	return f.Configuration().Servers
}

// isAllowed reports whether messages of a peer are accepted: it is a member that
// does not leave, or in the raft configuration.
//
// A peer that is neither is a stranger, or was admitted after the end of this
// replica's log: a joiner has read no record yet, and a peer that was cut off may
// have missed all. While a leader is heard, the log is current, and only that
// leader itself may be missing from it. While there is none, all peers are accepted
// whose certificate the connection has verified, for one of them may be the only
// way to the rest of the log. Raft asks for no more (Raft thesis, 4.1).
func (m *membership) isAllowed(id member.ServerID) bool {
	m.mu.Lock()
	one, known := m.known[id]
	r := m.raft
	m.mu.Unlock()
	if known && !one.Leaving {
		return true
	}
	if slices.ContainsFunc(m.raftServers(), func(s raft.Server) bool { return s.ID == raft.ServerID(id) }) {
		return true
	}
	if known {
		return false
	}
	if r == nil {
		return true
	}
	_, leader := r.LeaderWithID()
	return leader == "" || leader == raft.ServerID(id)
}

// addressOf returns where to dial a peer: the address that the daemon knows, else
// the one in raft's configuration.
func (m *membership) addressOf(id member.ServerID) (string, bool) {
	m.mu.Lock()
	one, ok := m.known[id]
	m.mu.Unlock()
	if ok && one.Address != "" {
		return one.Address, true
	}
	for _, s := range m.raftServers() {
		if s.ID == raft.ServerID(id) {
			_, addr, ok := splitAddress(s.Address)
			return addr, ok
		}
	}
	return "", false
}

// ServerAddr implements [raft.ServerAddressProvider].
func (m *membership) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	addr, ok := m.addressOf(member.ServerID(id))
	if !ok {
		return "", errUnreachable
	}
	return raftAddress(member.ServerID(id), addr), nil
}

// voterIDs returns the servers that count for a majority.
func (m *membership) voterIDs() []member.ServerID {
	var out []member.ServerID
	for _, s := range m.raftServers() {
		if s.Suffrage == raft.Voter {
			out = append(out, member.ServerID(s.ID))
		}
	}
	return out
}

// nameOf returns the name of the peer with a server id.
func (m *membership) nameOf(id member.ServerID) (member.Name, bool) {
	for _, one := range m.listMembers() {
		if one.ServerID == id {
			return one.Name, true
		}
	}
	return "", false
}

// nameOrID returns the name of a peer for messages to users, or its server id if no
// name is known.
func (m *membership) nameOrID(id member.ServerID) string {
	if name, _ := m.nameOf(id); name != "" { // a server without a record is a member without a name
		return string(name)
	}
	return string(id)
}

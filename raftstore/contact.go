package raftstore

import (
	"sync"
	"time"

	"skein.dev/skein/api/member"
)

// lastCalls has the time of each server's last call to this one.
type lastCalls struct {
	mu sync.Mutex // guards at
	at map[member.ServerID]time.Time
}

func (c *lastCalls) recordCall(from member.ServerID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.at == nil {
		c.at = map[member.ServerID]time.Time{}
	}
	c.at[from] = time.Now()
}

func (c *lastCalls) findLast(from member.ServerID) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.at[from]
}

// LastContacts returns when this peer last heard from those that it should hear from all the time,
// the zero time for never, and whether it leads. The leader hears from every full peer, by its
// reports and its linearizable reads; a follower from the leader. It sends nothing.
func (s *Store) LastContacts() (contacts map[member.Name]time.Time, leads bool) {
	contacts = map[member.Name]time.Time{}
	if s.term.Load() == nil {
		if id := s.leader.leaderID(); id != s.cfg.ServerID {
			if name, ok := s.members.nameOf(id); ok {
				contacts[name] = s.raft.LastContact()
			}
		}
		return contacts, false
	}
	for _, m := range s.members.listMembers() {
		if m.ServerID != s.cfg.ServerID && m.Name != "" && !m.ServerID.IsWitness() {
			contacts[m.Name] = s.calls.findLast(m.ServerID)
		}
	}
	return contacts, true
}

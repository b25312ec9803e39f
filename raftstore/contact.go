package raftstore

import (
	"sync"
	"time"

	"skein.dev/skein/api/member"
)

// lastCalls has what each server's last calls to this one have shown.
type lastCalls struct {
	mu sync.Mutex // guards of
	of map[member.ServerID]member.Contact
}

func (c *lastCalls) recordCall(from member.ServerID, kind callKind) {
	c.updateContact(from, func(contact *member.Contact) {
		if contact.Heard = time.Now(); kind == callReadIndex {
			contact.Read = contact.Heard
		}
	})
}

func (c *lastCalls) recordFrozen(from member.ServerID, frozen bool) {
	c.updateContact(from, func(contact *member.Contact) { contact.Frozen = frozen })
}

func (c *lastCalls) updateContact(from member.ServerID, change func(*member.Contact)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.of == nil {
		c.of = map[member.ServerID]member.Contact{}
	}
	contact := c.of[from]
	change(&contact)
	c.of[from] = contact
}

func (c *lastCalls) findContact(from member.ServerID) member.Contact {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.of[from]
}

// LastContacts returns the contacts with the peers that this one should hear from all the time, and
// whether it leads. The leader hears from every full peer, by its reports and its linearizable
// reads; a follower from the leader, of which it knows only Address and Heard. It sends nothing.
func (s *Store) LastContacts() (contacts map[member.Name]member.Contact, leads bool) {
	contacts = map[member.Name]member.Contact{}
	if s.term.Load() == nil {
		if id := s.leader.leaderID(); id != s.cfg.ServerID {
			if name, ok := s.members.nameOf(id); ok {
				address, _ := s.members.addressOf(id)
				contacts[name] = member.Contact{Address: address, Heard: s.raft.LastContact()}
			}
		}
		return contacts, false
	}
	for _, m := range s.members.listMembers() {
		if m.ServerID != s.cfg.ServerID && m.Name != "" && !m.ServerID.IsWitness() {
			contact := s.calls.findContact(m.ServerID)
			contact.Address, _ = s.members.addressOf(m.ServerID)
			contacts[m.Name] = contact
		}
	}
	return contacts, true
}

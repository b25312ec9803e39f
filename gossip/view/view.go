// Package view decides which state each peer is in: it merges the reports of gossip,
// the announcements of peers that stop, the results of direct probes and the list of
// peers on record.
//
// Its invariant: a peer becomes Dead only when gossip has lost it and several
// probes in a row reached neither its daemon nor its guard, and is back only
// when it answers one; and what is decided depends on nothing but the events and
// times given to Step.
package view

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"skein.dev/skein/api/member"
)

// Member describes a peer apart from its health.
type Member struct {
	Name      member.Name
	ServerID  member.ServerID
	Addresses []netip.Addr // the first is the one that is probed
	Port      uint16       // the one port
	Zone      string
	Version   string
	// Boot differs between two starts of a peer's daemon.
	Boot string
	// Worker says that the machine does not gossip: its connection to this peer stands for
	// that.
	Worker bool
}

// Event is something that happened.
type Event interface{ isEvent() }

// The events.
type (
	// Joined says that gossip holds the member for alive, newly or with changed data.
	Joined struct{ Member Member }
	// Lost says that gossip has given the member up, in the start of its daemon that Boot
	// names; empty: in the last one.
	Lost struct {
		Name member.Name
		Boot string
	}
	// Announced says that a peer's daemon has announced that it stops.
	Announced struct {
		Name member.Name
		Boot string
		What Announcement
	}
	// Probed is the outcome of a Plan's probe.
	Probed struct {
		Name   member.Name
		Round  uint64 // of the Probe whose result this is
		Daemon bool   // the daemon answered on a peer link, as the wanted server id
		Guard  bool   // the machine's guard answered
		// Refused says that the connection was refused: the machine runs, its daemon does not.
		Refused bool
		// Crashing is for how long the daemon has not stayed up, as its guard says; 0: it does.
		Crashing time.Duration
	}
	// Doubted says that the peer may be gone, for example because a raft link broke.
	Doubted struct{ Name member.Name }
	// Recorded is the whole list of peers on record.
	Recorded struct{ Members []Member }
	// Called says that a call came in the name of Member from its addresses: a hint
	// where to look for a peer that was lost.
	Called struct{ Member Member }
	// Ticked says that the time of Next has come.
	Ticked struct{}
)

func (Joined) isEvent()    {}
func (Lost) isEvent()      {}
func (Announced) isEvent() {}
func (Probed) isEvent()    {}
func (Doubted) isEvent()   {}
func (Recorded) isEvent()  {}
func (Called) isEvent()    {}
func (Ticked) isEvent()    {}

// Announcement is the reason that a daemon gives before it stops on purpose.
type Announcement string

// The announcements.
const (
	Leaving    Announcement = "leaving"
	Restarting Announcement = "restarting"
)

// Plan lists the effects of a step, for the caller to carry out.
type Plan struct {
	// Changed says that Peers differs from before.
	Changed bool
	// Probe are those to probe now, daemon and guard; each is answered by one Probed.
	Probe []Probe
	// Rejoin are those that answer although gossip has lost them.
	Rejoin []Member
}

// Probe asks for one probe. The round tells its result from that of an earlier one
// that is still under way.
type Probe struct {
	Member
	Round uint64
}

// Timing are the machine's times; zero means the default in brackets.
type Timing struct {
	// Confirmations is how many failed probes in a row make a lost peer dead [2].
	Confirmations int
	// Retry is the wait between probes of a suspect [300 ms].
	Retry time.Duration
	// Recheck is the wait between probes of a stopped or restarting peer, and the first
	// of a dead one [1 s]; a dead peer's waits double up to MaxRecheck [5 s], which is also
	// the wait for one that has left and is still on record.
	Recheck, MaxRecheck time.Duration
	// Forget is how long a peer that left and is on no record stays in sight [1 min].
	Forget time.Duration
}

// Machine holds the states of all peers as one peer sees them. It is not safe for
// concurrent use.
//
//	from                   when                                              to
//	Alive                  gossip loses it                                   Suspect
//	any but Left           a probe finds the daemon                          Alive
//	any but Stopped, Left  gossip has lost it, a probe finds only the guard  Restarting
//	Suspect, Restarting    Confirmations probes in a row find neither        Dead
//	any                    it announces that it stops and comes back         Stopped
//	Stopped                StopGrace has passed                              Restarting
//	any                    it announces that it leaves for good              Left
type Machine struct {
	self      member.Name
	timing    Timing
	peers     map[member.Name]*trackedPeer
	lastRound uint64 // probes asked for so far
}

// trackedPeer holds all that decides about one peer.
type trackedPeer struct {
	Member
	state             member.State
	since             time.Time
	lastAlive         time.Time    // when it was last Alive, if it is not
	inGossip          bool         // gossip holds it for alive
	recorded          bool         // it is on record
	recordedAddresses []netip.Addr // its addresses there; what gossip or a call told later is newer
	claimed           *Member      // it with the addresses it called from, if they are others; to be probed next
	probedClaim       *Member      // the claim that the round under way probes; nil: the round is of Member
	announcedBoot     string       // the boot that announced that it stops
	announcement      Announcement // what it announced
	failedProbes      int          // probes in a row that reached neither daemon nor guard
	rechecks          uint         // probes since it is dead
	probeRound        uint64       // the round under way; 0: none
	nextProbe         time.Time    // of the next probe; zero: none
	overdue           bool         // its restart has been reported as overdue
	crashing          bool         // its guard says that the daemon does not stay up
}

// New returns a machine that knows only self.
func New(self Member, t Timing, now time.Time) *Machine {
	if t.Confirmations == 0 {
		t.Confirmations = 2
	}
	def := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	def(&t.Retry, 300*time.Millisecond)
	def(&t.Recheck, time.Second)
	def(&t.MaxRecheck, 5*time.Second)
	def(&t.Forget, time.Minute)
	m := &Machine{self: self.Name, timing: t, peers: make(map[member.Name]*trackedPeer)}
	m.peers[self.Name] = &trackedPeer{Member: self, state: member.Alive, since: now, inGossip: true}
	return m
}

// Peers returns all peers in sight, sorted by name.
func (m *Machine) Peers() []member.Peer {
	var out []member.Peer
	for _, name := range m.sortedNames() {
		e := m.peers[name]
		out = append(out, member.Peer{
			Name: e.Name, ServerID: e.ServerID, Addresses: slices.Clone(e.Addresses),
			Zone: e.Zone, Version: e.Version, Worker: e.Worker, State: e.state, Since: e.since, Seen: e.lastAlive,
		})
	}
	return out
}

// Reachable returns the other peers that gossip and are not known to be gone, sorted by
// name.
func (m *Machine) Reachable() []Member {
	var out []Member
	for _, name := range m.sortedNames() {
		e := m.peers[name]
		if name != m.self && !e.Worker && (e.state == member.Alive || e.state == member.Suspect) && len(e.Addresses) > 0 {
			out = append(out, e.Member)
		}
	}
	return out
}

// Missing reports whether gossip has lost a peer that is on record and has not left.
func (m *Machine) Missing() bool {
	for _, e := range m.peers {
		if e.recorded && !e.inGossip && !e.Worker && e.state != member.Left && e.Name != m.self {
			return true
		}
	}
	return false
}

// Next returns the time at which Step needs a Ticked; zero: not before another event.
func (m *Machine) Next() time.Time {
	var next time.Time
	earliest := func(t time.Time) {
		if !t.IsZero() && (next.IsZero() || t.Before(next)) {
			next = t
		}
	}
	for _, e := range m.peers {
		if e.probeRound == 0 {
			earliest(e.nextProbe)
		}
		switch {
		case e.state == member.Stopped:
			earliest(e.since.Add(member.StopGrace))
		case e.state == member.Restarting && !e.overdue:
			earliest(e.since.Add(member.RestartGrace))
		}
		if e.state == member.Left && !e.recorded {
			earliest(e.since.Add(m.timing.Forget))
		}
	}
	return next
}

func (m *Machine) sortedNames() []member.Name { return slices.Sorted(maps.Keys(m.peers)) }

package view

import (
	"slices"
	"time"

	"skein.dev/skein/api/member"
)

// Step takes one event at the time now, which must not run backwards.
func (m *Machine) Step(ev Event, now time.Time) Plan {
	var p Plan
	switch ev := ev.(type) {
	case Joined:
		m.handleJoined(ev.Member, now, &p)
	case Lost:
		m.handleLost(ev, now, &p)
	case Announced:
		m.handleAnnounced(ev, now, &p)
	case Probed:
		m.handleProbed(ev, now, &p)
	case Doubted:
		if e := m.findOtherPeer(ev.Name); e != nil && e.state == member.Alive {
			e.nextProbe = now
		}
	case Recorded:
		m.handleRecorded(ev.Members, now, &p)
	case Called:
		m.handleCalled(ev.Member, now)
	case Ticked:
	}
	m.runTimers(now, &p)
	return p
}

// handleJoined takes in that gossip reaches a peer, newly or with changed data.
func (m *Machine) handleJoined(mem Member, now time.Time, p *Plan) {
	if mem.Name == m.self {
		return
	}
	e := m.peers[mem.Name]
	if e == nil {
		e = &trackedPeer{Member: mem, since: now}
		m.peers[mem.Name] = e
		p.Changed = true
	}
	if e.announcedBoot != "" && e.announcedBoot == mem.Boot {
		// Gossip repeats a daemon that has said it stops, or has been overtaken by what it said.
		if e.Boot != mem.Boot {
			e.Member = mem
			m.applyAnnouncement(e, now, p)
		}
		return
	}
	// A new start without a goodbye before it was a crash: its guard knows
	// whether it was one of many.
	crashed := e.Boot != "" && e.Boot != mem.Boot && e.announcedBoot == ""
	if !sameMember(e.Member, mem) {
		e.Member = mem
		p.Changed = true
	}
	e.inGossip, e.announcedBoot, e.claimed = true, "", nil
	switch e.state {
	case member.Dead, member.Restarting, member.Stopped:
		// This may be an old packet that was recorded and sent again: a peer that was gone
		// is back only when it answers a probe, and one that began before does not count.
		e.probeRound, e.probedClaim, e.nextProbe = 0, nil, now
		return
	case member.Alive, member.Suspect, member.Left:
	}
	if !e.crashing {
		m.setState(e, member.Alive, now, p)
	}
	if crashed {
		e.nextProbe = now
	}
}

// handleCalled has a lost peer probed at the addresses from which it calls. An attacker
// can repeat a call, so calls never delay the probes that decide whether a peer is dead:
// those go on at their pace, and one at a time.
func (m *Machine) handleCalled(mem Member, now time.Time) {
	e := m.findOtherPeer(mem.Name)
	if e == nil || e.ServerID != mem.ServerID || e.inGossip || e.state == member.Left {
		return
	}
	if !slices.Equal(e.Addresses, mem.Addresses) || e.Port != mem.Port {
		claim := e.Member
		claim.Addresses, claim.Port = mem.Addresses, mem.Port
		e.claimed = &claim
		return
	}
	if e.state != member.Suspect { // which is probed often enough
		e.rechecks, e.nextProbe = 0, now
	}
}

// handleLost takes in that gossip has given a peer up: only probes find it dead.
func (m *Machine) handleLost(lost Lost, now time.Time, p *Plan) {
	e := m.findOtherPeer(lost.Name)
	if e == nil || lost.Boot != "" && e.Boot != "" && lost.Boot != e.Boot {
		return // a full peer that came back as a worker is missed by gossip, and by nobody else
	}
	e.inGossip = false
	if e.state == member.Alive {
		m.setState(e, member.Suspect, now, p)
	}
}

// handleAnnounced notes that the daemon of that boot stops on purpose.
func (m *Machine) handleAnnounced(a Announced, now time.Time, p *Plan) {
	e := m.findOtherPeer(a.Name)
	if e == nil {
		return
	}
	e.announcedBoot, e.announcement = a.Boot, a.What
	if e.state == member.Alive && !e.inGossip {
		e.Boot = a.Boot // a probe has found this start before gossip told of it
	}
	if e.Boot == "" || a.Boot == e.Boot { // else it is of an earlier start, or of one that gossip has not told of yet
		m.applyAnnouncement(e, now, p)
	}
}

// applyAnnouncement sets the state that the peer has announced: Left or Stopped.
func (m *Machine) applyAnnouncement(e *trackedPeer, now time.Time, p *Plan) {
	p.Changed = true
	if e.announcement == Leaving {
		e.inGossip = false
		m.setState(e, member.Left, now, p)
		return
	}
	m.setState(e, member.Stopped, now, p)
}

// handleProbed takes in the result of the probe that is under way.
func (m *Machine) handleProbed(r Probed, now time.Time, p *Plan) {
	e := m.findOtherPeer(r.Name)
	if e == nil || e.probeRound == 0 || e.probeRound != r.Round {
		return
	}
	e.probeRound = 0
	if claim := e.probedClaim; claim != nil {
		e.probedClaim = nil
		if e.inGossip || !r.Daemon && !r.Guard {
			return // gossip knows better, or it is not there: nothing is said of where it was
		}
		e.Addresses, e.Port = claim.Addresses, claim.Port
		p.Changed = true
	}
	e.crashing = r.Crashing > 0 && e.state != member.Left // only gossip brings that back, and tells it once
	if r.Daemon || r.Guard {
		e.failedProbes = 0
	}
	switch {
	case e.state == member.Left:
		// It may have started again, and gossip may have missed us with that news. The exchange tells which start it is.
		if r.Daemon && !e.Worker {
			p.Rejoin = append(p.Rejoin, e.Member)
		}
	case e.crashing:
		// The daemon may answer right now, but nothing can rely on it until it stays up.
		if e.state != member.Restarting {
			m.setState(e, member.Restarting, now, p)
			e.since = now.Add(-r.Crashing)
		}
	case r.Daemon && e.state == member.Stopped && e.announcedBoot == e.Boot: // it is on its way out
	case r.Daemon:
		m.setState(e, member.Alive, now, p)
		if !e.inGossip && !e.Worker { // a worker connects again by itself
			p.Rejoin = append(p.Rejoin, e.Member)
		}
	case e.state == member.Stopped && (r.Guard || r.Refused):
		e.failedProbes = 0 // as it said: the machine runs, the daemon is away
	case r.Guard && e.inGossip && e.state != member.Restarting:
		// Gossip still hears the daemon: it is slow rather than gone.
		m.setState(e, member.Suspect, now, p)
	case r.Guard:
		m.setState(e, member.Restarting, now, p)
	default:
		e.failedProbes++
		m.countFailedProbe(e, now, p)
	}
	m.scheduleProbe(e, now)
}

// countFailedProbe decides about a peer of which neither daemon nor guard answered: it
// is Dead after Confirmations such probes, unless gossip still reaches it.
func (m *Machine) countFailedProbe(e *trackedPeer, now time.Time, p *Plan) {
	switch {
	case e.state == member.Dead:
		e.rechecks++
	case e.failedProbes >= m.timing.Confirmations && (!e.inGossip || e.announcedBoot != ""):
		m.setState(e, member.Dead, now, p)
	case e.state == member.Stopped: // one probe may get lost
	default:
		m.setState(e, member.Suspect, now, p)
	}
}

// handleRecorded takes in the list of Peer objects: new ones are probed, those that are
// gone from it are forgotten unless gossip reaches them.
func (m *Machine) handleRecorded(members []Member, now time.Time, p *Plan) {
	onRecord := make(map[member.Name]bool)
	for _, mem := range members {
		onRecord[mem.Name] = true
		if mem.Name == m.self {
			continue
		}
		e := m.peers[mem.Name]
		switch {
		case e == nil:
			e = &trackedPeer{Member: mem}
			m.peers[mem.Name] = e
			m.setState(e, member.Suspect, now, p)
		case e.ServerID != mem.ServerID && !e.inGossip && e.state == member.Stopped:
			// It has said that it comes back, and does so as a full peer that was a worker, or the
			// other way round: its pods run on meanwhile.
			mem.Boot, mem.Version = e.Boot, e.Version
			e.Member, p.Changed = mem, true
		case e.ServerID != mem.ServerID && !e.inGossip:
			// The name belongs to a new data directory: nothing known of the old one counts.
			e = &trackedPeer{Member: mem}
			m.peers[mem.Name] = e
			m.setState(e, member.Suspect, now, p)
		case !e.inGossip && !slices.Equal(e.recordedAddresses, mem.Addresses) && !slices.Equal(e.Addresses, mem.Addresses):
			e.Addresses, e.Port, e.failedProbes = mem.Addresses, mem.Port, 0
			p.Changed = true
		}
		e.recorded, e.recordedAddresses = true, mem.Addresses
	}
	for _, name := range m.sortedNames() {
		e := m.peers[name]
		if name == m.self || onRecord[name] {
			continue
		}
		e.recorded = false
		if !e.inGossip && e.state != member.Left && e.state != member.Alive {
			delete(m.peers, name)
			p.Changed = true
		}
	}
}

// runTimers applies the grace periods that have ended by now and starts the probes that
// are due.
func (m *Machine) runTimers(now time.Time, p *Plan) {
	for _, name := range m.sortedNames() {
		e := m.peers[name]
		if e.state == member.Stopped && !now.Before(e.since.Add(member.StopGrace)) {
			// It has not come back as it said: its absence has lasted since then.
			since := e.since
			m.setState(e, member.Restarting, now, p)
			e.since, e.nextProbe = since, now
		}
		if e.state == member.Restarting && !e.overdue && !now.Before(e.since.Add(member.RestartGrace)) {
			e.overdue = true
			p.Changed = true
		}
		if e.state == member.Left && !e.recorded && !now.Before(e.since.Add(m.timing.Forget)) {
			delete(m.peers, name)
			p.Changed = true
			continue
		}
		m.startProbe(e, now, p)
	}
}

// startProbe probes e if a probe is due, else at the addresses that a call claimed for
// it. In this order no number of forged calls delays the probes that count.
func (m *Machine) startProbe(e *trackedPeer, now time.Time, p *Plan) {
	if e.probeRound != 0 {
		return
	}
	at := e.Member
	switch {
	case !e.nextProbe.IsZero() && !now.Before(e.nextProbe):
		e.nextProbe = time.Time{}
	case e.claimed != nil:
		at, e.probedClaim, e.claimed = *e.claimed, e.claimed, nil
	default:
		return
	}
	m.lastRound++
	e.probeRound = m.lastRound
	p.Probe = append(p.Probe, Probe{Member: at, Round: m.lastRound})
}

// setState moves e to state s and schedules its first probe there.
func (m *Machine) setState(e *trackedPeer, s member.State, now time.Time, p *Plan) {
	if e.state == s {
		m.scheduleProbe(e, now)
		return
	}
	if e.state == member.Alive {
		e.lastAlive = now
	}
	e.state, e.since, e.overdue = s, now, false
	p.Changed = true
	switch s {
	case member.Suspect:
		e.nextProbe = now
		return
	case member.Alive:
		e.failedProbes = 0
	case member.Dead:
		e.rechecks = 0
	case member.Stopped, member.Restarting, member.Left:
	}
	m.scheduleProbe(e, now)
}

// scheduleProbe sets the next probe of e by its state.
func (m *Machine) scheduleProbe(e *trackedPeer, now time.Time) {
	if e.probeRound != 0 && e.probedClaim == nil {
		return // its outcome schedules
	}
	var wait time.Duration
	switch e.state {
	case member.Suspect:
		wait = m.timing.Retry
	case member.Stopped, member.Restarting:
		wait = m.timing.Recheck
	case member.Dead:
		wait = min(m.timing.Recheck<<min(e.rechecks, 10), m.timing.MaxRecheck)
	case member.Alive:
		if !e.inGossip {
			wait = m.timing.Recheck // until gossip has it again
		}
	case member.Left:
		if e.recorded && !e.Worker {
			wait = m.timing.MaxRecheck
		}
	}
	e.nextProbe = time.Time{}
	if wait > 0 {
		e.nextProbe = now.Add(wait)
	}
}

// findOtherPeer returns a peer that is not this one, nil if it is not known.
func (m *Machine) findOtherPeer(name member.Name) *trackedPeer {
	if name == m.self {
		return nil
	}
	return m.peers[name]
}

func sameMember(a, b Member) bool {
	return a.Name == b.Name && a.ServerID == b.ServerID && a.Port == b.Port && a.Zone == b.Zone &&
		a.Version == b.Version && a.Boot == b.Boot && a.Worker == b.Worker && slices.Equal(a.Addresses, b.Addresses)
}

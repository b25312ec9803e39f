package decide

import (
	"slices"

	"skein.dev/skein/api/member"
)

// ChangeKind is a kind of change to the raft configuration.
type ChangeKind string

// The changes that raft knows, and the transfer of its leadership.
const (
	AddNonvoter ChangeKind = "add as non-voter"
	Promote     ChangeKind = "promote to voter"
	Demote      ChangeKind = "demote to non-voter"
	Remove      ChangeKind = "remove"
	Transfer    ChangeKind = "transfer leadership"
)

// Change is one change of the raft configuration; the zero value is none.
type Change struct {
	Kind ChangeKind
	ID   member.ServerID
}

// Server is one server of the raft configuration.
type Server struct {
	ID    member.ServerID
	Voter bool
}

// Voters decides which peers vote. Raft takes one change at a time, so the way from the
// present configuration to the wanted one has steps, and Next is asked again
// after each:
//
//	new member → non-voter ─ caught up, and a vote is free → voter
//	voter ─ confirmed dead, or worse than a spare → non-voter
//	any server ─ leaves the mesh → (its vote is replaced) → removed
//
// All peers have the whole state; votes only decide how many of them must be up
// for a write. More than five voters would make each write slower for losses that
// nobody has at once: of five voters any two may be lost together, and once their votes
// are gone another one. A witness votes only where full peers are too few, and never alone.
type Voters struct {
	Members []Member
	Servers []Server // the raft configuration
	Leader  member.ServerID
	// LeaderFrozen says that the leader's program is older than the log: it
	// cannot apply what it commits and should hand over.
	LeaderFrozen bool
	// CaughtUp are the peers whose log is about as long as the leader's.
	CaughtUp map[member.ServerID]bool
	// Waits are peers that were lost lately and have yet to show that they stay:
	// they get no vote, and keep one that they have.
	Waits map[member.ServerID]bool
	// Slow are the peers whose disks are much slower than those of the others. Each
	// write waits for the leader's disk, and for those of half of the other voters.
	Slow map[member.ServerID]bool
	// Max is the most voters wanted, 1, 3 or 5; 0: as many as the mesh can use.
	Max int

	silent map[member.ServerID]bool // voters that have just not answered, though they are not dead
}

// Next returns the one change that brings the configuration nearer to the wanted
// one, or none. It never proposes a configuration of which a majority is not
// alive: such a change could neither be committed nor undone.
func (v Voters) Next() Change {
	if c := v.addMissingServer(); c != (Change{}) {
		return c
	}
	wanted := v.wantedVoters()
	voters := v.voterIDs()
	// The dead lose their vote before others take their place: while both are
	// voters, the newcomer's answer would be needed for a majority, and it may
	// have died a moment ago.
	for _, id := range voters {
		if m, _ := v.findMember(id); m.Dead && id != v.Leader && !slices.Contains(wanted, id) && v.hasMajority(withoutID(voters, id)) {
			if m.Leaving {
				return Change{Remove, id}
			}
			return Change{Demote, id}
		}
	}
	if v.isLeaving(v.Leader) || v.LeaderFrozen || v.Slow[v.Leader] {
		if to := v.chooseTransferee(voters); to != "" {
			return Change{Transfer, to}
		}
	}
	for _, id := range wanted {
		if !slices.Contains(voters, id) && v.hasMajority(append(slices.Clone(voters), id)) {
			return Change{Promote, id}
		}
	}
	for _, s := range v.Servers {
		if s.ID != v.Leader && v.isLeaving(s.ID) && v.hasMajority(withoutID(voters, s.ID)) {
			return Change{Remove, s.ID}
		}
	}
	for _, id := range slices.Backward(v.rankServers(voters)) { // the least worth keeping first
		if id != v.Leader && !slices.Contains(wanted, id) && v.hasMajority(withoutID(voters, id)) {
			return Change{Demote, id}
		}
	}
	return Change{}
}

// NextConfirmed is Next after answers has confirmed the peers on which the change
// relies. Those that are to become voters: their last reports may be a second old, and
// a promotion that its own subject does not acknowledge can stop a mesh of two. And the
// voters that are left where one goes: a machine that only restarts is not dead, but
// helps no majority.
func (v Voters) NextConfirmed(answers func(member.ServerID) bool) Change {
	v.silent = map[member.ServerID]bool{}
	for {
		c := v.Next()
		if c == (Change{}) {
			return c
		}
		all := true
		voters := v.voterIDs()
		if c.Kind == Demote || c.Kind == Remove {
			for _, id := range voters {
				if m, _ := v.findMember(id); id != v.Leader && id != c.ID && !m.Dead && !v.silent[id] && !answers(id) {
					v.silent[id], all = true, false
				}
			}
		}
		for _, id := range v.wantedVoters() {
			if !slices.Contains(voters, id) {
				v.CaughtUp[id] = answers(id)
				all = all && v.CaughtUp[id]
			}
		}
		if all {
			return c
		}
	}
}

// addMissingServer adds members to the configuration. Everybody begins as a non-voter:
// a voter without a log would count for a majority that it cannot help to reach
// (Raft thesis, 4.2.1).
func (v Voters) addMissingServer() Change {
	for _, m := range v.Members {
		if !slices.ContainsFunc(v.Servers, func(s Server) bool { return s.ID == m.ServerID }) && v.isLive(m.ServerID) && m.Address != "" {
			return Change{AddNonvoter, m.ServerID}
		}
	}
	return Change{}
}

// chooseTransferee returns the voter to which a leader that leaves, is frozen or has a slow
// disk hands over (Raft thesis, 3.10); empty if none has most of the log. A slow one takes
// over only from a leader that cannot stay.
func (v Voters) chooseTransferee(voters []member.ServerID) member.ServerID {
	mustGo := v.isLeaving(v.Leader) || v.LeaderFrozen
	for _, slow := range []bool{false, true} {
		for _, id := range voters {
			if id != v.Leader && !id.IsWitness() && v.isLive(id) && v.CaughtUp[id] && v.Slow[id] == slow && (mustGo || !slow) {
				return id
			}
		}
	}
	return ""
}

// hasMajority reports whether more than half of voters answer. One that leaves
// the mesh still does, until it is removed.
func (v Voters) hasMajority(voters []member.ServerID) bool {
	up := 0
	for _, id := range voters {
		if m, ok := v.findMember(id); ok && !m.Dead && !v.silent[id] {
			up++
		}
	}
	return up > len(voters)/2
}

func (v Voters) findMember(id member.ServerID) (Member, bool) {
	i := slices.IndexFunc(v.Members, func(m Member) bool { return m.ServerID == id })
	if i < 0 {
		return Member{}, false
	}
	return v.Members[i], true
}

// isLive reports whether a server is a member that is neither dead nor leaving.
func (v Voters) isLive(id member.ServerID) bool {
	m, ok := v.findMember(id)
	return ok && !m.Dead && !m.Leaving
}

func (v Voters) isLeaving(id member.ServerID) bool {
	m, _ := v.findMember(id)
	return m.Leaving
}

func (v Voters) voterIDs() []member.ServerID {
	var out []member.ServerID
	for _, s := range v.Servers {
		if s.Voter {
			out = append(out, s.ID)
		}
	}
	return out
}

func withoutID(ids []member.ServerID, id member.ServerID) []member.ServerID {
	return slices.DeleteFunc(slices.Clone(ids), func(one member.ServerID) bool { return one == id })
}

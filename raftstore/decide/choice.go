package decide

import (
	"cmp"
	"fmt"
	"slices"

	"skein.dev/skein/api/member"
)

// mostVoters is the number of voters of a mesh that is large enough.
const mostVoters = 5

// aim returns how many peers are to vote: an odd number also while peers join, for two
// voters bear no more losses than one, and four no more than three.
func (v Voters) aim() int {
	staying := 0
	for _, s := range v.Servers {
		if !v.isLeaving(s.ID) {
			staying++
		}
	}
	return max(1, min(cmp.Or(v.Max, mostVoters), (staying-1)/2*2+1))
}

// wantedVoters returns the voters to aim at: the best of the voters that live and of the
// peers that may become voters, in the order of [Voters.rankServers].
//
// A dead voter keeps its vote only where that makes an even number odd. So of five voters
// of which two are dead three remain, and may lose one more; and where one of three is
// dead and no peer can take its place, all stays as it is.
func (v Voters) wantedVoters() []member.ServerID {
	aim := v.aim()
	var able, dead []member.ServerID
	kept := 0
	for _, s := range v.Servers {
		switch m, known := v.findMember(s.ID); {
		case m.Leaving, s.ID.IsWitness() && aim < 3:
		case s.Voter && m.Dead:
			dead = append(dead, s.ID)
		case s.Voter: // also one that is no member yet: its record may still be in the log
			able = append(able, s.ID)
			kept++
		case known && !m.Dead && v.CaughtUp[s.ID] && !v.Waits[s.ID]:
			able = append(able, s.ID)
		}
	}
	if !slices.ContainsFunc(able, func(id member.ServerID) bool { return !id.IsWitness() }) {
		able = nil // none of them could lead
	}
	wanted := v.rankServers(able)
	wanted = wanted[:min(aim, len(wanted))]
	if len(wanted)%2 == 0 && len(wanted) < aim && len(dead) > 0 {
		return append(wanted, dead[0])
	}
	if n := len(wanted); n > 2 && n%2 == 0 || n == 2 && kept < 2 { // two wait for the third
		wanted = wanted[:len(wanted)-1]
	}
	return wanted
}

// rankServers orders servers by how much they are wanted as voters: the leader, those that
// live, full peers, those with a disk that is not slow, those in a zone that none before them is
// in, those that vote already; else in the order given.
func (v Voters) rankServers(servers []member.ServerID) []member.ServerID {
	voters := v.voterIDs()
	zones := map[string]bool{}
	rank := func(id member.ServerID) int {
		m, _ := v.findMember(id)
		if id == v.Leader && !m.Leaving {
			return 0
		}
		r := 1
		for i, worse := range []bool{!slices.Contains(voters, id), zones[m.Zone], v.Slow[id], id.IsWitness(), m.Dead || m.Leaving} {
			if worse {
				r += 1 << i
			}
		}
		return r
	}
	rest, out := slices.Clone(servers), make([]member.ServerID, 0, len(servers))
	for len(rest) > 0 {
		best := slices.MinFunc(rest, func(a, b member.ServerID) int { return cmp.Compare(rank(a), rank(b)) })
		m, _ := v.findMember(best)
		zones[m.Zone] = true
		out, rest = append(out, best), withoutID(rest, best)
	}
	return out
}

// Explain returns for each server in a few words whether it votes and, if that is not as
// with all healthy voters, why.
func (v Voters) Explain() map[member.ServerID]string {
	out := map[member.ServerID]string{}
	voters := len(v.voterIDs())
	for _, s := range v.Servers {
		out[s.ID] = v.explainServer(s, voters)
	}
	return out
}

// explainServer returns the JSON field "vote" of a status. Programs compare its values, so they stay as they are.
func (v Voters) explainServer(s Server, voters int) string {
	m, known := v.findMember(s.ID)
	switch {
	case s.Voter && m.Dead:
		return "yes, nobody can replace it"
	case s.Voter:
		return "yes"
	case m.Leaving:
		return "no, it leaves"
	case m.Dead || !known:
		return "no, it is lost"
	case !v.CaughtUp[s.ID]:
		return "no, its log is behind"
	case v.Waits[s.ID]:
		return "no, it has just come back"
	case v.Slow[s.ID]:
		return "no, its disk is slow"
	}
	if voters < cmp.Or(v.Max, mostVoters) {
		return "no, another peer must be there, too" // an even number of voters is no better
	}
	return fmt.Sprintf("no, %d votes are enough", voters)
}

package decide

import (
	"cmp"
	"slices"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/role"
	"skein.dev/skein/raftstore/fsm"
)

// Roles decides which peers hold the roles. A role's life, by what its holder
// reports:
//
//	unassigned ─→ assigned ── reports progress ──→ works ─┐
//	                 │ none within the grace period       │ no progress for the timeout,
//	                 ▼                                    ▼ dead, resigned, or declines it
//	          assigned to another peer, with the next epoch; the old holder is
//	          the last to get the role again for a while
//
// Taking a role from a peer that still works on it does no harm: the store
// refuses writes with the old epoch.
type Roles struct {
	Now       time.Time
	TermStart time.Time // of the present leader
	// Timeout without progress costs a holder its role.
	Timeout time.Duration
	// Grace is the time that a new holder, and each holder under a new leader,
	// has until its first report.
	Grace    time.Duration
	Leader   member.Name
	Peers    []RolePeer
	Holdings map[role.Name]Holding
}

// RolePeer is a full peer that may hold roles.
type RolePeer struct {
	Name member.Name
	Dead bool // confirmed dead, or leaving, or its replica stands still for want of a disk
	// Declines are the roles that it is not given.
	Declines []role.Name
	// ReportsSince is the beginning of its reports without a gap, LastReport the
	// newest; both are zero if it has not reported in this term.
	ReportsSince, LastReport time.Time
}

// Holding is one role's assignment as the leader has observed it.
type Holding struct {
	Assigned     role.Assignment
	Since        time.Time // when this leader first saw the assignment
	LastProgress time.Time // zero: its holder has reported none
	Releases     map[member.Name]Release
}

// Release is the last time that a peer gave a role back or lost it, and the epoch
// that it held.
type Release struct {
	Epoch uint64
	At    time.Time
}

// releasePenalty is the time for which a peer gets a role that it has released
// only if there is no other: it stops, or the role's work panics or hangs there.
const releasePenalty = 30 * time.Second

// Next returns the one assignment to make now, if there is any.
func (r Roles) Next() (fsm.Assign, bool) {
	counts := map[member.Name]int{}
	for _, h := range r.Holdings {
		counts[member.Name(h.Assigned.Holder)]++
	}
	for _, name := range role.All() {
		if r.HolderWorks(name) {
			continue
		}
		h := r.currentHolding(name)
		to := r.chooseHolder(h, counts)
		if to == "" || (string(to) == h.Assigned.Holder && !hasResigned(h)) {
			continue // no peer is better than the present one
		}
		return fsm.Assign{Role: name, Holder: string(to), Epoch: h.Assigned.Epoch}, true
	}
	return r.spreadRoles(counts)
}

// NextLook returns the time until the next holder has been without progress for too long, at
// most limit.
func (r Roles) NextLook(limit time.Duration) time.Duration {
	for _, h := range r.Holdings {
		if left := h.LastProgress.Add(r.Timeout).Sub(r.Now); left > 0 {
			limit = min(limit, left)
		}
	}
	return limit
}

// currentHolding returns the present assignment of a role, the zero one if it has none.
func (r Roles) currentHolding(name role.Name) Holding {
	h := r.Holdings[name]
	h.Assigned.Role = name
	return h
}

// HolderWorks reports whether a role's holder does its work, or may still begin
// to. If it does not, the role's next assignment counts as its [Release].
func (r Roles) HolderWorks(name role.Name) bool {
	h := r.currentHolding(name)
	holder := member.Name(h.Assigned.Holder)
	if holder == "" || !r.isPresent(holder) || hasResigned(h) || r.declinesRole(holder, name) {
		return false
	}
	if r.Now.Sub(h.LastProgress) < r.Timeout {
		return true
	}
	return h.LastProgress.IsZero() && r.Now.Sub(laterTime(h.Since, r.TermStart)) < r.Grace
}

// hasResigned reports whether the present holder gave back the present epoch.
func hasResigned(h Holding) bool {
	last, ok := h.Releases[member.Name(h.Assigned.Holder)]
	return ok && last.Epoch == h.Assigned.Epoch
}

func (r Roles) declinesRole(name member.Name, what role.Name) bool {
	return slices.ContainsFunc(r.Peers, func(p RolePeer) bool { return p.Name == name && slices.Contains(p.Declines, what) })
}

// isPresent reports whether a peer is not dead, and reports or is so early in
// the term that it need not have.
func (r Roles) isPresent(name member.Name) bool {
	i := slices.IndexFunc(r.Peers, func(p RolePeer) bool { return p.Name == name })
	if i < 0 || r.Peers[i].Dead {
		return false
	}
	// Half the time in a new term: peers report to a new leader at once, and its election has
	// taken the other half.
	return name == r.Leader || r.Now.Sub(r.Peers[i].LastReport) < r.Timeout || r.Now.Sub(r.TermStart) < r.Timeout/2
}

// chooseHolder returns the peer to hold a role: one that reports and does not
// decline it, rather not one that just released it, nor its present holder, nor
// one with other roles, nor the store's leader, which has work of its own.
func (r Roles) chooseHolder(h Holding, counts map[member.Name]int) member.Name {
	var able []RolePeer
	for _, p := range r.Peers {
		if !p.Dead && !slices.Contains(p.Declines, h.Assigned.Role) && (p.Name == r.Leader || r.Now.Sub(p.LastReport) < r.Timeout) {
			able = append(able, p)
		}
	}
	if len(able) == 0 {
		return ""
	}
	cost := func(p RolePeer) int {
		c := 0
		if last, ok := h.Releases[p.Name]; ok && r.Now.Sub(last.At) < releasePenalty {
			c += 1000
		}
		if string(p.Name) == h.Assigned.Holder {
			c += 500
		}
		c += 10 * counts[p.Name]
		if p.Name == r.Leader {
			c++
		}
		return c
	}
	best := slices.MinFunc(able, func(x, y RolePeer) int {
		return cmp.Or(cmp.Compare(cost(x), cost(y)), cmp.Compare(x.Name, y.Name))
	})
	return best.Name
}

// spreadRoles moves a role from a peer that holds two or more to one that holds
// none, once both the term and that peer are older than the grace period: a peer
// that comes and goes must not drag the roles with it.
func (r Roles) spreadRoles(counts map[member.Name]int) (fsm.Assign, bool) {
	if r.Now.Sub(r.TermStart) < r.Grace {
		return fsm.Assign{}, false
	}
	for _, p := range r.Peers {
		steady := p.Name == r.Leader ||
			(!p.ReportsSince.IsZero() && r.Now.Sub(p.ReportsSince) >= r.Grace && r.Now.Sub(p.LastReport) < r.Timeout)
		if p.Dead || counts[p.Name] > 0 || !steady || r.releasedRoleRecently(p.Name) {
			continue
		}
		for _, name := range slices.Backward(role.All()) {
			h := r.currentHolding(name)
			if !slices.Contains(p.Declines, name) && counts[member.Name(h.Assigned.Holder)] >= 2 {
				return fsm.Assign{Role: name, Holder: string(p.Name), Epoch: h.Assigned.Epoch}, true
			}
		}
	}
	return fsm.Assign{}, false
}

// releasedRoleRecently reports whether a peer has just given back or lost any role. Then it
// gets no other to make it even: it stops, or works for none.
func (r Roles) releasedRoleRecently(name member.Name) bool {
	for _, h := range r.Holdings {
		if last, ok := h.Releases[name]; ok && r.Now.Sub(last.At) < releasePenalty {
			return true
		}
	}
	return false
}

func laterTime(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

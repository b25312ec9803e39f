package decide

import (
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/store"
	"skein.dev/skein/raftstore/fsm"
)

// Report is the state that each peer sends to the leader every half second. It
// never enters the log, so an idle mesh writes nothing.
type Report struct {
	Last        uint64         `json:"last"` // index in the log
	Applied     uint64         `json:"applied"`
	Revision    store.Revision `json:"revision"`
	Hash        uint64         `json:"hash"` // of the data at Revision and of all before
	Incarnation string         `json:"incarnation,omitempty"`
	Progress    []role.Fence   `json:"progress,omitempty"` // the roles whose work went on since the last report
	Frozen      bool           `json:"frozen,omitempty"`   // its program is older than the log
	Full        bool           `json:"full,omitempty"`     // its disk takes no entry
	// FeatureLevel is the newest that its program understands; missing: an older program.
	FeatureLevel uint32        `json:"featureLevel,omitempty"`
	SyncTime     time.Duration `json:"syncTime,omitempty"`   // that its disk takes for an entry, as a rule
	LatestSync   time.Duration `json:"latestSync,omitempty"` // that it took at least for each of the last few
	Clock        time.Time     `json:"clock,omitzero"`       // on its machine; missing: an older program
	ClockWrong   bool          `json:"clockWrong,omitempty"` // as a leader has told it last
}

// Reports collects the reports that a leader receives in its term. It is safe
// for concurrent use.
type Reports struct {
	mu       sync.Mutex // guards the fields below
	latest   map[member.ServerID]peerReport
	progress map[role.Fence]time.Time
	releases map[role.Name]map[member.Name]Release
	agreedAt map[member.ServerID]store.Revision // the last revision at which its data were the leader's
	diverged map[member.ServerID]bool
}

// peerReport is one peer's newest report.
type peerReport struct {
	Report

	since, receivedAt time.Time // the first without a gap, and this one
	slowSince         time.Time // since when its disk is slower than the others; zero: it is not
	leaderCommit      uint64    // the leader's commit index when it came
}

// NewReports returns an empty collection.
func NewReports() *Reports {
	r := &Reports{}
	r.Clear()
	return r
}

// Clear forgets all reports: a new term begins, and an earlier leader's peers may
// have changed since.
func (r *Reports) Clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.latest = map[member.ServerID]peerReport{}
	r.progress = map[role.Fence]time.Time{}
	r.releases = map[role.Name]map[member.Name]Release{}
	r.agreedAt = map[member.ServerID]store.Revision{}
	r.diverged = map[member.ServerID]bool{}
}

// Add records a report that came at now, when the leader's commit index was
// commit. After a pause of maxGap the peer counts as newly come.
func (r *Reports) Add(from member.ServerID, rep Report, commit uint64, now time.Time, maxGap time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	one := peerReport{Report: rep, since: now, receivedAt: now, leaderCommit: commit}
	if old, ok := r.latest[from]; ok && now.Sub(old.receivedAt) < maxGap {
		one.since, one.slowSince = old.since, old.slowSince
	}
	if !r.isSlowLocked(from, rep.SyncTime) {
		one.slowSince = time.Time{}
	} else if one.slowSince.IsZero() {
		one.slowSince = now
	}
	r.latest[from] = one
	for _, f := range rep.Progress {
		r.progress[f] = now
	}
}

// Release records that a peer no longer holds the role with the epoch in f: it gave it
// back, or the leader took it away.
func (r *Reports) Release(f role.Fence, holder member.Name, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.releases[f.Role] == nil {
		r.releases[f.Role] = map[member.Name]Release{}
	}
	r.releases[f.Role][holder] = Release{Epoch: f.Epoch, At: now}
}

// MaxLag bounds the entries that a log may be behind the leader's commit index and
// still count as caught up: raft sends so many in a few messages.
const MaxLag = 256

// CaughtUp returns the peers whose last report is younger than maxAge and whose
// log is about as long as the leader's.
func (r *Reports) CaughtUp(now time.Time, maxAge time.Duration) map[member.ServerID]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := map[member.ServerID]bool{}
	for id, one := range r.latest {
		out[id] = now.Sub(one.receivedAt) < maxAge && one.Last+MaxLag >= one.leaderCommit && one.Applied > 0 && !one.Frozen
	}
	return out
}

// LeastApplied returns the highest index that all of the servers have reported as applied in
// this term.
func (r *Reports) LeastApplied(servers []member.ServerID) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	least := uint64(math.MaxUint64)
	for _, id := range servers {
		least = min(least, r.latest[id].Applied)
	}
	return least
}

// Silent returns the voters that have not reported to the leader for timeout. The
// time counts only while the leader itself was running, as its own reports
// prove: after it was stopped, or has begun to lead, all voters have the whole
// timeout again.
func (r *Reports) Silent(voters []member.ServerID, leader member.ServerID, termStart, now time.Time, timeout time.Duration) map[member.ServerID]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	listening := laterTime(termStart, r.latest[leader].since)
	out := map[member.ServerID]bool{}
	for _, id := range voters {
		out[id] = id != leader && now.Sub(laterTime(r.latest[id].receivedAt, listening)) >= timeout
	}
	return out
}

// Full returns the peers that last reported a disk that takes no entry.
func (r *Reports) Full() map[member.ServerID]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := map[member.ServerID]bool{}
	for id, one := range r.latest {
		out[id] = one.Report.Full
	}
	return out
}

// CommonFeatureLevel returns the newest feature level that all servers understand. One that has
// not reported in this term counts as old: it may come back with the program that it had.
func (r *Reports) CommonFeatureLevel(servers []member.ServerID) uint32 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(servers) == 0 {
		return 0
	}
	level := r.latest[servers[0]].FeatureLevel
	for _, id := range servers[1:] {
		level = min(level, r.latest[id].FeatureLevel)
	}
	return level
}

// IsClockWrong reports whether more than half of so many full peers agree on a time, and this one
// does not: it would start CronJobs, delete what has expired and sign certificates at the wrong time.
// That holds until it is of such a majority itself, whoever goes away or leads meanwhile. Of two peers
// neither becomes wrong: nobody can tell which.
func (r *Reports) IsClockWrong(id member.ServerID, peers int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.isClockWrongLocked(id, peers)
}

// clockWindow is how far apart the reports may have come whose clocks are compared.
const clockWindow = 5 * time.Second

func (r *Reports) isClockWrongLocked(id member.ServerID, peers int) bool {
	own := r.latest[id]
	if own.Clock.IsZero() || r.countAgreeingLocked(own) > peers/2 {
		return false
	}
	for _, other := range r.latest {
		if own.isComparable(other) && !own.agreesWith(other) && r.countAgreeingLocked(other) > peers/2 {
			return true
		}
	}
	return own.ClockWrong
}

// countAgreeingLocked returns how many clocks agree with that in own, itself included.
func (r *Reports) countAgreeingLocked(own peerReport) (n int) {
	for _, other := range r.latest {
		if own.isComparable(other) && own.agreesWith(other) {
			n++
		}
	}
	return n
}

func (p peerReport) isComparable(other peerReport) bool {
	return !other.Clock.IsZero() && other.receivedAt.Sub(p.receivedAt).Abs() <= clockWindow
}

func (p peerReport) agreesWith(other peerReport) bool {
	later := other.receivedAt.Sub(p.receivedAt) // by the monotonic clock: the leader's own may have jumped
	return other.Clock.Add(-later).Sub(p.Clock).Abs() <= member.MaxClockSkew
}

// CountFull returns how many of members are full peers that stay.
func CountFull(members []Member) (n int) {
	for _, m := range members {
		if !m.Leaving && !m.ServerID.IsWitness() {
			n++
		}
	}
	return n
}

// Compare records whether a peer's data were the leader's at a revision. It
// reports whether this is the first time that they differ.
func (r *Reports) Compare(from member.ServerID, rev store.Revision, same bool) (first bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	first = !same && !r.diverged[from]
	r.diverged[from] = !same
	if same {
		r.agreedAt[from] = rev
	}
	return first
}

// Diverged returns the peers whose data differ from the leader's, sorted.
func (r *Reports) Diverged() []member.ServerID {
	r.mu.Lock()
	defer r.mu.Unlock()
	var out []member.ServerID
	for id, differs := range r.diverged {
		if differs {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out
}

// JudgeDivergence decides whose data are wrong when those of a peer differ from
// the leader's at a revision: the side that a majority of the voters does not
// share. While there is no majority for either, both keep their data. One hash is
// enough for that, because the hash of a revision covers all before it.
func (r *Reports) JudgeDivergence(from, leader member.ServerID, voters []member.ServerID, rev store.Revision) (peerWrong, leaderWrong bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.diverged[from] {
		return false, false
	}
	same, different := 0, 0
	for _, id := range voters {
		switch {
		case id == leader || r.agreedAt[id] >= rev:
			same++
		case r.diverged[id]:
			different++
		}
	}
	return same > len(voters)/2, different > len(voters)/2
}

// Holdings returns the roles with what their holders reported. seen is when the
// leader first saw each assignment.
func (r *Reports) Holdings(assigned []fsm.Assigned, seen map[role.Name]time.Time) map[role.Name]Holding {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := map[role.Name]Holding{}
	for _, a := range assigned {
		out[a.Role] = Holding{
			Assigned: a.Assignment, Since: seen[a.Role],
			LastProgress: r.progress[role.Fence{Role: a.Role, Epoch: a.Epoch}],
			Releases:     maps.Clone(r.releases[a.Role]),
		}
	}
	return out
}

// RolePeers returns the full peers that have a name, with the times of their reports.
func (r *Reports) RolePeers(members []Member) []RolePeer {
	r.mu.Lock()
	defer r.mu.Unlock()
	var out []RolePeer
	full := CountFull(members)
	for _, m := range members {
		if m.Name == "" || m.ServerID.IsWitness() {
			continue
		}
		one := r.latest[m.ServerID]
		out = append(out, RolePeer{
			Name: m.Name, Dead: m.Dead || m.Leaving || one.Report.Full || r.isClockWrongLocked(m.ServerID, full), Declines: m.Declines,
			ReportsSince: one.since, LastReport: one.receivedAt,
		})
	}
	return out
}

package decide_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/store"
	"skein.dev/skein/raftstore/decide"
	"skein.dev/skein/raftstore/fsm"
	"skein.dev/skein/tests/transcript"
)

// TestTranscripts replays the stories in testdata: commands ("$ ") tell what
// happens to the peers of a mesh, and the lines below each what its leader decides.
// Decisions are carried out at once. In a configuration * marks the leader and -
// a non-voter.
func TestTranscripts(t *testing.T) {
	transcript.Compare(t, "testdata/*.txt", replay)
}

func replay(t *testing.T, script []byte) []byte {
	t.Helper()
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	w := &world{
		start: start, now: start, termStart: start, reports: decide.NewReports(), losses: decide.Losses{}, revision: 1,
		peers: map[member.ServerID]*peer{}, seen: map[role.Name]time.Time{},
	}
	for line := range strings.Lines(string(script)) {
		line = strings.TrimRight(line, "\n")
		if command, ok := strings.CutPrefix(line, "$ "); ok {
			fmt.Fprintln(&w.out, line)
			if err := w.do(strings.Fields(command)); err != nil {
				t.Fatalf("%s: %v", line, err)
			}
		} else if strings.HasPrefix(line, "#") || line == "" {
			fmt.Fprintln(&w.out, line)
		}
	}
	return w.out.Bytes()
}

// The leader's pace, as in the defaults of the store.
const (
	reportInterval = 500 * time.Millisecond
	roleTimeout    = 2 * time.Second
	voterTimeout   = time.Minute
	gracePeriod    = 10 * time.Second
	commitIndex    = 1000
)

// world is a mesh whose peers only report, and whose leader is obeyed at once.
type world struct {
	out                   bytes.Buffer
	start, now, termStart time.Time

	peers    map[member.ServerID]*peer
	members  []decide.Member
	servers  []decide.Server
	leader   member.ServerID
	reports  *decide.Reports
	losses   decide.Losses
	most     int // voters, as an operator has set it; 0: by size
	assigned []fsm.Assigned
	seen     map[role.Name]time.Time
	revision store.Revision
}

type peer struct {
	silent bool // it sends no reports and answers nothing
	lags   bool // its log is far behind
	full   bool // its disk takes no entry
	slow   bool // its disk takes long for each
	stuck  bool // its roles make no progress
	wrong  bool // its data are not the others'
	ended  bool // it has given up its data
}

func (w *world) do(f []string) error {
	if f[0] == "wait" {
		d, err := time.ParseDuration(f[1])
		for end := w.now.Add(d); err == nil && w.now.Before(end); {
			w.now = w.now.Add(reportInterval)
			err = w.decide()
		}
		return err
	}
	if f[0] == "voters" { // voters 3
		w.most, _ = strconv.Atoi(f[1])
		return w.decide()
	}
	if f[0] == "explain" {
		explained := w.voters().Explain()
		for _, s := range w.servers {
			fmt.Fprintf(&w.out, "  %s: %s\n", s.ID, explained[s.ID])
		}
		return nil
	}
	if f[0] == "dead" { // dead b c: both in one moment, confirmed by probes
		for i, m := range w.members {
			if slices.Contains(f[1:], string(m.ServerID)) {
				w.peers[m.ServerID].silent, w.members[i].Dead = true, true
			}
		}
		return w.decide()
	}
	id := member.ServerID(f[1])
	if f[0] == "join" { // join b [zone|lagging]
		m := decide.Member{ServerID: id, Name: member.Name(id), Address: "at-" + f[1]}
		if len(f) > 2 {
			m.Zone = f[2]
		}
		w.members = append(w.members, m)
		w.peers[id] = &peer{lags: m.Zone == "lagging"}
		if w.leader == "" { // the founder
			w.leader, w.servers = id, []decide.Server{{ID: id, Voter: true}}
		}
		return w.decide()
	}
	i := slices.IndexFunc(w.members, func(m decide.Member) bool { return m.ServerID == id })
	if i < 0 {
		return errors.New("no such peer")
	}
	p, m := w.peers[id], &w.members[i]
	switch f[0] {
	case "silent":
		p.silent = true
	case "back":
		*p, m.Dead = peer{}, false
	case "leave":
		m.Leaving = true
	case "full":
		p.full = true
	case "slow":
		p.slow = true
	case "stuck":
		p.stuck = true
	case "wrong": // from the next revision on
		p.wrong = true
		w.revision++
	case "decline":
		m.Declines = append(m.Declines, role.Name(f[2]))
	case "resign":
		w.reports.Release(role.Fence{Role: role.Name(f[2]), Epoch: w.epoch(role.Name(f[2]))}, m.Name, w.now)
	case "elect":
		w.lead(id)
	default:
		return errors.New("unknown command")
	}
	return w.decide()
}

func (w *world) lead(id member.ServerID) {
	w.leader, w.termStart = id, w.now
	w.reports.Clear()
	clear(w.seen)
}

func (w *world) epoch(name role.Name) uint64 {
	for _, a := range w.assigned {
		if a.Role == name {
			return a.Epoch
		}
	}
	return 0
}

func (w *world) say(format string, args ...any) {
	fmt.Fprintf(&w.out, "  [%v] %s\n", w.now.Sub(w.start), fmt.Sprintf(format, args...))
}

// decide lets all peers report and the leader act until it has nothing to do.
func (w *world) decide() error {
	w.collectReports()
	for range 30 {
		if !w.changeVoters() && !w.assignRole() {
			return nil
		}
	}
	return errors.New("the leader never rests")
}

func (w *world) collectReports() {
	voters := w.voterIDs()
	for _, m := range w.members {
		p := w.peers[m.ServerID]
		if p.silent || p.ended {
			continue
		}
		rep := decide.Report{Last: commitIndex, Applied: commitIndex, Revision: w.revision, Full: p.full}
		if rep.SyncTime = time.Millisecond; p.slow {
			rep.SyncTime = 100 * time.Millisecond
		}
		if p.lags {
			rep.Last, rep.Applied = 1, 1
		}
		for _, a := range w.assigned {
			if a.Holder == string(m.Name) && !p.stuck {
				rep.Progress = append(rep.Progress, role.Fence{Role: a.Role, Epoch: a.Epoch})
			}
		}
		w.reports.Add(m.ServerID, rep, commitIndex, w.now, 2*roleTimeout)
		if w.reports.Compare(m.ServerID, w.revision, p.wrong == w.peers[w.leader].wrong) {
			w.say("data of %s differ from those of %s", m.ServerID, w.leader)
		}
		theirs, ours := w.reports.JudgeDivergence(m.ServerID, w.leader, voters, w.revision)
		if theirs {
			w.say("%s gives up its data", m.ServerID)
			p.ended = true
		}
		if ours && !w.peers[w.leader].ended {
			w.say("%s, the leader, gives up its data", w.leader)
			w.peers[w.leader].ended = true
		}
	}
}

// voters returns all that the choice of voters rests on.
func (w *world) voters() decide.Voters {
	members := slices.Clone(w.members)
	w.losses.Record(members, w.now)
	silent := w.reports.Silent(w.voterIDs(), w.leader, w.termStart, w.now, voterTimeout)
	full := w.reports.Full()
	for i := range members {
		members[i].Dead = members[i].Dead || silent[members[i].ServerID] || full[members[i].ServerID]
	}
	return decide.Voters{
		Members: members, Servers: w.servers, Leader: w.leader, CaughtUp: w.reports.CaughtUp(w.now, 3*reportInterval),
		Waits: w.losses.Waiting(w.now), Slow: w.reports.Slow(), Max: w.most,
	}
}

func (w *world) changeVoters() bool {
	c := w.voters().NextConfirmed(func(id member.ServerID) bool { return !w.peers[id].silent })
	if c == (decide.Change{}) {
		return false
	}
	if c.Kind == decide.Transfer {
		w.lead(c.ID)
		w.collectReports()
	} else {
		w.servers = change(w.servers, c)
	}
	w.say("%s %s: %s", c.Kind, c.ID, w.configuration())
	return true
}

// change returns the configuration after a change, as raft makes it.
func change(servers []decide.Server, c decide.Change) []decide.Server {
	i := slices.IndexFunc(servers, func(s decide.Server) bool { return s.ID == c.ID })
	out := slices.Clone(servers)
	switch c.Kind {
	case decide.AddNonvoter:
		return append(out, decide.Server{ID: c.ID})
	case decide.Remove:
		return slices.Delete(out, i, i+1)
	case decide.Promote, decide.Demote, decide.Transfer:
		out[i].Voter = c.Kind != decide.Demote
	}
	return out
}

func (w *world) assignRole() bool {
	for _, a := range w.assigned {
		if _, ok := w.seen[a.Role]; !ok {
			w.seen[a.Role] = w.now
		}
	}
	r := decide.Roles{
		Now: w.now, TermStart: w.termStart, Timeout: roleTimeout, Grace: gracePeriod, Leader: member.Name(w.leader),
		Peers: w.reports.RolePeers(w.members), Holdings: w.reports.Holdings(w.assigned, w.seen),
	}
	a, ok := r.Next()
	if !ok {
		return false
	}
	w.revision++
	for _, old := range w.assigned {
		if old.Role == a.Role && !r.HolderWorks(a.Role) {
			w.reports.Release(role.Fence{Role: a.Role, Epoch: old.Epoch}, member.Name(old.Holder), w.now)
		}
	}
	w.assigned = slices.DeleteFunc(w.assigned, func(old fsm.Assigned) bool { return old.Role == a.Role })
	w.assigned = append(w.assigned, fsm.Assigned{
		Assignment: role.Assignment{Role: a.Role, Holder: a.Holder, Epoch: a.Epoch + 1}, Revision: w.revision,
	})
	w.seen[a.Role] = w.now
	w.say("%s to %s, epoch %d", a.Role, a.Holder, a.Epoch+1)
	return true
}

func (w *world) voterIDs() []member.ServerID {
	var out []member.ServerID
	for _, s := range w.servers {
		if s.Voter {
			out = append(out, s.ID)
		}
	}
	return out
}

func (w *world) configuration() string {
	var out []string
	for _, s := range w.servers {
		mark := ""
		if !s.Voter {
			mark = "-"
		}
		if s.ID == w.leader {
			mark += "*"
		}
		out = append(out, string(s.ID)+mark)
	}
	return strings.Join(out, " ")
}

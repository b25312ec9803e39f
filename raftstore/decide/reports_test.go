package decide_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/raftstore/decide"
)

func TestCaughtUpPeersReportALongLog(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		rule   string
		report decide.Report
		age    time.Duration
		want   bool
	}{
		{"a log as long as the leader's", decide.Report{Last: 1000, Applied: 1000}, 0, true},
		{"a few messages behind", decide.Report{Last: 800, Applied: 700}, 0, true},
		{"far behind", decide.Report{Last: 700, Applied: 700}, 0, false},
		{"nothing applied yet", decide.Report{Last: 1000}, 0, false},
		{"a program that is too old to apply the log", decide.Report{Last: 1000, Applied: 1000, Frozen: true}, 0, false},
		{"an old report", decide.Report{Last: 1000, Applied: 1000}, 2 * time.Second, false},
	} {
		t.Run(c.rule, func(t *testing.T) {
			r := decide.NewReports()
			r.Add("b", c.report, commitIndex, now.Add(-c.age), time.Minute)
			if got := r.CaughtUp(now, 3*reportInterval)["b"]; got != c.want {
				t.Errorf("caught up %v, want %v", got, c.want)
			}
		})
	}
}

func TestTheMeshUsesWhatAllProgramsKnow(t *testing.T) {
	r := decide.NewReports()
	for id, level := range map[member.ServerID]uint32{"a": 3, "b": 2, "old": 0} {
		r.Add(id, decide.Report{FeatureLevel: level}, commitIndex, time.Now(), time.Minute)
	}
	for servers, want := range map[string]uint32{"a": 3, "a b": 2, "a b old": 0, "a b silent": 0, "": 0} {
		var ids []member.ServerID
		for id := range strings.FieldsSeq(servers) {
			ids = append(ids, member.ServerID(id))
		}
		if got := r.CommonFeatureLevel(ids); got != want {
			t.Errorf("%q: feature level %d, want %d", servers, got, want)
		}
	}
}

// The leader a compares the reports of all voters with its own data.
func TestTheMajorityDecidesWhoseDataAreWrong(t *testing.T) {
	for _, c := range []struct{ rule, voters, differ, unheard, want string }{
		{"one of three differs", "a b c", "b", "", "b is wrong"},
		{"but the third has not reported yet", "a b c", "b", "c", ""},
		{"two of three differ", "a b c", "b c", "", "a is wrong"},
		{"a non-voter differs from the only voter", "a", "b", "", "b is wrong"},
		{"one of two differs", "a b", "b", "", ""},
		{"two of five differ", "a b c d e", "b c", "", "b is wrong"},
		{"two of five differ while one is away", "a b c d e", "b c", "e", ""},
		{"none differs", "a b c", "", "", ""},
	} {
		t.Run(c.rule, func(t *testing.T) {
			r := decide.NewReports()
			var voters []member.ServerID
			for id := range strings.FieldsSeq(c.voters) {
				voters = append(voters, member.ServerID(id))
			}
			all := map[string]bool{"b": true}
			for id := range strings.FieldsSeq(c.voters) {
				all[id] = true
			}
			for _, id := range slices.Sorted(maps.Keys(all)) {
				if id != "a" && !strings.Contains(c.unheard, id) {
					r.Compare(member.ServerID(id), 7, !strings.Contains(c.differ, id))
				}
			}
			got := ""
			switch peer, leader := r.JudgeDivergence("b", "a", voters, 7); {
			case peer && leader:
				got = "both are wrong"
			case peer:
				got = "b is wrong"
			case leader:
				got = "a is wrong"
			}
			if got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// A peer that differed and then had the leader's data again is not reported for ever.
func TestDivergenceEndsWithTheNextReportThatAgrees(t *testing.T) {
	r := decide.NewReports()
	for i, c := range []struct{ same, first bool }{{false, true}, {false, false}, {true, false}, {false, true}} {
		if first := r.Compare("b", 7, c.same); first != c.first {
			t.Errorf("report %d: first %v, want %v", i, first, c.first)
		}
		if got := len(r.Diverged()); (got == 0) != c.same {
			t.Errorf("report %d: %d diverged peers", i, got)
		}
	}
}

func TestAPeerWhoseClockMostOthersDenyHoldsNoRole(t *testing.T) {
	const none = time.Duration(-1) // its program reports no clock
	for _, c := range []struct {
		rule  string
		off   []time.Duration // of a, b, ...
		wrong string
		was   string // wrong before
	}{
		{"a little is no matter", []time.Duration{0, 50 * time.Second, 20 * time.Second}, "", ""},
		{"one is ahead", []time.Duration{0, time.Hour, 0}, "b", ""},
		{"the leader is behind", []time.Duration{-time.Hour, 0, 0}, "a", ""},
		{"two of five", []time.Duration{0, time.Hour, 0, time.Hour, 0}, "bd", ""},
		{"of two nobody can tell", []time.Duration{0, time.Hour}, "", ""},
		{"nor where all differ", []time.Duration{0, time.Hour, -time.Hour}, "", ""},
		{"nor a new leader that has heard three of five", []time.Duration{0, time.Hour, time.Hour, none, none}, "", ""},
		{"it stays wrong while a good one is away", []time.Duration{0, time.Hour, none}, "b", "b"},
		{"until it is put right", []time.Duration{0, 0, none}, "", "b"},
		{"an older program has no say", []time.Duration{0, time.Hour, none}, "", ""},
	} {
		r, now := decide.NewReports(), time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
		var members []decide.Member
		for i, off := range c.off {
			id, rep := member.ServerID(rune('a'+i)), decide.Report{ClockWrong: strings.ContainsRune(c.was, rune('a'+i))}
			if now = now.Add(100 * time.Millisecond); off != none {
				rep.Clock = now.Add(off)
			}
			r.Add(id, rep, 0, now, time.Second)
			members = append(members, decide.Member{ServerID: id, Name: member.Name(id)})
		}
		got := ""
		for _, p := range r.RolePeers(members) {
			if p.Dead != r.IsClockWrong(member.ServerID(p.Name), len(members)) {
				t.Errorf("%s: %s may hold a role: %t", c.rule, p.Name, !p.Dead)
			}
			if p.Dead {
				got += string(p.Name)
			}
		}
		if got != c.wrong {
			t.Errorf("%s: wrong are %q, want %q", c.rule, got, c.wrong)
		}
	}
}

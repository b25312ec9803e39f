package decide_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/role"
	"skein.dev/skein/raftstore/decide"
)

// rolesOf reads the peers and the holders of the roles, as the leader "a" sees them.
//
// A peer is its name and marks: ! dead, ? has not reported yet, /3 reports for 3 s, -x
// declines role x. Without a mark it has reported for a minute.
//
// A role is its holder and marks: /4 has reported no progress for 4 s, +8 holds it for
// 8 s and has reported none yet, < has resigned it. Without a mark it works.
func rolesOf(t *testing.T, termAge int, peers, scheduler, controllers string) decide.Roles {
	t.Helper()
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	ago := func(s int) time.Time { return now.Add(-time.Duration(s) * time.Second) }
	r := decide.Roles{
		Now: now, TermStart: ago(termAge), Timeout: roleTimeout, Grace: gracePeriod, Leader: "a",
		Holdings: map[role.Name]decide.Holding{},
	}
	for f := range strings.FieldsSeq(peers) {
		p := decide.RolePeer{Name: member.Name(f[:1]), ReportsSince: ago(60), LastReport: now}
		switch mark, rest := f[1:min(2, len(f))], f[min(2, len(f)):]; mark {
		case "!":
			p.Dead = true
		case "?":
			p.ReportsSince, p.LastReport = time.Time{}, time.Time{}
		case "/":
			p.ReportsSince = ago(seconds(t, rest))
		case "-":
			for name := range strings.SplitSeq(rest, "-") {
				p.Declines = append(p.Declines, role.Name(name))
			}
		}
		r.Peers = append(r.Peers, p)
	}
	for name, f := range map[role.Name]string{role.Scheduler: scheduler, role.Controllers: controllers} {
		if f == "" {
			continue
		}
		h := decide.Holding{Assigned: role.Assignment{Role: name, Holder: f[:1], Epoch: 3}, Since: ago(60), LastProgress: now}
		switch mark, rest := f[1:min(2, len(f))], f[min(2, len(f)):]; mark {
		case "/":
			h.LastProgress = ago(seconds(t, rest))
		case "+":
			h.Since, h.LastProgress = ago(seconds(t, rest)), time.Time{}
		case "<":
			h.Releases = map[member.Name]decide.Release{member.Name(f[:1]): {Epoch: 3, At: now}}
		}
		r.Holdings[name] = h
	}
	return r
}

func seconds(t *testing.T, s string) int {
	t.Helper()
	n, err := strconv.Atoi(s)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func TestRoles(t *testing.T) {
	for _, c := range []struct {
		rule                                string
		termAge                             int
		peers, scheduler, controllers, want string
	}{
		{"a role without a holder is assigned", 0, "a", "", "a", "scheduler to a"},
		{"rather not to the leader of the store", 0, "a b c", "b", "", "controllers to c"},
		{"but to it rather than to a peer that has one", 0, "a b", "b", "", "controllers to a"},
		{"a holder that works keeps its role", 60, "a b", "a/1", "b/1", ""},
		{"a holder without progress loses it", 60, "a b", "b/4", "a", "scheduler to a"},
		{"a new holder has time to begin", 60, "a b", "b+8", "a", ""},
		{"but not for ever", 60, "a b", "b+11", "a", "scheduler to a"},
		{"under a new leader all have time to report", 0, "a b?", "b+60", "a+60", ""},
		{"but a peer that does not report is gone", 1, "a b?", "b+60", "a", "scheduler to a"},
		{"the confirmed dead lose their roles at once", 60, "a b!", "b", "a", "scheduler to a"},
		{"two roles on one peer are spread", 60, "a b", "a", "a", "controllers to b"},
		{"not onto a peer that has just come", 60, "a b/3", "a", "a", ""},
		{"nor while the term is young", 5, "a b", "a", "a", ""},
		{"a peer does not get a role that it declines", 60, "a b-scheduler", "a/4", "b", ""},
		{"nor by spreading", 60, "a b-scheduler-controllers", "a", "a", ""},
		{"a holder that begins to decline loses the role", 60, "a b-scheduler", "b", "b", "scheduler to a"},
		{"a role that all decline has no holder", 60, "a-scheduler-controllers", "", "", ""},
		{"a peer that resigned is the last choice", 60, "a b", "a<", "b", "scheduler to b"},
		{"but gets the role back if it is alone", 60, "a", "a<", "a", "scheduler to a"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			got := ""
			if a, ok := rolesOf(t, c.termAge, c.peers, c.scheduler, c.controllers).Next(); ok {
				got = fmt.Sprintf("%s to %s", a.Role, a.Holder)
			}
			if got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

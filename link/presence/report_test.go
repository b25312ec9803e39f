package presence_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"skein.dev/skein/api/member"
	"skein.dev/skein/link/presence"
)

func TestReportsCarryWhatHasChanged(t *testing.T) {
	var r presence.Reporter
	var known []presence.Peer
	p := func(name string, s member.State) presence.Peer {
		return presence.Peer{Name: member.Name(name), State: s}
	}
	for _, step := range []struct {
		what        string
		now         []presence.Peer
		authorities string
		following   bool
		changed     int // machines told of; -1: there is no report
	}{
		{"the first has all", []presence.Peer{p("a", member.Alive), p("b", member.Alive)}, "1", true, 2},
		{"nothing new", []presence.Peer{p("a", member.Alive), p("b", member.Alive)}, "1", true, -1},
		{"one died", []presence.Peer{p("a", member.Alive), p("b", member.Dead)}, "1", true, 1},
		{"one went, one came", []presence.Peer{p("a", member.Alive), p("c", member.Alive)}, "1", true, 2},
		{"other authorities", []presence.Peer{p("a", member.Alive), p("c", member.Alive)}, "2", true, 0},
		{"no leader", []presence.Peer{p("a", member.Alive), p("c", member.Alive)}, "2", false, 0},
	} {
		report, ok := r.NextReport(step.now, step.authorities, step.following)
		if got := len(report.Changed) + len(report.Gone); ok != (step.changed >= 0) || ok && got != step.changed {
			t.Errorf("%s: %+v, %v", step.what, report, ok)
		}
		if ok {
			known = report.Apply(known)
		}
		if diff := cmp.Diff(step.now, known); diff != "" {
			t.Errorf("%s: the worker knows otherwise\n%s", step.what, diff)
		}
	}
}

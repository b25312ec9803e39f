package main

import (
	"errors"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestASeedReplaysItsPlan(t *testing.T) {
	first, again, other := makePlan(7, 5, listFaultKinds()), makePlan(7, 5, listFaultKinds()), makePlan(8, 5, listFaultKinds())
	same := 0
	for n := range 200 {
		f := first(n)
		if diff := cmp.Diff(f, again(n), cmp.AllowUnexported(fault{})); diff != "" {
			t.Fatalf("fault %d:\n%s", n, diff)
		}
		if f.String() == other(n).String() {
			same++
		}
		if f.kind != "all killed" && len(f.victims) > 2 {
			t.Errorf("fault %d hits a majority: %v", n, f)
		}
	}
	if same > 100 {
		t.Errorf("another seed has %d of 200 faults in common", same)
	}
}

// A fault that does nothing would pass every run.
func TestAStepOfTheClockIsSeenByGo(t *testing.T) {
	if runtime.GOARCH != "amd64" {
		t.Skip("clocks can be stepped on x86-64 only")
	}
	before := time.Now()
	err := stepProcess("self", -time.Hour)
	during := time.Now()
	if err := errors.Join(err, stepProcess("self", 0)); err != nil {
		t.Fatal(err)
	}
	wall := func(t time.Time) time.Duration { return t.Round(0).Sub(before.Round(0)).Round(time.Hour) }
	if wall(during) != -time.Hour || during.Before(before) || wall(time.Now()) != 0 {
		t.Errorf("before %v, during %v, after %v", before, during, time.Now())
	}
}

func TestGapsAndContradictionsOfWatchesAreFound(t *testing.T) {
	for _, c := range []struct {
		rule string
		see  func(w *watched, a, b *span)
		want string
	}{
		{"two that agree are well", func(w *watched, a, b *span) {
			w.addEvent(a, 5, "x=1")
			w.addEvent(b, 5, "x=1")
			w.addEvent(b, 6, "") // a bookmark
		}, ""},
		{"one that began later need not have all", func(w *watched, a, b *span) {
			b.from, b.to = 5, 5
			w.addEvent(a, 5, "x=1")
			w.addEvent(a, 7, "x=2")
			w.addEvent(b, 7, "x=2")
		}, ""},
		{"an event that only the other saw", func(w *watched, a, b *span) {
			w.addEvent(a, 5, "x=1")
			w.addEvent(a, 7, "x=2")
			w.addEvent(b, 7, "x=2")
		}, `watch on p2 from 0 to 7: "x=1" at 5 is missing`},
		{"a write that was acknowledged and not seen", func(w *watched, a, _ *span) {
			w.addWrite("6", "x", "1")
			w.addEvent(a, 7, "x=2")
		}, `"x=1" at 6 is missing`},
		{"an event that comes twice", func(w *watched, a, _ *span) {
			w.addEvent(a, 5, "x=1")
			w.addEvent(a, 5, "x=1")
		}, "revision 5 (x=1) after 5"},
		{"different data at one revision", func(w *watched, a, b *span) {
			w.addEvent(a, 5, "x=1")
			w.addEvent(b, 5, "x=2")
		}, `revision 5 is "x=2" on p2, and "x=1" elsewhere`},
	} {
		t.Run(c.rule, func(t *testing.T) {
			a, b := &span{events: map[int64]string{}}, &span{peer: 1, events: map[int64]string{}}
			w := &watched{acknowledged: map[int64]string{}, spans: []*span{a, b}}
			c.see(w, a, b)
			got := strings.Join(w.findProblems(), "\n")
			if (c.want == "") != (got == "") || !strings.Contains(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestWritesOfAReplacedPodAreCounted(t *testing.T) {
	for _, c := range []struct {
		rule, lines string
		pause       float64
		late        int
	}{
		{"one pod after the other is well", "1 a p1,2 a p1,22 b p2,23 b p2", 20, 0},
		{"two in turn are not", "1 a p1,2 b p2,3 a p1,4 b p2,5 a p1", 2, 2},
		{"nor two on one node", "1 a p2,2 b p2,3 a p2", 1, 1},
	} {
		t.Run(c.rule, func(t *testing.T) {
			var b beats
			for line := range strings.SplitSeq(c.lines, ",") {
				if err := b.addLine(line); err != nil {
					t.Fatal(err)
				}
			}
			if pause, late := b.takeFigures(); pause != c.pause || late != c.late || b.node != "p2" {
				t.Errorf("got a pause of %v and %d late, on %s; want %v and %d, on p2", pause, late, b.node, c.pause, c.late)
			}
		})
	}
}

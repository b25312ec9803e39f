package fencing_test

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"skein.dev/skein/api/fencing"
	"skein.dev/skein/tests/transcript"
)

// Any messages may be late, lost or overtaken, controllers pause and do not know that they
// were replaced, the machine's clock is slow or fast: never do two pods of one name run.
func TestNoPodRunsTwice(t *testing.T) {
	replaced, ran := 0, 0
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(rapid.Float64Range(0.98, 1.02).Draw(t, "speed"))
		steps := w.listSteps(t)
		names := slices.Sorted(maps.Keys(steps))
		for range 500 {
			before := w.pod
			steps[rapid.SampledFrom(names).Draw(t, "step")]()
			if err := w.checkSingle(); err != nil {
				t.Fatal(err)
			}
			ran += len(w.running)
			if w.pod.elsewhere && !before.elsewhere {
				replaced++
			}
		}
	})
	if replaced == 0 || ran == 0 {
		t.Errorf("%d pods were replaced, %d ran: nothing was tested", replaced, ran)
	}
}

// listSteps returns all that can happen next. A step of something that is under way is of
// one that is drawn.
func (w *world) listSteps(t *rapid.T) map[string]func() {
	one := func(n func() int, do func(int)) func() {
		return func() {
			if n() > 0 {
				do(rapid.IntRange(0, n()-1).Draw(t, "which"))
			}
		}
	}
	asks, starts, losses := func() int { return len(w.asks) }, func() int { return len(w.starts) }, func() int { return len(w.losses) }
	pass := func(longest int) func() {
		return func() { w.pass(time.Duration(rapid.IntRange(1, longest).Draw(t, "ms")) * time.Millisecond) }
	}
	online := func(do func(int)) func(int) {
		return func(i int) {
			if !w.cut {
				do(i)
			}
		}
	}
	// The kubelet may be behind: it starts what was once bound to its machine.
	begin := func() { w.beginStart(rapid.SampledFrom(w.bound).Draw(t, "uid")) }
	return map[string]func(){
		"a moment": pass(100), "seconds": pass(3000), "long": pass(14000),
		"cut or heal": func() { w.cut = !w.cut },
		"kill":        w.kill,
		"ask":         w.ask, "read": one(asks, online(w.read)), "answer": one(asks, online(w.renew)),
		"renew": func() {
			if !w.cut {
				w.ask()
				w.answer(len(w.asks) - 1)
			}
		},
		"begin start": begin, "write start": one(starts, online(w.writeStart)), "end start": one(starts, w.endStart),
		"start": func() {
			if begin(); !w.cut {
				w.finishStart()
			}
		},
		"declare": w.declare, "look": one(losses, w.look), "check": one(losses, func(i int) { w.check(i) }), "replace": one(losses, w.replace),
		"take over": one(losses, func(i int) {
			if w.look(i); w.check(i) {
				w.replace(i)
			}
		}),
		"move": w.move,
	}
}

func TestTranscripts(t *testing.T) {
	transcript.Run(t, "testdata/*.txt", func(_ *testing.T, head struct{ Speed float64 }) transcript.Command {
		w := newWorld(head.Speed)
		return func(out io.Writer, line string) error {
			for step := range strings.SplitSeq(line, ", ") {
				if err := w.runStep(step); err != nil {
					return err
				}
			}
			fmt.Fprintln(out, " ", w)
			return w.checkSingle()
		}
	})
}

// runStep carries out one step of a transcript. What needs several steps of the mesh is one
// here if nothing comes between.
func (w *world) runStep(step string) error {
	name, arg, _ := strings.Cut(step, " ")
	switch name {
	case "pass":
		d, err := time.ParseDuration(arg)
		if err != nil {
			return err
		}
		w.pass(d)
	case "ask":
		w.ask()
	case "answer": // the oldest request
		w.answer(0)
	case "start":
		uid, err := strconv.Atoi(arg)
		if err != nil {
			return err
		}
		w.beginStart(uid)
		w.finishStart()
	case "declare":
		w.declare()
	case "look", "check", "replace": // the newest controller
		if i := len(w.losses) - 1; i >= 0 {
			map[string]func(int){"look": w.look, "check": func(i int) { w.check(i) }, "replace": w.replace}[name](i)
		}
	default:
		return fmt.Errorf("no step %q", step)
	}
	return nil
}

func (w *world) String() string {
	var here []string
	for uid := range w.running {
		here = append(here, strconv.Itoa(uid))
	}
	slices.Sort(here)
	lease := "run out"
	if w.lease.Valid(w.uptime()) {
		lease = "until " + time.Duration(w.lease.Until).Round(time.Millisecond).String()
	}
	at := "here"
	if w.pod.elsewhere {
		at = "elsewhere"
	}
	return fmt.Sprintf("%v: lease %s, running here %v; API: pod %d %s, lost %t", w.now, lease, here, w.pod.uid, at, w.lost != 0)
}

func TestALeaseIsRenewedFromWhenItWasAskedFor(t *testing.T) {
	var l fencing.Lease
	at := func(seconds int) fencing.Uptime { return fencing.Uptime(time.Duration(seconds) * time.Second) }
	if l.Renew(at(1), at(2), leaseTime) {
		t.Error("a lease began while nobody knows what runs")
	}
	l.Swept(at(2), true)
	if l.Renew(at(1), at(11), leaseTime) {
		t.Error("an answer that came too late began a lease")
	}
	if !l.Renew(at(2), at(11), leaseTime) || l.Valid(at(12)) {
		t.Errorf("got %+v, want a lease from 2 s to 12 s", l)
	}
	if !l.Renew(at(8), at(11), leaseTime) || !l.Renew(at(3), at(11), leaseTime) || l.Until != at(18) || l.Term != at(2) {
		t.Errorf("got %+v, want the same term until 18 s", l)
	}
	if l.Swept(at(17), true); l.Empty {
		t.Error("pods may start while the lease is valid, so nothing is known to be empty")
	}
}

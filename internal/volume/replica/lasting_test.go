package replica_test

import (
	"slices"
	"testing"

	"skein.dev/skein/internal/volume/replica"
)

// These runs of the simulation begin with a whole volume, and ask for progress while a fault lasts.

// runFromWhole returns the first violation in some seeds. Each ends with a recovery.
func runFromWhole(f flaw, run func(*world)) *violation {
	for seed := range uint64(40) {
		w := newWorld(seed, f)
		w.calm = true
		w.runUntil("become whole", func(r replica.Record) bool { return w.isWhole(r) && w.acknowledged > 0 })
		run(w)
		w.sound = false
		if w.runRecovery(); w.err != nil {
			return w.err
		}
	}
	return nil
}

func (w *world) pickHolder() *machine {
	all := w.getRecord().Copies
	return w.findMachine(all[w.rand.IntN(len(all))].Machine)
}

func (w *world) runSteps(n int) {
	for range n {
		w.runStep()
	}
}

func (w *world) expectWrites() {
	since := w.now
	w.runUntil("take writes while the fault lasts", func(replica.Record) bool { return w.acknowledged > since })
}

func (w *world) endPod() {
	w.consumer = ""
	w.runUntil("come to rest", func(r replica.Record) bool { return r.Writer == "" })
}

func TestAWriterDoesNotKeepACopyThatCannotServe(t *testing.T) {
	for name, spoil := range map[string]func(*machine){
		"a full disk":     func(m *machine) { m.full = true },
		"a broken engine": func(m *machine) { m.noEngine = true },
	} {
		run := func(w *world) {
			if w.rand.IntN(2) == 0 {
				w.endPod()
			}
			for _, m := range w.machines {
				m.session, m.steps = nil, nil
			}
			spoil(w.pickHolder())
			w.consumer = w.pickMachine().name
			w.expectWrites()
		}
		if v := runFromWhole(none, run); v != nil {
			t.Errorf("%s: %v", name, v)
		}
		if v := runFromWhole(fencesWithoutTrial, run); v == nil || v.rule != stuck {
			t.Errorf("%s: if %s: got %v, want that %s", name, fencesWithoutTrial, v, stuck)
		}
	}
}

func TestAPodMayReturnDuringARelease(t *testing.T) {
	if v := runFromWhole(none, func(w *world) {
		w.sound, w.consumer = true, ""
		w.runUntil("get a release", func(r replica.Record) bool { return r.Release })
		w.runSteps(w.rand.IntN(10))
		w.consumer = w.getRecord().Writer
		w.runSteps(2 * int(replica.Patience/tick))
		w.expectWrites()
	}); v != nil {
		t.Error(v)
	}
}

func TestACopyThatWasMissingServesWhenTheOthersAreLost(t *testing.T) {
	if v := runFromWhole(none, func(w *world) {
		w.endPod()
		last := w.pickHolder()
		for _, c := range w.getRecord().Copies {
			if m := w.findMachine(c.Machine); m != last {
				w.cutPower(m)
				m.seemsUp = true
			}
		}
		last.hideFiles(true)
		w.runSteps(200)
		for _, m := range w.machines {
			m.seemsUp = false
		}
		last.hideFiles(false)
		w.consumer = last.name
		w.expectWrites()
	}); v != nil {
		t.Error(v)
	}
}

func TestARemovedCopyIsDeletedOnlyOnceItIsReplaced(t *testing.T) {
	for second, want := range map[replica.State]bool{replica.Syncing: false, replica.Current: true} {
		r := edit(makeRecord(replica.Current, second), func(r *replica.Record) { r.LastID = 3 })
		got := replica.Decide(replica.Snapshot{Machine: "node3", Record: r, Files: []replica.File{{Copy: 3, Stamp: "stamp"}}})
		if slices.ContainsFunc(got.Steps, func(s replica.Step) bool { return s.Action == replica.Delete }) != want {
			t.Errorf("its replacement is %s: got %+v", second, got)
		}
	}
}

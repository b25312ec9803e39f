package replica_test

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"

	"skein.dev/skein/internal/volume/replica"
)

const (
	faultySteps = 1500
	calmSteps   = 10000 // at most
)

// rule is what must never happen.
type rule string

const (
	writeLost     rule = "a current copy lacks an acknowledged write"
	twoWriters    rule = "two writers can acknowledge"
	readWentBack  rule = "a read goes back"
	noneCurrent   rule = "no copy is current"
	copiesDiffer  rule = "the current copies of a clean volume differ"
	changeRefused rule = "a decision is refused"
	podStopped    rule = "a pod gets errors without a fault"
	stuck         rule = "the volume does not recover"
)

type violation struct {
	rule   rule
	detail string
}

func (v *violation) String() string { return string(v.rule) + ": " + v.detail }

func (w *world) failf(r rule, format string, args ...any) {
	if w.err == nil {
		w.err = &violation{r, fmt.Sprintf("step %d: ", w.now) + fmt.Sprintf(format, args...)}
	}
}

// SKEIN_SIM_SEEDS sets the number of seeds and SKEIN_SIM_SEED the first. A single seed prints its history.
func TestNoAcknowledgedWriteIsLost(t *testing.T) {
	seeds := uint64(300)
	if testing.Short() {
		seeds = 100
	}
	first, seeds := readNumber(t, "SKEIN_SIM_SEED", 0), readNumber(t, "SKEIN_SIM_SEEDS", seeds)
	var sum tally
	for seed := first; seed < first+seeds; seed++ {
		w := newWorld(seed, none)
		if w.tally = sum; seeds == 1 {
			w.log = t.Output()
		}
		w.runFaults(faultySteps)
		if w.runRecovery(); w.err != nil {
			t.Fatalf("%v\n%+v\nagain: SKEIN_SIM_SEED=%d SKEIN_SIM_SEEDS=1 go test ./internal/volume/replica -run %s", w.err, w.getRecord(), seed, t.Name())
		}
		sum = w.tally
	}
	t.Logf("%d seeds: %+v", seeds, sum)
	if least := min(sum.acknowledged, sum.failovers, sum.cleanOpens, sum.changedOnly, sum.whole, sum.removed); seeds >= 100 &&
		(least < int(seeds)/10 || sum.lost > int(seeds)/10) {
		t.Errorf("too little was tested: %+v", sum)
	}
}

func readNumber(t *testing.T, name string, fallback uint64) uint64 {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return fallback
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return n
}

func (w *world) checkSafety() {
	w.checkCopies()
	writers := 0
	for _, m := range w.machines {
		writers += toInt(w.canAcknowledge(m.session))
	}
	if writers > 1 {
		w.failf(twoWriters, "%d of them", writers)
	}
}

func (w *world) checkCopies() {
	r := &w.records[len(w.records)-1]
	var previous *file
	current := 0
	for i := range r.Copies {
		c := &r.Copies[i]
		if c.State != replica.Current {
			continue
		}
		current++
		f := w.findMachine(c.Machine).findFile(c.Stamp)
		if f == nil {
			if w.isIntact(*c) {
				w.failf(writeLost, "copy %d was deleted", c.ID)
			}
			continue
		}
		for b := range blocks {
			if f.disk[b] < w.promised[b] {
				w.failf(writeLost, "copy %d has %x in block %d, want %x", c.ID, f.disk[b], b, w.promised[b])
			} else if f.disk[b] < w.read[b] {
				w.failf(readWentBack, "after a failover to copy %d, which has %x in block %d: %x was read", c.ID, f.disk[b], b, w.read[b])
			}
		}
		if !r.Dirty && previous != nil && (f.cache != previous.cache || f.disk != previous.disk) {
			w.failf(copiesDiffer, "%x and %x", f.cache, previous.cache)
		}
		previous = f
	}
	if r.Epoch > 0 && current == 0 {
		w.failf(noneCurrent, "in epoch %d", r.Epoch)
	}
}

// canAcknowledge reports whether all copies for which the session waits would take its
// next write, if the network let it through. A suspended session counts.
func (w *world) canAcknowledge(s *session) bool {
	if s == nil || s.phase == replica.Starting || s.phase == replica.Closed {
		return false
	}
	equal := false
	for _, l := range s.links {
		if l.State == replica.Dropped {
			continue
		}
		f := l.conn.to.findFile(l.conn.stamp)
		if l.State == replica.Failed || l.conn.broken || f == nil || f.admitted != l.conn && !w.admitsEpoch(f, s.epoch) {
			return false
		}
		equal = equal || l.State == replica.Equal
	}
	return equal
}

// runRecovery ends all faults. The volume must then take writes with all its copies, and
// come to rest when its pod ends. If every current copy was wiped it must say so instead.
func (w *world) runRecovery() {
	w.calm, w.consumer = true, w.pickMachine().name
	for _, m := range w.machines {
		w.mend(m)
	}
	var whole int // since when
	lost := false
	w.runUntil("take writes with all its copies", func(r replica.Record) bool {
		if lost = r.Epoch > 0 && !slices.ContainsFunc(r.Copies, w.isIntact); lost {
			return replica.Plan(r, replica.Cluster{}).Reason == replica.DataMissing
		}
		if !w.isWhole(r) || r.Writer != w.consumer || !r.Serving {
			whole = w.now
		}
		return w.acknowledged > whole
	})
	w.consumer = ""
	w.runUntil("come to rest", func(r replica.Record) bool {
		files := 0
		for _, m := range w.machines {
			if files += len(m.files); m.session != nil {
				return false
			}
		}
		// The last delayed change may still leave a wiped copy as the only current one.
		lost = r.Epoch > 0 && !slices.ContainsFunc(r.Copies, w.isIntact)
		return r.Writer == "" && (lost || w.isWhole(r) && files == r.Want && (!r.Dirty || r.Want == 1))
	})
	w.tally.lost += toInt(lost)
}

func (w *world) isWhole(r replica.Record) bool {
	return len(r.Copies) == r.Want && !slices.ContainsFunc(r.Copies, func(c replica.Copy) bool {
		return !w.isIntact(c) || c.MoveTo != "" && r.Want < len(w.machines)
	})
}

func (w *world) runUntil(what string, done func(replica.Record) bool) {
	for end := w.now + calmSteps; w.err == nil && !done(w.getRecord()); w.runStep() {
		if w.now > end {
			w.failf(stuck, "it does not %s", what)
		}
	}
}

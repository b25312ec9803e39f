package replica_test

import (
	"slices"
	"testing"

	"skein.dev/skein/internal/volume/replica"
)

// flaw breaks one rule of the protocol, in the decisions or in the model of the data path.
type flaw string

const (
	none flaw = ""

	dropsAtOnce        flaw = "a failed copy is dropped before the record has it as stale"
	dropsWhileSyncing  flaw = "a failed copy is dropped while a change that makes it current is in flight"
	ignoresAttempt     flaw = "an old record that has a copy as stale is believed"
	ignoresLastID      flaw = "a copy that an old record does not know is taken for removed"
	promotesEarly      flaw = "a copy becomes current before it is equal"
	promotesStale      flaw = "a writer starts from a stale copy"
	losesLastCurrent   flaw = "the last current copy is marked stale"
	ignoresDirty       flaw = "all current copies are kept after a crash"
	closesUnflushed    flaw = "a session is recorded as closed before its flush"
	resumesSession     flaw = "a session that was lost is resumed without a new epoch"
	servesUnfenced     flaw = "a writer opens without an answer from the copies"
	trustsLostTracking flaw = "changes are copied although their tracking was lost"
	ignoresStamp       flaw = "a new file is taken for the copy that was wiped"
	createsCurrent     flaw = "a new file is current although the volume has data"

	admitsOldEpochs     flaw = "a copy admits an old epoch"
	keepsOldConnections flaw = "a copy goes on serving old connections"
	forgetsEpoch        flaw = "a copy forgets its epoch in a power cut"
	admitsUnflushed     flaw = "a copy admits a writer without a flush"
	tracksFromDropOn    flaw = "writes that a dropped copy had not flushed are not tracked"
	catchesUpUnflushed  flaw = "a catch-up ends without a flush"
	fencesWithoutTrial  flaw = "a copy that cannot serve answers a fence like any other"
)

// The simulation can fail: without any one rule it finds the harm that the rule prevents.
func TestTheSimulationCatchesEachFlaw(t *testing.T) {
	for _, c := range []struct {
		flaw flaw
		want rule
		seed uint64 // where the search begins, to keep it short: renew it from the log when the model changes
	}{
		{dropsAtOnce, writeLost, 2},
		{dropsWhileSyncing, writeLost, 100},
		{ignoresAttempt, writeLost, 206},
		{ignoresLastID, writeLost, 28},
		{promotesEarly, writeLost, 4},
		{promotesStale, writeLost, 0},
		{losesLastCurrent, noneCurrent, 11},
		{ignoresDirty, readWentBack, 85},
		{closesUnflushed, copiesDiffer, 16},
		{resumesSession, readWentBack, 192},
		{servesUnfenced, twoWriters, 38},
		{trustsLostTracking, writeLost, 1104},
		{ignoresStamp, writeLost, 10},
		{createsCurrent, writeLost, 4},
		{admitsOldEpochs, twoWriters, 36},
		{keepsOldConnections, readWentBack, 130},
		{forgetsEpoch, twoWriters, 9195},
		{admitsUnflushed, readWentBack, 60},
		{tracksFromDropOn, writeLost, 130},
		{catchesUpUnflushed, writeLost, 15},
	} {
		t.Run(string(c.flaw), func(t *testing.T) {
			for seed := c.seed; seed < c.seed+10000; seed++ {
				w := newWorld(seed, c.flaw)
				if w.runFaults(faultySteps); w.err != nil && w.err.rule == c.want {
					t.Logf("seed %d: %v", seed, w.err)
					return
				}
			}
			t.Errorf("no seed shows that %s", c.want)
		})
	}
}

// decideWithFlaw misleads Decide, or overrules it.
func (w *world) decideWithFlaw(m *machine, s replica.Snapshot) replica.Effects {
	if w.flaw == none {
		return replica.Decide(s)
	}
	s.Record.Copies = slices.Clone(s.Record.Copies)
	r := &s.Record
	switch {
	case w.flaw == ignoresDirty:
		r.Dirty = false
	case w.flaw == ignoresLastID:
		r.LastID = 1 << 30
	case w.flaw == closesUnflushed && s.Session != nil && s.Session.Phase == replica.Closing:
		s.Session.Phase = replica.Closed
	case w.flaw == resumesSession && s.Session == nil && r.Writer == m.name && r.Serving:
		m.session = &session{id: r.Session, phase: replica.Starting, epoch: r.Epoch}
		return replica.Effects{}
	}
	for i := range r.Copies {
		c := &r.Copies[i]
		if w.flaw == ignoresStamp && c.Machine == m.name && c.Stamp != "" && m.findFile(c.Stamp) == nil && slices.Contains(w.wiped, c.Stamp) {
			m.files = append(m.files, &file{File: replica.File{Copy: c.ID, Stamp: c.Stamp}})
			return replica.Effects{}
		}
		if s.Session != nil {
			if change := w.misjudgeCopy(s.Session, c); change.Op != "" {
				return replica.Effects{Change: change}
			}
		}
	}
	return replica.Decide(s)
}

func (w *world) misjudgeCopy(s *replica.Session, c *replica.Copy) replica.Change {
	if w.flaw == promotesStale && s.Phase == replica.Starting && c.State == replica.Stale {
		c.State = replica.Current
	}
	i := slices.IndexFunc(s.Links, func(l replica.Link) bool { return l.Copy == c.ID })
	if i < 0 || s.Phase == replica.Starting {
		return replica.Change{}
	}
	switch l := &s.Links[i]; {
	case w.flaw == dropsAtOnce && l.State == replica.Failed,
		w.flaw == dropsWhileSyncing && l.State == replica.Failed && c.State == replica.Syncing && c.Attempt == l.Attempt:
		c.State = replica.Stale
	case w.flaw == ignoresAttempt && c.State == replica.Stale:
		c.Attempt = l.Attempt
	case w.flaw == promotesEarly && l.State == replica.Copying:
		l.State = replica.Equal
	case w.flaw == trustsLostTracking:
		l.Tracked = true
	case w.flaw == losesLastCurrent && l.State == replica.Failed && c.State == replica.Current:
		return replica.Change{Op: replica.OpStale, Copy: c.ID}
	}
	return replica.Change{}
}

// applyWithFlaw gets around the rule of Apply that would stop the flaw.
func (w *world) applyWithFlaw(r replica.Record, by replica.Actor, c replica.Change) (replica.Record, error) {
	epoch := r.Epoch
	switch {
	case w.flaw == ignoresDirty && c.Op == replica.OpOpen:
		r.Dirty = false
	case w.flaw == promotesStale && c.Op == replica.OpOpen:
		r.Copies = slices.Clone(r.Copies)
		for i := range r.Copies {
			if slices.Contains(c.Keep, r.Copies[i].ID) {
				r.Copies[i].State = replica.Current
			}
		}
	case w.flaw == createsCurrent && c.Op == replica.OpCreated, w.flaw == losesLastCurrent && c.Op == replica.OpStale:
		r.Epoch = 0
		after, err := r.Apply(by, c)
		after.Epoch = epoch
		return after, err
	}
	return r.Apply(by, c)
}

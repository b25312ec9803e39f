package replica_test

import (
	"slices"

	"skein.dev/skein/internal/volume/replica"
)

// fault is something that happens to the world, mostly to one machine.
type fault struct {
	name string
	do   func(w *world, m *machine)
}

var faults = []fault{
	{"kill the writer", func(_ *world, m *machine) { m.session, m.steps = nil, nil }},
	{"kill the server of the copies", (*world).breakConnections},
	{"cut the power", (*world).cutPower},
	{"cut the power for a moment", func(w *world, m *machine) { w.cutPower(m); m.off = false }},
	{"suspend", func(_ *world, m *machine) { m.suspended = true }},
	{"cut off", func(_ *world, m *machine) { m.cut = true }},
	{"fill the disk", func(_ *world, m *machine) { m.full = true }},
	{"break the engine", func(_ *world, m *machine) { m.noEngine = true }},
	{"hide the files", func(_ *world, m *machine) { m.hideFiles(true) }},
	{"drain", func(_ *world, m *machine) { m.draining = true }},
	{"stop the daemon", func(_ *world, m *machine) { m.daemonOff, m.steps, m.proposal = true, nil, nil }},
	{"restart the daemon", func(w *world, m *machine) { m.steps, m.proposal, m.seen = nil, nil, w.rand.IntN(len(w.records)) }},
	{"lose the quorum", func(w *world, _ *machine) { w.noQuorum = true }},
	{"wipe the disk", (*world).wipeDisk},
	{"stall a connection", func(w *world, m *machine) {
		if l := w.pickLink(m); l != nil {
			l.conn.stalled = w.now + w.rand.IntN(300)
		}
	}},
	{"time out", func(w *world, m *machine) {
		if l := w.pickLink(m); l != nil {
			w.failLink(l)
		}
	}},
	{"lose the tracked changes", func(w *world, m *machine) {
		if l := w.pickLink(m); l != nil && l.State == replica.Dropped {
			l.Tracked, l.todo = false, 0
		}
	}},
	{"move the pod", func(w *world, _ *machine) { w.consumer = w.pickMachine().name }},
	{"move the pod of a lost machine", func(w *world, m *machine) {
		m.cut, m.suspended = w.rand.IntN(2) == 0, w.rand.IntN(2) == 0
		w.consumer = w.pickMachine().name
	}},
	replaceWriter,
	{"end the pod", func(w *world, _ *machine) { w.consumer = "" }},
	{"want another number", func(w *world, _ *machine) {
		_ = w.commit(user, replica.Change{Op: replica.OpWant, Want: 1 + w.rand.IntN(replica.MaxWant)})
	}},
	{"move a copy", func(w *world, m *machine) {
		if all := w.getRecord().Copies; len(all) > 0 {
			_ = w.commit(user, replica.Change{Op: replica.OpMove, Copy: all[w.rand.IntN(len(all))].ID, Machine: m.name}) // it may have one
		}
	}},
}

// replaceWriter leaves a writer that runs on, reaches the copies and does not know.
var replaceWriter = fault{"replace a writer whose daemon hangs", func(w *world, m *machine) {
	m.daemonOff, w.consumer = true, w.pickMachine().name
	if l := w.pickLink(m); l != nil && w.rand.IntN(2) == 0 {
		l.conn.stalled = w.now + w.rand.IntN(300)
	}
	_ = w.commit(leader, replica.Change{Op: replica.OpAppoint, Machine: w.consumer}) // if it is refused, nothing happens
}}

func (w *world) pickLink(m *machine) *link {
	if m.session == nil || len(m.session.links) == 0 {
		return nil
	}
	return m.session.links[w.rand.IntN(len(m.session.links))]
}

// breakConnections spares those that are still being dialled.
func (w *world) breakConnections(m *machine) {
	for _, c := range w.conns {
		c.broken = c.broken || c.to == m && (len(c.requests) == 0 || c.requests[0].kind != hello)
	}
}

// cutPower loses the processes, and any of the blocks that were not flushed.
func (w *world) cutPower(m *machine) {
	w.breakConnections(m)
	m.off, m.session, m.steps, m.proposal = true, nil, nil, nil
	for _, f := range m.files {
		for b := range blocks {
			if w.rand.IntN(3) == 0 {
				f.disk[b] = f.cache[b]
			}
		}
		if f.cache = f.disk; w.flaw == forgetsEpoch {
			f.epoch = 0
		}
	}
}

// wipeDisk is also a new machine of the same name. It mostly spares the last current copy:
// a run has little to show after that.
func (w *world) wipeDisk(m *machine) {
	elsewhere := func(c replica.Copy) bool { return c.Machine != m.name && w.isIntact(c) }
	if !slices.ContainsFunc(w.getRecord().Copies, elsewhere) && w.rand.IntN(20) != 0 {
		return
	}
	for _, f := range m.files {
		w.wiped = append(w.wiped, f.Stamp)
	}
	m.files = nil
	if w.breakConnections(m); w.rand.IntN(2) == 0 {
		w.cutPower(m)
	}
}

func (w *world) isIntact(c replica.Copy) bool {
	return c.State == replica.Current && !slices.Contains(w.wiped, c.Stamp)
}

// suspendNewWriter replaces a writer whose connections will arrive only when it wakes.
func (w *world) suspendNewWriter(m *machine) {
	m.suspended, m.cut, w.consumer = true, true, w.pickMachine().name
	if w.log != nil {
		w.logf("FAULT at %s: suspend the new writer", m.name)
	}
}

// raceProposal fails the link about which a proposal has just been sent.
func (w *world) raceProposal() {
	for _, m := range w.machines {
		if m.session == nil || m.sent == nil || m.sent.due <= w.now {
			continue
		}
		if l := m.session.findLink(m.sent.change.Copy); l != nil {
			w.failLink(l)
		}
	}
}

func (w *world) mend(m *machine) {
	m.off, m.suspended, m.cut, m.full, m.draining, m.daemonOff, w.noQuorum = false, false, false, false, false, false, false
	m.noEngine, m.seemsUp = false, false
	m.hideFiles(false)
}

func (m *machine) hideFiles(hidden bool) {
	for _, f := range m.files {
		f.hidden = hidden
	}
}

// runFaults runs with some kinds of fault, at some pace: with all of them at once no
// volume would get far.
func (w *world) runFaults(steps int) {
	var chosen []fault
	for range 2 + w.rand.IntN(8) {
		chosen = append(chosen, faults[w.rand.IntN(len(faults))])
	}
	if w.rand.IntN(3) == 0 {
		chosen = append(chosen, replaceWriter)
	}
	pause := 25 << w.rand.IntN(4)
	for w.now < steps && w.err == nil {
		if w.runStep(); w.now < 200 && w.rand.IntN(4) != 0 {
			continue
		}
		if w.rand.IntN(50) == 0 {
			m := w.pickMachine()
			if w.mend(m); w.log != nil {
				w.logf("mend %s", m.name)
			}
		}
		if w.tempting && w.rand.IntN(2) == 0 {
			w.raceProposal()
		}
		if w.tempting = false; w.rand.IntN(pause) == 0 {
			f, m := chosen[w.rand.IntN(len(chosen))], w.pickMachine()
			if w.rand.IntN(2) == 0 {
				m = w.pickWriter()
			}
			if w.log != nil {
				w.logf("FAULT at %s: %s", m.name, f.name)
			}
			f.do(w, m)
			w.checkSafety()
		}
	}
}

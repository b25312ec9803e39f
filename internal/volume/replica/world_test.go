package replica_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"skein.dev/skein/internal/volume/replica"
)

const (
	tick         = 50 * time.Millisecond // a step
	rebuildAfter = 400 * tick
	retryAfter   = 30 // steps
)

type machine struct {
	name, zone string
	// Each fault lasts until it is mended.
	off, suspended, cut, full, noEngine, draining, daemonOff bool
	// seemsUp says that the leader has not noticed yet that it is off.
	seemsUp bool

	files    []*file
	session  *session
	seen     int            // the revision of the record that its daemon has
	steps    []replica.Step // decided, and not yet taken
	proposal *proposal      // to be sent after them
	sent     *proposal
	failedAt map[replica.CopyID]int
}

func (m *machine) isRunning() bool { return !m.off && !m.suspended }

func (m *machine) findFile(stamp string) *file {
	for _, f := range m.files {
		if f.Stamp == stamp {
			return f
		}
	}
	return nil
}

func (m *machine) removeFile(name replica.File) {
	if f := m.findFile(name.Stamp); f != nil && f.admitted != nil {
		f.admitted.broken = true
	}
	m.files = slices.DeleteFunc(m.files, func(f *file) bool { return f.File == name })
}

// proposal is a compare-and-swap on its way. Its sender never learns the outcome.
type proposal struct {
	revision int
	by       replica.Actor
	change   replica.Change
	due      int
}

// tally counts what a run has been through, to show that it tested something.
type tally struct{ acknowledged, failovers, cleanOpens, changedOnly, whole, removed, lost int }

// world is a mesh with one volume.
type world struct {
	rand  *rand.Rand
	now   int
	names int
	flaw  flaw
	calm  bool      // faults have stopped
	sound bool      // there has been none
	log   io.Writer // may be nil
	err   *violation
	tally tally

	records   []replica.Record // by revision
	proposals []*proposal
	noQuorum  bool
	tempting  bool // an agent's proposal was just held up: a good moment for a fault

	machines  []*machine
	conns     []*conn
	consumer  string
	goodAt    map[replica.CopyID]int // when the leader last saw the copy current
	releaseAt int

	// The truth, which only the checks see.
	promised, read image // the newest values that were acknowledged, and read
	acknowledged   int   // when that last happened
	served         replica.Epoch
	wiped          []string // stamps
}

func newWorld(seed uint64, f flaw) *world {
	w := &world{rand: rand.New(rand.NewPCG(seed, 0)), flaw: f, goodAt: map[replica.CopyID]int{}}
	for i := range 3 + w.rand.IntN(2) {
		w.machines = append(w.machines, &machine{name: "node" + strconv.Itoa(i+1), zone: strconv.Itoa(i % 3), failedAt: map[replica.CopyID]int{}})
	}
	w.records = []replica.Record{{Size: blocks, Want: 2 + w.rand.IntN(2)}}
	w.consumer = w.pickMachine().name
	return w
}

func (w *world) getRecord() replica.Record { return w.records[len(w.records)-1] }

func (w *world) pickMachine() *machine { return w.machines[w.rand.IntN(len(w.machines))] }

func (w *world) findMachine(name string) *machine {
	return w.machines[name[len(name)-1]-'1']
}

func (w *world) makeName() string {
	w.names++
	return strconv.Itoa(w.names)
}

// isUnlucky is true once in n times, while there are faults.
func (w *world) isUnlucky(n int) bool { return !w.calm && w.rand.IntN(n) == 0 }

// runStep lets one part of the world move.
func (w *world) runStep() {
	w.now++
	switch n := w.rand.IntN(20); {
	case n < 1:
		w.runLeader()
	case n < 3:
		w.runStore()
	case n < 5:
		w.runDaemon(w.pickMachine())
	case n < 8:
		w.runDaemon(w.pickWriter())
	case n < 12:
		w.runNetwork()
	default:
		w.runSession(w.pickWriter())
	}
	w.checkSafety()
}

// pickWriter prefers machines that have a session, which is where most happens.
func (w *world) pickWriter() *machine {
	m := w.pickMachine()
	for i := 0; m.session == nil && i < 6; i++ {
		m = w.pickMachine()
	}
	return m
}

func (w *world) runSession(m *machine) {
	s := m.session
	if s == nil || !m.isRunning() {
		return
	}
	for _, l := range s.links {
		if w.rand.IntN(2) == 0 {
			w.runLink(s, l)
		}
	}
	if w.rand.IntN(2) == 0 {
		w.runPod(m, s)
	}
}

func (w *world) runNetwork() {
	w.conns = slices.DeleteFunc(w.conns, func(c *conn) bool { return c.broken })
	for _, c := range w.conns {
		if len(c.requests) > 0 && w.rand.IntN(2) == 0 {
			w.deliverRequest(c)
		}
	}
}

// readRecord returns a revision: mostly the newest, now and then one from long before.
func (w *world) readRecord() int {
	if w.isUnlucky(10) {
		return max(0, len(w.records)-2-w.rand.IntN(8))
	}
	return len(w.records) - 1
}

func (w *world) runDaemon(m *machine) {
	if !m.isRunning() || m.daemonOff {
		return
	}
	if len(m.steps) == 0 && m.proposal == nil {
		w.decide(m)
	}
	for len(m.steps) > 0 {
		if m.suspended || w.isUnlucky(8) {
			return
		}
		if w.log != nil {
			w.logf("%s: %+v", m.name, m.steps[0])
		}
		w.tally.changedOnly += toInt(m.steps[0].Action == replica.CopyChanged)
		w.tally.whole += toInt(m.steps[0].Action == replica.CopyWhole)
		w.takeStep(m, m.steps[0])
		m.steps = m.steps[1:]
	}
	// A daemon does not repeat itself at once, so that a late proposal is really late.
	if p, old := m.proposal, m.sent; p != nil && !m.cut &&
		(old == nil || old.revision != p.revision || old.change.Op != p.change.Op || old.due < w.now) {
		m.sent = p
		w.sendProposal(p)
	}
	m.proposal = nil
}

func (w *world) decide(m *machine) {
	if !m.cut && !w.isUnlucky(4) {
		m.seen = w.readRecord()
	}
	s := replica.Snapshot{Machine: m.name, Record: w.records[m.seen], Session: m.session.describe()}
	for _, f := range m.files {
		if !f.hidden {
			s.Files = append(s.Files, f.File)
		}
	}
	for _, c := range s.Record.Copies {
		if at, failed := m.failedAt[c.ID]; failed && w.now < at+retryAfter || w.findMachine(c.Machine).off {
			s.Avoid = append(s.Avoid, c.ID)
		}
	}
	e := w.decideWithFlaw(m, s)
	if m.steps = e.Steps; e.Change.Op != "" {
		m.proposal = &proposal{revision: m.seen, by: replica.Actor{Role: replica.Agent, Machine: m.name}, change: e.Change}
	}
}

// runLeader is any leader, also one that was deposed and is wrong about who is up.
func (w *world) runLeader() {
	revision := w.readRecord()
	r := w.records[revision]
	c := replica.Cluster{
		Consumer: w.consumer, RebuildAfter: rebuildAfter,
		Behind: make(map[replica.CopyID]time.Duration, len(r.Copies)), Machines: make([]replica.Machine, len(w.machines)),
	}
	for i, m := range w.machines {
		c.Machines[i] = replica.Machine{
			Name: m.name, Zone: m.zone, Draining: m.draining, Free: int64(toInt(!m.full)) * blocks,
			Up: (m.isRunning() && !m.cut || m.seemsUp) != w.isUnlucky(50),
		}
	}
	for _, o := range r.Copies {
		m := w.findMachine(o.Machine)
		if _, known := w.goodAt[o.ID]; !known || o.State == replica.Current && m.isRunning() && !m.cut {
			w.goodAt[o.ID] = w.now
		}
		c.Behind[o.ID] = time.Duration(w.now-w.goodAt[o.ID]) * tick
	}
	if !r.Release {
		w.releaseAt = w.now
	}
	c.Releasing = time.Duration(w.now-w.releaseAt) * tick
	if v := replica.Plan(r, c); v.Change.Op != "" {
		w.sendProposal(&proposal{revision: revision, by: replica.Actor{Role: replica.Leader}, change: v.Change})
	}
}

func (w *world) sendProposal(p *proposal) {
	if p.due = w.now; w.isUnlucky(6) {
		p.due += w.rand.IntN(150)
		w.tempting = p.by.Role == replica.Agent
	}
	if !w.isUnlucky(20) {
		w.proposals = append(w.proposals, p)
	}
}

func (w *world) runStore() {
	w.proposals = slices.DeleteFunc(w.proposals, func(p *proposal) bool { return p.revision != len(w.records)-1 })
	if w.noQuorum {
		return
	}
	for i, first := 0, w.rand.IntN(64); i < len(w.proposals); i++ {
		p := w.proposals[(first+i)%len(w.proposals)]
		if p.due > w.now {
			continue
		}
		if err := w.commit(p.by, p.change); err != nil && w.flaw == none {
			w.failf(changeRefused, "%+v proposed %+v: %v", p.by, p.change, err)
		}
		p.revision = -1
		return
	}
}

func (w *world) commit(by replica.Actor, c replica.Change) error {
	before := w.getRecord()
	after, err := w.applyWithFlaw(before, by, c)
	if err != nil {
		return err
	}
	if w.flaw == none {
		if err := replica.ValidateUpdate(before, after, by); err != nil {
			w.failf(changeRefused, "the result of %+v is not valid: %v", c, err)
		}
	}
	w.records = append(w.records, after)
	w.tally.failovers += toInt(c.Op == replica.OpOpen && before.Dirty)
	w.tally.cleanOpens += toInt(c.Op == replica.OpOpen && !before.Dirty && before.Epoch > 1)
	w.tally.removed += toInt(c.Op == replica.OpRemove)
	if w.log != nil {
		w.logf("%s %s: %s => %+v", by.Role, by.Machine, c.Op, after)
	}
	return nil
}

func (w *world) logf(format string, args ...any) {
	_, _ = fmt.Fprintf(w.log, "%5d %s\n", w.now, fmt.Sprintf(format, args...))
}

func toInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

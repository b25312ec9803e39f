package replica_test

import (
	"math/bits"
	"slices"

	"skein.dev/skein/internal/volume/replica"
)

// This file models the data path: files, connections, and the writer's process.

const blocks = 4

// value is what a write puts into a block. Those of a later epoch are larger, and so are
// later ones of the same epoch.
type value uint64

type image [blocks]value

// blockSet has a bit for each block.
type blockSet uint8

const allBlocks blockSet = 1<<blocks - 1

type file struct {
	replica.File
	epoch       replica.Epoch
	cache, disk image
	admitted    *conn // the one connection that it serves
	hidden      bool  // it cannot be found for now, but an engine that has it open goes on
}

type requestKind int

const (
	hello requestKind = iota
	write
	flush
)

type request struct {
	kind  requestKind
	block int
	value value
}

// conn delivers in order, at any pace, also after the writer has given it up or died.
type conn struct {
	from, to *machine
	stamp    string
	epoch    replica.Epoch
	requests []request
	replies  []requestKind
	greeted  bool // the writer has the answer to hello
	broken   bool // refused, cut, or answered with an error
	full     bool // the answer to hello said that there is no room
	stalled  int  // until this step
}

type link struct {
	replica.Link
	conn    *conn
	waiting int      // requests without a reply
	unsafe  blockSet // written since the last flush that the copy confirmed
	todo    blockSet // what a catch-up has yet to copy
	flushed bool     // the catch-up has sent its last request
}

func (l *link) isAttached() bool { return l.State == replica.Equal || l.State == replica.Copying }

func (l *link) send(r request) {
	l.conn.requests = append(l.conn.requests, r)
	l.waiting++
	if r.kind == write {
		l.unsafe |= 1 << r.block
	}
}

type session struct {
	id    string
	phase replica.Phase
	epoch replica.Epoch
	links []*link

	// The pod has one request at a time.
	busy      bool
	request   request
	known     blockSet // what it has read or written
	content   image    // of those blocks
	unflushed blockSet
}

func (s *session) findLink(id replica.CopyID) *link {
	for _, l := range s.links {
		if l.Copy == id {
			return l
		}
	}
	return nil
}

func (s *session) isWriting(block int) bool {
	return s.busy && s.request.kind == write && s.request.block == block
}

// takePlace forgets dropped links when there are many, as the data path does.
func (s *session) takePlace(id replica.CopyID) {
	crowded := len(s.links) >= replica.MaxWant
	s.links = slices.DeleteFunc(s.links, func(l *link) bool { return l.Copy == id || crowded && l.State == replica.Dropped })
}

func (s *session) describe() *replica.Session {
	if s == nil {
		return nil
	}
	out := &replica.Session{ID: s.id, Phase: s.phase, Epoch: s.epoch, Links: make([]replica.Link, len(s.links))}
	for i, l := range s.links {
		out.Links[i] = l.Link
	}
	return out
}

// connect replaces the session's link to the copy.
func (w *world) connect(m *machine, c replica.Copy, state replica.LinkState) *link {
	s := m.session
	l := &link{
		Link: replica.Link{Copy: c.ID, State: state, Attempt: c.Attempt},
		conn: &conn{from: m, to: w.findMachine(c.Machine), stamp: c.Stamp, epoch: s.epoch},
	}
	if l.send(request{kind: hello}); w.isUnlucky(15) {
		l.conn.stalled = w.now + w.rand.IntN(400)
	}
	s.takePlace(c.ID)
	s.links = append(s.links, l)
	w.conns = append(w.conns, l.conn)
	return l
}

func (w *world) takeStep(m *machine, step replica.Step) {
	s := m.session
	switch step.Action {
	case replica.Create:
		w.createFile(m, step.Copies[0].ID)
	case replica.Delete:
		m.removeFile(replica.File{Copy: step.Copies[0].ID, Stamp: step.Copies[0].Stamp})
	case replica.Start:
		m.session = &session{id: w.makeName(), phase: replica.Starting}
	default:
		if s != nil {
			w.takeSessionStep(m, s, step)
		}
	}
}

// createFile may break off, and leave remains without a stamp.
func (w *world) createFile(m *machine, id replica.CopyID) {
	if m.removeFile(replica.File{Copy: id}); m.full || slices.ContainsFunc(m.files, func(f *file) bool { return f.Copy == id }) {
		return
	}
	f := &file{File: replica.File{Copy: id}}
	if m.files = append(m.files, f); !w.isUnlucky(8) {
		f.Stamp = w.makeName()
	}
}

func (w *world) takeSessionStep(m *machine, s *session, step replica.Step) {
	switch step.Action {
	case replica.Fence:
		s.epoch = step.Epoch
		l := w.connect(m, step.Copies[0], replica.Fencing)
		if w.flaw == servesUnfenced {
			l.State, l.conn.broken = replica.Fenced, true
		}
	case replica.Serve:
		s.phase, s.links = replica.Serving, nil
		for _, c := range step.Copies {
			w.connect(m, c, replica.Equal).Tracked = true
		}
		if w.served = max(w.served, s.epoch); w.isUnlucky(20) {
			m.session = nil // a copy did not answer
		} else if w.isUnlucky(8) {
			w.suspendNewWriter(m)
		}
	case replica.Drop:
		if l := s.findLink(step.Copies[0].ID); l != nil && l.State != replica.Dropped && l.Attempt == step.Copies[0].Attempt {
			w.dropLink(l)
		}
	case replica.CopyWhole:
		w.connect(m, step.Copies[0], replica.Copying).todo = allBlocks
	case replica.CopyChanged:
		if old := s.findLink(step.Copies[0].ID); old != nil && (old.Tracked || w.flaw == trustsLostTracking) {
			l := w.connect(m, step.Copies[0], replica.Copying)
			l.todo, l.Tracked = old.todo, true
		}
	case replica.Close:
		if m.name != w.consumer { // else its pod has the device mounted
			s.phase = replica.Closing
		}
	default:
		if w.sound && m.name == w.consumer && s.phase == replica.Serving {
			w.failf(podStopped, "on %s", m.name)
		}
		m.session = nil
	}
}

func (w *world) dropLink(l *link) {
	if l.State = replica.Dropped; w.flaw != tracksFromDropOn {
		l.todo |= l.unsafe
	} else if s := l.conn.from.session; s.busy && s.request.kind == write {
		l.todo |= 1 << s.request.block
	}
}

func (w *world) failLink(l *link) {
	switch {
	case l.State == replica.Copying && w.rand.IntN(2) == 0:
		w.dropLink(l)
	case l.isAttached() || l.State == replica.Fencing:
		l.State = replica.Failed
	default:
		return
	}
	l.conn.from.failedAt[l.Copy] = w.now
}

func (w *world) canReach(c *conn) bool {
	return c.to.isRunning() && (c.from == c.to || !c.from.cut && !c.to.cut) && c.stalled <= w.now
}

func (w *world) admitsEpoch(f *file, e replica.Epoch) bool {
	return e >= f.epoch || w.flaw == admitsOldEpochs
}

// deliverRequest has a copy serve the next request of a connection.
func (w *world) deliverRequest(c *conn) {
	if c.broken || !w.canReach(c) || c.requests[0].kind != hello && !c.greeted {
		return
	}
	r, f := c.requests[0], c.to.findFile(c.stamp)
	c.requests = c.requests[1:]
	switch {
	case f == nil || f.hidden && r.kind == hello:
		c.broken = true
	case r.kind == hello && !w.admitsEpoch(f, c.epoch):
		c.broken = true
	case r.kind == hello:
		if f.admitted != nil && w.flaw != keepsOldConnections {
			f.admitted.broken = true
		}
		if f.epoch, f.admitted = c.epoch, c; w.flaw != admitsUnflushed {
			f.disk = f.cache
		}
		if w.flaw != fencesWithoutTrial {
			c.broken, c.full = c.to.noEngine, c.to.full
		}
	case c.to.full || c.to.noEngine:
		c.broken = true
	case r.kind == write:
		f.cache[r.block] = r.value
	default:
		f.disk = f.cache
	}
	if !c.broken {
		c.replies = append(c.replies, r.kind)
	}
}

// runLink lets the writer take a reply, notice a failure, or copy a block.
func (w *world) runLink(s *session, l *link) {
	c := l.conn
	switch {
	case !l.isAttached() && l.State != replica.Fencing:
	case len(c.replies) > 0 && w.canReach(c):
		kind := c.replies[0]
		c.replies, c.greeted = c.replies[1:], true
		if l.waiting--; kind == flush && l.waiting == 0 {
			l.unsafe = 0
		}
		if l.State == replica.Fencing && c.full {
			l.State, c.from.failedAt[l.Copy] = replica.Full, w.now
		} else if l.State == replica.Fencing {
			l.State = replica.Fenced
		}
	case c.broken || !w.canReach(c):
		if w.rand.IntN(4) == 0 {
			w.failLink(l)
		}
	case l.State != replica.Copying || s.phase != replica.Serving || l.waiting > 0:
	case l.todo != 0:
		b := bits.TrailingZeros8(uint8(l.todo))
		if source := w.chooseSource(s); source != nil && !s.isWriting(b) {
			l.todo &^= 1 << b
			l.send(request{write, b, source.cache[b]})
		}
	case !l.flushed:
		if l.flushed = true; w.flaw != catchesUpUnflushed {
			l.send(request{kind: flush})
		}
	default:
		l.State, l.Tracked = replica.Equal, true
	}
}

// chooseSource returns a file from which the session can read now.
func (w *world) chooseSource(s *session) *file {
	if len(s.links) == 0 {
		return nil
	}
	l := s.links[w.rand.IntN(len(s.links))]
	if l.State != replica.Equal || !l.conn.greeted || l.conn.broken || !w.canReach(l.conn) {
		return nil
	}
	return l.conn.to.findFile(l.conn.stamp)
}

// runPod finishes the pod's request if all copies have answered, or begins another.
func (w *world) runPod(m *machine, s *session) {
	switch {
	case s.phase == replica.Starting || s.phase == replica.Closed:
	case s.busy:
		w.finishRequest(s)
	case s.phase == replica.Closing:
		s.beginRequest(request{kind: flush, block: closing})
	case m.name != w.consumer && w.calm: // else it may be a pod that should have ended
	default:
		switch b, kind := w.rand.IntN(blocks), w.rand.IntN(8); {
		case kind < 3:
			w.readBlock(s, b)
		case kind < 6:
			s.beginRequest(request{write, b, value(s.epoch)<<32 | value(w.now)})
		default:
			s.beginRequest(request{kind: flush})
		}
	}
}

// closing marks a session's last flush.
const closing = -1

func (s *session) beginRequest(r request) {
	s.busy, s.request = true, r
	for _, l := range s.links {
		if l.isAttached() {
			l.send(r)
		} else if r.kind == write {
			l.todo |= 1 << r.block
		}
	}
}

func (w *world) finishRequest(s *session) {
	equal := false
	for _, l := range s.links {
		if l.State == replica.Failed || l.isAttached() && l.waiting > 0 {
			return
		}
		equal = equal || l.State == replica.Equal
	}
	if !equal {
		return
	}
	s.busy = false
	if r := s.request; r.kind == write {
		s.content[r.block] = r.value
		s.known |= 1 << r.block
		s.unflushed |= 1 << r.block
		return
	}
	for b := range blocks {
		if s.unflushed&(1<<b) != 0 {
			w.promised[b] = max(w.promised[b], s.content[b])
			w.acknowledged = w.now
			w.tally.acknowledged++
		}
	}
	if s.unflushed = 0; s.request.block == closing {
		s.phase = replica.Closed
	}
}

// readBlock checks that a session reads what it last read or wrote, and that the newest
// session reads nothing older than what any before it acknowledged or read. A session that
// was replaced and does not know may still read its own past from a copy that was not fenced.
func (w *world) readBlock(s *session, b int) {
	f := w.chooseSource(s)
	if f == nil {
		return
	}
	got, bit := f.cache[b], blockSet(1)<<b
	if s.known&bit != 0 && got != s.content[b] {
		w.failf(readWentBack, "epoch %d reads %x in block %d, after %x", s.epoch, got, b, s.content[b])
	}
	s.known, s.content[b] = s.known|bit, got
	if s.epoch < w.served {
		return
	}
	if want := max(w.promised[b], w.read[b]); got < want {
		w.failf(readWentBack, "epoch %d reads %x in block %d, an earlier one had %x", s.epoch, got, b, want)
	}
	if s.unflushed&bit == 0 {
		w.read[b] = got
	}
}

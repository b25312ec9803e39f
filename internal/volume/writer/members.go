package writer

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
)

var errClosed = errors.New("the writer is closed")

// members are the copies of a writer. The engine has a fixed number of places to which it sends
// each write, and a member takes one of them.
type members struct {
	mu      sync.Mutex // guards the fields below, and the marked ones of each member
	places  []*member  // nil where none has been
	cookie  uint64     // of the last request
	closing bool       // no more may be written
	closed  bool
}

// member is one attempt to use a copy. It never returns from Dropped: a new member takes its place.
type member struct {
	place int
	// cut is closed when the member has failed or is dropped.
	cut chan struct{}
	// tended is closed when it no longer uses the place's bitmap and job.
	tended chan struct{}

	sending sync.Mutex // held while a request is written to out; taken before members.mu
	out     *bufio.Writer
	// awaitingEngine counts the goroutines that cannot serve the copy until the engine reads or writes.
	awaitingEngine atomic.Int32

	// Guarded by members.mu:
	status  CopyStatus
	conn    io.Closer // nil until it is connected
	pending map[uint64]pending
	heard   bool // a reply came, or none was due, since the last look for silence
	missed  int  // the looks since then
}

func newMember(place int, status CopyStatus) *member {
	return &member{place: place, status: status, cut: make(chan struct{}), tended: make(chan struct{}), pending: map[uint64]pending{}}
}

// isCurrentLocked reports whether m has every acknowledged write. It may be nil.
func (m *member) isCurrentLocked() bool {
	return m != nil && (m.status.State == Attached || m.status.State == Failed)
}

// isAttachedLocked may be called on nil.
func (m *member) isAttachedLocked() bool { return m != nil && m.status.State == Attached }

func (m *member) isCut() bool {
	select {
	case <-m.cut:
		return true
	default:
		return false
	}
}

func (m *member) cutLocked() {
	if m.isCut() {
		return
	}
	close(m.cut)
	if m.conn != nil {
		_ = m.conn.Close() // it is given up
	}
}

func (ms *members) readStatus() Status {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	status := Status{Closed: ms.closed}
	for _, m := range ms.places {
		if m != nil {
			status.Copies = append(status.Copies, m.status)
		}
	}
	return status
}

// failMember takes note of a copy's failure. One that was never reported as equal cannot be on record as
// current, so nothing has to wait for it.
func (ms *members) failMember(m *member, reason error) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	ms.failLocked(m, reason)
}

func (ms *members) failLocked(m *member, reason error) {
	if m.isCut() {
		return
	}
	m.status.Reason = reason.Error()
	if m.status.State == CatchingUp {
		ms.dropLocked(m)
		return
	}
	m.status.State = Failed
	m.cutLocked()
}

// dropCopy implements Writer.Drop.
func (ms *members) dropCopy(c Copy) error {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	m := ms.findLocked(c)
	if m == nil || m.status.Attempt != c.Attempt || m.status.State == Dropped {
		return nil
	}
	if !slices.ContainsFunc(ms.places, func(other *member) bool { return other != m && other.isCurrentLocked() }) {
		return fmt.Errorf("copy %s is the last that has all writes: stop the writer instead", c.Stamp)
	}
	ms.dropLocked(m)
	return nil
}

func (ms *members) dropLocked(m *member) {
	m.status.State = Dropped
	m.cutLocked()
	held := m.pending
	m.pending = nil
	go ms.releaseRequests(m, held)
}

func (ms *members) findLocked(c Copy) *member {
	for _, m := range ms.places {
		if m != nil && m.status.Stamp == c.Stamp {
			return m
		}
	}
	return nil
}

// admitCopy gives a copy that is to catch up a place, and returns its member and the one that had the
// place, if any. m is nil if the attempt is known.
func (ms *members) admitCopy(c CatchUp) (m, before *member, err error) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	known := ms.findLocked(c.Copy)
	switch {
	case known != nil && known.status.Attempt == c.Attempt:
		return nil, nil, nil
	case ms.closing:
		return nil, nil, errClosed
	case c.BytesPerSecond < 0:
		return nil, nil, errors.New("the rate of a catch-up cannot be negative")
	case known != nil && known.status.State != Dropped:
		return nil, nil, fmt.Errorf("copy %s is %s: drop it first", c.Stamp, known.status.State)
	case !c.Whole && (known == nil || !known.status.Tracked):
		return nil, nil, fmt.Errorf("the changes of copy %s are not known: catch up the whole", c.Stamp)
	}
	place := ms.choosePlaceLocked(known)
	if place < 0 {
		return nil, nil, fmt.Errorf("all %d places of the writer are taken: drop a copy first", len(ms.places))
	}
	before = ms.places[place]
	ms.places[place] = newMember(place, CopyStatus{Copy: c.Copy, State: CatchingUp, Tracked: !c.Whole})
	return ms.places[place], before, nil
}

// choosePlaceLocked returns the copy's own place, or else the one whose loss costs least, or -1.
func (ms *members) choosePlaceLocked(known *member) int {
	if known != nil {
		return known.place
	}
	for _, fits := range []func(*member) bool{
		func(m *member) bool { return m == nil },
		func(m *member) bool { return m.status.State == Dropped && !m.status.Tracked },
		func(m *member) bool { return m.status.State == Dropped },
	} {
		if place := slices.IndexFunc(ms.places, fits); place >= 0 {
			return place
		}
	}
	return -1
}

func (ms *members) noteProgress(m *member, copied, total int64) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	m.status.Copied, m.status.Total = copied, total
}

// promoteMember attaches a member that has caught up, unless it was dropped meanwhile: then the engine's
// job has written part of it to nowhere.
func (ms *members) promoteMember(m *member) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if m.status.State == CatchingUp {
		m.status.State, m.status.Tracked = Attached, true
	}
}

// close implements the gate's part of Writer.Close.
func (ms *members) close() {
	ms.mu.Lock()
	ms.closing = true
	var current []*member
	for _, m := range ms.places {
		if m.isCurrentLocked() {
			current = append(current, m)
		} else if m != nil && m.status.State == CatchingUp {
			ms.dropLocked(m)
		}
	}
	ms.mu.Unlock()
	for _, m := range current {
		ms.requestFlush(m)
	}
	ms.mu.Lock()
	defer ms.mu.Unlock()
	ms.closed = true
}

package writer

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"skein.dev/skein/internal/volume/nbd"
)

const (
	// bufferSize lets a small request or reply pass in one system call.
	bufferSize = 64 << 10
	// looks is how often a copy is looked at within Config.Silence.
	looks = 5
	// lastSilences is how many times that the last copies get.
	lastSilences = 24
)

// pending is a request that waits for a copy.
type pending struct {
	nbd.Request
	// succeed answers it, with the data of a read. No request is ever answered with an error.
	succeed func(data []byte)
}

// serveEngine forwards the requests on one of the engine's connections to the member in a place.
// It returns why it cannot go on.
func (ms *members) serveEngine(conn io.ReadWriter, place int, isCatchUp bool) error {
	in := bufio.NewReaderSize(conn, bufferSize)
	var replying sync.Mutex
	for {
		req, err := nbd.ReadRequest(in)
		if err != nil {
			return err
		}
		p := pending{req, func(data []byte) {
			replying.Lock()
			defer replying.Unlock()
			reply := net.Buffers{nbd.Reply{Cookie: req.Cookie}.Append(nil)}
			if len(data) > 0 {
				reply = append(reply, data)
			}
			_, _ = reply.WriteTo(conn) // the next read fails too
		}}
		if req.Command == nbd.Read {
			ms.forwardRead(p)
			continue
		}
		ms.mu.Lock()
		m, closing := ms.places[place], ms.closing
		ms.mu.Unlock()
		if closing && !isCatchUp && req.Command != nbd.Flush {
			return errors.New("the engine wrote after the writer was closed")
		}
		if err := ms.forwardRequest(m, p, in); err != nil {
			return err
		}
	}
}

// forwardRequest sends a write or a flush to m. If m is nil, dropped or not yet connected, it succeeds at
// once: the engine's bitmap, or a whole catch-up, makes up for it.
func (ms *members) forwardRequest(m *member, p pending, payload *bufio.Reader) error {
	if m != nil {
		if taken, err := ms.sendRequest(m, p, payload); taken {
			return err
		}
	}
	if p.Command == nbd.Write {
		if _, err := payload.Discard(int(p.Length)); err != nil {
			return fmt.Errorf("read the data of a write: %w", err)
		}
	}
	p.succeed(nil)
	return nil
}

// forwardRead sends a read to a member that is current. There always is one.
func (ms *members) forwardRead(p pending) {
	for taken := false; !taken; {
		taken, _ = ms.sendRequest(ms.chooseReader(), p, nil) // only a payload can fail
	}
}

// chooseReader prefers the local copy, and takes a failed one only if all have failed.
func (ms *members) chooseReader() *member {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	var best *member
	for _, m := range ms.places {
		if m.isCurrentLocked() && (best == nil || m.status.State == Attached && (best.status.State == Failed || m.status.GateDir != "")) {
			best = m
		}
	}
	return best
}

// sendRequest leaves a request with m until that confirms it or is dropped, and reports whether m took it.
// The error is the payload's.
func (ms *members) sendRequest(m *member, p pending, payload *bufio.Reader) (taken bool, err error) {
	m.sending.Lock()
	defer m.sending.Unlock()
	ms.mu.Lock()
	if m.conn == nil || m.status.State == Dropped {
		ms.mu.Unlock()
		return false, nil
	}
	ms.cookie++
	req := p.Request
	req.Cookie = ms.cookie // several connections of the engine share the copy's
	m.heard = m.heard || len(m.pending) == 0
	m.pending[req.Cookie] = p
	ms.mu.Unlock()

	_, _ = m.out.Write(req.Append(m.out.AvailableBuffer())) // Flush has the error
	if err := m.passPayload(req, payload); err != nil {
		return true, err
	}
	if err := m.out.Flush(); err != nil {
		ms.failMember(m, fmt.Errorf("connection lost: %w", err))
	}
	return true, nil
}

// passPayload takes all data of a write from the engine, even if they cannot be written.
func (m *member) passPayload(req nbd.Request, from *bufio.Reader) error {
	if req.Command != nbd.Write {
		return nil
	}
	for left := int(req.Length); left > 0; {
		m.awaitingEngine.Add(1)
		chunk, err := from.Peek(min(left, from.Size()))
		m.awaitingEngine.Add(-1)
		if err != nil {
			return fmt.Errorf("read the data of a write: %w", err)
		}
		_, _ = m.out.Write(chunk)
		_, _ = from.Discard(len(chunk)) // they are buffered
		left -= len(chunk)
	}
	return nil
}

// releaseRequests answers what a dropped member has held. Its reads go to another.
func (ms *members) releaseRequests(m *member, held map[uint64]pending) {
	m.sending.Lock() // the engine must not get a reply to a write that it is still sending
	defer m.sending.Unlock()
	for _, p := range held {
		if p.Command == nbd.Read {
			go ms.forwardRead(p)
		} else {
			p.succeed(nil)
		}
	}
}

// requestFlush waits as a write does, and reports whether m has confirmed it and is still in use.
func (ms *members) requestFlush(m *member) bool {
	answered := make(chan struct{})
	if taken, _ := ms.sendRequest(m, pending{nbd.Request{Command: nbd.Flush}, func([]byte) { close(answered) }}, nil); !taken {
		return false
	}
	<-answered
	return !m.isCut()
}

// connectMember gives m its connection, and watches that until m is cut.
func (ms *members) connectMember(m *member, conn io.ReadWriteCloser, silence time.Duration) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if m.isCut() {
		_ = conn.Close() // it was never used
		return
	}
	m.conn, m.out = conn, bufio.NewWriterSize(conn, bufferSize)
	go func() { ms.failMember(m, ms.receiveReplies(m, conn)) }()
	go ms.watchSilence(m, silence)
}

// receiveReplies passes on m's confirmations, until the first reply that is none.
func (ms *members) receiveReplies(m *member, conn io.Reader) error {
	in := bufio.NewReaderSize(conn, bufferSize)
	var data []byte
	for {
		reply, err := nbd.ReadReply(in)
		if err != nil {
			return fmt.Errorf("connection lost: %w", err)
		}
		if reply.Errno != 0 {
			return fmt.Errorf("the copy's disk: %w", reply.Errno)
		}
		ms.mu.Lock()
		p, asked := m.pending[reply.Cookie]
		ms.mu.Unlock()
		if !asked {
			return errors.New("the copy answered a request that was not sent")
		}
		data = data[:0]
		if p.Command == nbd.Read { // all of it first: another copy cannot finish half a reply
			data = slices.Grow(data, int(p.Length))[:p.Length]
			if _, err := io.ReadFull(in, data); err != nil {
				return fmt.Errorf("connection lost: %w", err)
			}
		}
		if !ms.settleRequest(m, reply.Cookie) {
			return net.ErrClosed
		}
		m.awaitingEngine.Add(1)
		p.succeed(data)
		m.awaitingEngine.Add(-1)
	}
}

// settleRequest takes a confirmed request from m, unless m was cut meanwhile.
func (ms *members) settleRequest(m *member, cookie uint64) bool {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if m.isCut() {
		return false
	}
	delete(m.pending, cookie)
	m.heard = true
	return true
}

// watchSilence fails m when it owes replies and sends none. It counts looks instead of reading the
// clock, so that a writer that was itself paused does not blame its copies.
func (ms *members) watchSilence(m *member, silence time.Duration) {
	ticker := time.NewTicker(silence / looks)
	defer ticker.Stop()
	for {
		select {
		case <-m.cut:
			return
		case <-ticker.C:
			ms.lookForSilence(m, silence)
		}
	}
}

func (ms *members) lookForSilence(m *member, silence time.Duration) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	m.missed++
	if m.heard || len(m.pending) == 0 || m.awaitingEngine.Load() > 0 {
		m.missed, m.heard = 0, false
	}
	isAnswering := func(other *member) bool { return other.isAttachedLocked() && other.missed <= 1 }
	switch {
	case m.missed < looks:
	case !m.isAttachedLocked() || slices.ContainsFunc(ms.places, isAnswering):
		ms.failLocked(m, fmt.Errorf("no answer for %s", silence))
	case m.missed >= looks*lastSilences: // all at once, so that none is given up for one that is as silent
		for _, other := range ms.places {
			if other.isAttachedLocked() {
				ms.failLocked(other, fmt.Errorf("no answer for %s", silence*lastSilences))
			}
		}
	}
}

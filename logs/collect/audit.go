package collect

import (
	"bytes"
	"context"
	"sync"
	"time"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/logs/record"
	"skein.dev/skein/logs/store"
)

// maxAuditBytes bounds the audit lines that wait for the store.
const maxAuditBytes = 512 << 10

// Audit records the audit lines of a peer's API server, which never waits for it. It is safe for
// concurrent use.
type Audit struct {
	stream *record.Stream
	wake   chan struct{}

	mu       sync.Mutex // guards the fields below
	waiting  record.Batch
	limiters limiters // by user
	written  uint64
}

// NewAudit returns a collector that holds what it is given until it runs.
func NewAudit(node member.Name) *Audit {
	return &Audit{
		stream: &record.Stream{Source: logsearch.Audit, Node: string(node)}, wake: make(chan struct{}, 1), limiters: limiters{},
	}
}

// Write takes one line. It never fails.
func (a *Audit) Write(line []byte) (int, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.written++
	l := record.Line{Stream: a.stream, Time: time.Now().UnixNano(), ID: a.written, Text: bytes.TrimSuffix(line, []byte{'\n'})}
	if m := a.limiters.findLimiter(findUser(line)); a.waiting.Size() >= maxAuditBytes {
		m.countDropped(l)
	} else {
		m.addLine(&a.waiting, l)
	}
	select {
	case a.wake <- struct{}{}:
	default:
	}
	return len(line), nil
}

// findUser returns the user's name in an audit line, empty if it has none. No text that a client
// chooses can pass for it: in those JSON escapes the quotes.
func findUser(line []byte) string {
	_, rest, _ := bytes.Cut(line, []byte(`"user":{"username":"`))
	name, _, _ := bytes.Cut(rest, []byte(`"`))
	return string(name)
}

// Run records into s until ctx ends.
func (a *Audit) Run(ctx context.Context, s *store.Store) {
	defer a.storeWaiting(s, true)
	var settled <-chan time.Time
	for sleep.For(ctx, minPause) == nil {
		isQuiet := false
		select {
		case <-a.wake:
		case <-settled:
			isQuiet = true
		case <-ctx.Done():
		}
		if settled = nil; a.storeWaiting(s, isQuiet) {
			settled = time.After(settleAfter)
		}
	}
}

// storeWaiting stores the lines that wait, and reports whether something is left to store.
func (a *Audit) storeWaiting(s *store.Store, noteDropped bool) bool {
	node := member.Name(a.stream.Node)
	if s.MakeRoom(node) != nil {
		return true
	}
	a.mu.Lock()
	if noteDropped {
		a.limiters.noteDropped(&a.waiting)
	}
	hasDropped := a.limiters.forgetIdle()
	lines := a.waiting
	a.waiting = record.Batch{}
	a.mu.Unlock()
	s.Append(node, &lines, nil)
	return hasDropped
}

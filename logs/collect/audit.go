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

	mu      sync.Mutex // guards the fields below
	waiting record.Batch
	limiter limiter
	written uint64
}

// NewAudit returns a collector that holds what it is given until it runs.
func NewAudit(node member.Name) *Audit {
	return &Audit{stream: &record.Stream{Source: logsearch.Audit, Node: string(node)}, wake: make(chan struct{}, 1)}
}

// Write takes one line. It never fails.
func (a *Audit) Write(line []byte) (int, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.written++
	l := record.Line{Stream: a.stream, Time: time.Now().UnixNano(), ID: a.written, Text: bytes.TrimSuffix(line, []byte{'\n'})}
	if a.waiting.Size() >= maxAuditBytes {
		a.limiter.countDropped(l, 1)
	} else {
		a.limiter.addLine(&a.waiting, l)
	}
	select {
	case a.wake <- struct{}{}:
	default:
	}
	return len(line), nil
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
		a.limiter.noteDropped(&a.waiting)
	}
	lines, hasDropped := a.waiting, a.limiter.dropped > 0
	a.waiting = record.Batch{}
	a.mu.Unlock()
	s.Append(node, &lines, nil)
	return hasDropped
}

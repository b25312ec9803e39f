package guard

import (
	"io"
	"log/slog"
	"sync"
	"time"
)

const (
	// diskPatience is how long guard and watchdog wait for the data directory's disk. It may hang
	// by the very fault that they are there for, as a disk on the network does.
	diskPatience = 100 * time.Millisecond
	// maxQueuedLog bounds the bytes that wait for a disk that hangs; further lines are dropped.
	maxQueuedLog = 64 << 10
)

// NewLog returns the log of a guard or a watchdog. It goes on without w if that hangs.
func NewLog(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(&logQueue{to: w}, nil)) }

// logQueue passes writes on, and keeps them while one is under way.
type logQueue struct {
	to io.Writer

	mu      sync.Mutex // guards the fields below
	queued  []byte
	writing bool
}

// Write waits for line to be written, so that the last words of a process are not lost, but for
// diskPatience at most, and not at all behind a write that took longer.
func (q *logQueue) Write(line []byte) (int, error) {
	q.mu.Lock()
	if len(q.queued) < maxQueuedLog {
		q.queued = append(q.queued, line...)
	}
	behind := q.writing
	q.writing = true
	q.mu.Unlock()
	if !behind {
		awaitDisk(q.writeQueued)
	}
	return len(line), nil
}

// writeQueued writes until nothing is queued.
func (q *logQueue) writeQueued() {
	for {
		q.mu.Lock()
		lines := q.queued
		q.queued, q.writing = nil, len(lines) > 0
		q.mu.Unlock()
		if len(lines) == 0 {
			return
		}
		_, _ = q.to.Write(lines) // there is no other place to say it
	}
}

// awaitDisk calls use and waits for its end for diskPatience; then it goes on in the background.
func awaitDisk(use func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		use()
	}()
	select {
	case <-done:
	case <-time.After(diskPatience):
	}
}

package query

import (
	"context"
	"errors"
	"math"
	"net/http"
	"time"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/logs/record"
)

// Found is the answer of all machines to a query.
type Found struct {
	Lines *record.Batch // as [Plan.NewResult] describes them
	More  bool          // something that matches is left out
	// Missing are the machines that have not answered in full, sorted.
	Missing []string
}

// Refusal is an error for the user with its HTTP status.
type Refusal struct {
	Status int
	Reason string
}

func (r Refusal) Error() string { return r.Reason }

// WriteError answers a request with err as plain text. What is no [Refusal] is the request's fault.
func WriteError(w http.ResponseWriter, err error) {
	status := http.StatusBadRequest
	if r, ok := errors.AsType[Refusal](err); ok {
		status = r.Status
	}
	http.Error(w, err.Error(), status)
}

// ClampTime returns the nanoseconds since 1970 of the nearest time that a query can have.
func ClampTime(t time.Time) int64 {
	return int64(min(max(t.Sub(time.Unix(0, 0)), 0), math.MaxInt64/4*3))
}

// maxCells bounds the counts of all machines together.
const maxCells = 256 << 10

// Merger makes one result of those of several machines, which have many lines in common.
type Merger struct {
	plan   *Plan
	result Result

	groups map[record.Stream]*record.Stream
	counts map[cell]mergedCount
	size   int
}

// mergedCount is the best count of a cell. A machine's own goes before that of a copy, which may
// be behind or have lines twice; else the higher one does.
type mergedCount struct {
	isOwn bool
	lines uint64
}

// NewMerger returns a merger that has no result yet.
func (p *Plan) NewMerger() *Merger {
	return &Merger{plan: p, result: p.NewResult(), groups: map[record.Stream]*record.Stream{}, counts: map[cell]mergedCount{}}
}

// Merge adds what a machine has finished with, as far as it is believed about the streams, and as
// far as the query matches: the machine may have ignored it. It fails only if ctx ends.
func (m *Merger) Merge(ctx context.Context, machine string, lines *record.Batch, isBelieved func(*record.Stream) bool) error {
	if m.plan.Kind != Counts {
		return m.plan.offerLines(ctx, lines, m.result, isBelieved)
	}
	for l := range lines.Lines() {
		if !isBelieved(l.Stream) || !m.plan.Overlaps(l.Time, l.Time) || m.size >= maxCells {
			continue
		}
		if m.groups[*l.Stream] == nil {
			m.groups[*l.Stream] = l.Stream
			m.size += record.StreamSize(l.Stream) / lineOverhead
		}
		at := cell{m.groups[*l.Stream], l.Time}
		count := mergedCount{isOwn: l.Stream.Node == machine || l.Stream.Source == logsearch.Event, lines: l.ID}
		before, known := m.counts[at]
		if !known {
			m.size++
		}
		if count.isOwn && !before.isOwn || count.isOwn == before.isOwn && count.lines > before.lines {
			m.counts[at] = count
		}
	}
	return nil
}

// Finish is [Result.Finish].
func (m *Merger) Finish() (lines *record.Batch, more bool) {
	if m.plan.Kind != Counts {
		return m.result.Finish()
	}
	var b record.Batch
	for at, count := range m.counts {
		b.Add(record.Line{Stream: at.group, Time: at.begin, ID: count.lines})
	}
	return &b, m.size >= maxCells
}

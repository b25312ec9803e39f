package collect

import (
	"fmt"
	"time"

	"skein.dev/skein/logs/record"
)

// What one writer may record, in bytes: a second, and at once. A line counts lineCost more than its text.
const (
	bytesPerSecond = 128 << 10
	burstBytes     = 8 << 20
	lineCost       = 32
)

// limiter is a token bucket for the lines of one writer. It goes by their own times, so lines that
// are read late pass as they would have then. The zero value is full.
type limiter struct {
	used     float64 // of burstBytes
	lastTime int64
	dropped  uint64
	last     record.Line // that was dropped, without its text
}

// addLine adds l to the batch unless it exceeds the limit. After a line that does, all are dropped
// for a second, and then one line tells how many.
func (m *limiter) addLine(to *record.Batch, l record.Line) { m.addLineAt(to, l, l.Time) }

// addLineAt is addLine for a line whose own time cannot be trusted.
func (m *limiter) addLineAt(to *record.Batch, l record.Line, at int64) {
	if passed := time.Duration(at - m.lastTime); passed > 0 || passed < -time.Minute { // stdout and stderr overtake each other; a clock jumps
		m.used, m.lastTime = max(0, m.used-max(0, passed.Seconds())*bytesPerSecond), at
	}
	cost := float64(min(len(l.Text), record.MaxText) + lineCost)
	if m.used+cost > burstBytes || m.dropped > 0 && m.used > burstBytes-bytesPerSecond {
		m.countDropped(l)
		return
	}
	m.used += cost
	m.noteDropped(to)
	to.Add(l)
}

// countDropped counts a line that is lost.
func (m *limiter) countDropped(l record.Line) {
	l.Text = nil
	m.dropped, m.last = m.dropped+1, l
}

// noteDropped adds the line that tells of dropped ones, if there are any.
func (m *limiter) noteDropped(to *record.Batch) {
	if m.dropped == 0 {
		return
	}
	note, stream := m.last, *m.last.Stream
	stream.Output = record.NoteOutput
	note.Stream, note.Text = &stream, fmt.Appendf(nil, "%d lines dropped: more than %d KiB a second", m.dropped, bytesPerSecond>>10)
	to.Add(note)
	m.dropped = 0
}

// limiters holds the limiter of each writer, so that one who floods loses only their own lines.
type limiters map[string]*limiter

func (all limiters) findLimiter(writer string) *limiter {
	if all[writer] == nil {
		all[writer] = &limiter{}
	}
	return all[writer]
}

// noteDropped adds the lines that tell of dropped ones.
func (all limiters) noteDropped(to *record.Batch) {
	for _, m := range all {
		m.noteDropped(to)
	}
}

// forgetIdle removes the limiters that are full again, and reports whether any has dropped lines to tell of.
func (all limiters) forgetIdle() (hasDropped bool) {
	for writer, m := range all {
		if m.dropped > 0 {
			hasDropped = true
		} else if time.Since(time.Unix(0, m.lastTime)) > burstBytes/bytesPerSecond*time.Second {
			delete(all, writer)
		}
	}
	return hasDropped
}

package query

import (
	"bytes"
	"slices"

	"skein.dev/skein/logs/record"
)

// MaxResultBytes bounds the Size of a result's batch, which may exceed it by one line.
const MaxResultBytes = 2 << 20

// lineOverhead is more than a line takes in a batch beside its text.
const lineOverhead = 32

// Summary describes lines of one stream that have not been read yet.
type Summary struct {
	Stream           *record.Stream
	MinTime, MaxTime int64
	Lines            uint64
}

// Result collects the lines that match a query, within MaxResultBytes. It is not safe for
// concurrent use.
type Result interface {
	// Wants reports whether lines from minTime to maxTime can still change the result.
	Wants(minTime, maxTime int64) bool
	// AddSummary takes lines by their summary, and returns false if it needs the lines themselves.
	AddSummary(s Summary) bool
	// Add takes a line that matches, and copies its text.
	Add(l record.Line)
	// Finish returns the result, and whether something that matches is left out of it.
	Finish() (lines *record.Batch, more bool)
}

// NewResult returns an empty result of the plan's kind. For Lines it finishes with each line once,
// oldest first; for Streams with an empty line of each; for Counts with an empty line for each group
// and span, whose ID is the count and whose stream has source, node and the labels of By.
func (p *Plan) NewResult() Result {
	switch p.Kind {
	case Streams:
		return &streamSet{plan: p, seen: map[record.Stream]bool{}}
	case Counts:
		return &counter{plan: p, groupOf: map[*record.Stream]*record.Stream{}, groups: map[record.Stream]*record.Stream{}, counts: map[cell]*uint64{}}
	default:
		return &topLines{limit: p.Limit, oldest: p.Oldest}
	}
}

// topLines keeps the best lines: the newest, or the oldest.
type topLines struct {
	limit  int
	oldest bool

	lines         []record.Line // the best first, up to the last trim
	sizeSinceTrim int
	more          bool        // lines were trimmed
	worst         record.Line // that was kept then
}

func (t *topLines) Wants(minTime, maxTime int64) bool {
	if t.oldest {
		return !t.more || minTime <= t.worst.Time
	}
	return !t.more || maxTime >= t.worst.Time
}

func (t *topLines) AddSummary(s Summary) bool { return !t.Wants(s.MinTime, s.MaxTime) }

func (t *topLines) Add(l record.Line) {
	if t.more && t.compareRank(l, t.worst) >= 0 {
		return
	}
	l.Text = bytes.Clone(l.Text)
	t.lines = append(t.lines, l)
	if t.sizeSinceTrim += len(l.Text) + lineOverhead; len(t.lines) > 2*t.limit || t.sizeSinceTrim > MaxResultBytes {
		t.trimExcess()
	}
}

func (t *topLines) compareRank(a, b record.Line) int {
	if t.oldest {
		return record.Compare(a, b)
	}
	return record.Compare(b, a)
}

// trimExcess drops repetitions and what exceeds the bounds. The line that crosses the bound in
// bytes stays: who merges such results then stops at it, too, and leaves no gap.
func (t *topLines) trimExcess() {
	slices.SortFunc(t.lines, t.compareRank)
	t.lines = slices.CompactFunc(t.lines, func(a, b record.Line) bool { return record.Compare(a, b) == 0 })
	n, size, seen := 0, 0, map[record.Stream]bool{}
	for ; n < min(len(t.lines), t.limit) && size < MaxResultBytes; n++ {
		if s := t.lines[n].Stream; !seen[*s] {
			seen[*s] = true
			size += record.StreamSize(s)
		}
		size += len(t.lines[n].Text) + lineOverhead
	}
	if t.more = t.more || n < len(t.lines); t.more {
		t.lines, t.worst = slices.Delete(t.lines, n, len(t.lines)), t.lines[n-1]
	}
	t.sizeSinceTrim = 0
}

func (t *topLines) Finish() (*record.Batch, bool) {
	t.trimExcess()
	var b record.Batch
	for _, l := range slices.SortedFunc(slices.Values(t.lines), record.Compare) {
		l.Seq = 0
		b.Add(l)
	}
	return &b, t.more
}

// streamSet keeps each stream once. It goes by summaries, and so may have streams whose lines lie
// minutes beside the span.
type streamSet struct {
	plan  *Plan
	seen  map[record.Stream]bool
	lines record.Batch
	more  bool
}

func (s *streamSet) Wants(_, _ int64) bool { return !s.more }

func (s *streamSet) AddSummary(summary Summary) bool {
	s.Add(record.Line{Stream: summary.Stream})
	return true
}

func (s *streamSet) Add(l record.Line) {
	if s.seen[*l.Stream] {
		return
	}
	if s.more = s.lines.Size() >= MaxResultBytes; !s.more {
		s.seen[*l.Stream] = true
		s.lines.Add(record.Line{Stream: l.Stream, Time: s.plan.Since})
	}
}

func (s *streamSet) Finish() (*record.Batch, bool) { return &s.lines, s.more }

// counter counts lines by group and span of time.
type counter struct {
	plan    *Plan
	groupOf map[*record.Stream]*record.Stream // a cache
	groups  map[record.Stream]*record.Stream
	counts  map[cell]*uint64
	size    int
	more    bool

	// The count that was added to last. The next line nearly always has the same stream and span.
	lastStream *record.Stream
	lastBegin  int64
	lastCount  *uint64
}

type cell struct {
	group *record.Stream
	begin int64
}

func (c *counter) Wants(_, _ int64) bool { return !c.more }

func (c *counter) findBegin(time int64) int64 { return time - (time-c.plan.Since)%c.plan.Step }

func (c *counter) AddSummary(s Summary) bool {
	p := c.plan
	if len(p.terms)+len(p.filters) > 0 || s.MinTime < p.Since || s.MaxTime >= p.Until || c.findBegin(s.MinTime) != c.findBegin(s.MaxTime) {
		return false
	}
	c.addCount(s.Stream, s.MinTime, s.Lines)
	return true
}

func (c *counter) Add(l record.Line) { c.addCount(l.Stream, l.Time, 1) }

func (c *counter) addCount(s *record.Stream, time int64, lines uint64) {
	if c.more = c.size >= MaxResultBytes; c.more {
		return
	}
	if s != c.lastStream || time < c.lastBegin || time-c.lastBegin >= c.plan.Step {
		at := cell{c.findGroup(s), c.findBegin(time)}
		if c.counts[at] == nil {
			c.counts[at] = new(uint64)
			c.size += lineOverhead
		}
		c.lastStream, c.lastBegin, c.lastCount = s, at.begin, c.counts[at]
	}
	*c.lastCount += lines
}

func (c *counter) findGroup(s *record.Stream) *record.Stream {
	if group := c.groupOf[s]; group != nil {
		return group
	}
	flat, by := s.FlatLabels(), map[string]string{}
	for _, name := range c.plan.By {
		if value := flat[name]; value != "" {
			by[name] = value
		}
	}
	group := record.Stream{Source: s.Source, Node: s.Node, Labels: record.FormatLabels(by)}
	if c.groups[group] == nil {
		c.groups[group] = &group
		c.size += record.StreamSize(&group)
	}
	if len(c.groupOf) > 4096 {
		clear(c.groupOf)
	}
	c.groupOf[s] = c.groups[group]
	return c.groups[group]
}

func (c *counter) Finish() (*record.Batch, bool) {
	var b record.Batch
	for at, count := range c.counts {
		b.Add(record.Line{Stream: at.group, Time: at.begin, ID: *count})
	}
	return &b, c.more
}

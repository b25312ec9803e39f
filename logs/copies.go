package logs

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/member"
	"skein.dev/skein/logs/record"
	"skein.dev/skein/logs/store"
)

const (
	// copyPath takes a cursor in decimal digits; none is before all lines.
	copyPath = NodePath + "copy"
	// copyMark and a machine's name are the key of the cursor of its copy.
	copyMark = "copy/"
	// maxBacklog bounds, in bytes of lines, how far behind a copy begins or goes on: the newest
	// lines count most, and wait for the older ones.
	maxBacklog = 16 << 20
	// maxAhead is how far in the future a worker's lines may be.
	maxAhead = time.Hour
)

// answerCopy returns what this machine has recorded since the cursor, but events: each full peer has those.
func answerCopy(s *store.Store, question []byte) (answer, error) {
	cursor, _ := strconv.ParseUint(string(question), 10, 64) // none: 0
	page, err := s.ReadFrom(cursor, maxBacklog)
	if err != nil {
		return answer{}, err
	}
	a := answer{lines: &record.Batch{}, cursor: page.Next, more: page.More}
	for l := range page.Lines.Lines() {
		if l.Stream.Source != logsearch.Event {
			a.lines.Add(l)
		}
	}
	return a, nil
}

// copies implements history.Sink. Lines are taken apart and stored as this machine's own are: no
// byte of another machine becomes a file.
type copies struct {
	store *store.Store
	codec *record.Codec
	view  member.View
	// retention is that of the store.
	retention time.Duration
}

// Cursor implements history.Sink.
func (c *copies) Cursor(source member.Name) []byte {
	return []byte(c.store.Mark(source, copyMark+string(source)))
}

// Receive implements history.Sink.
func (c *copies) Receive(source member.Name, data []byte) (more bool, err error) {
	from := member.Find(c.view.Peers(), string(source))
	if from == nil {
		return false, nil // it was removed meanwhile
	}
	a, err := decodeAnswer(c.codec, data)
	if err != nil {
		return false, fmt.Errorf("read logs: %w", err)
	}
	oldest, newest := c.findTimes(*from)
	var believed record.Batch
	for l := range a.lines.Lines() {
		if l.Stream.Node == string(source) && mayTellOf(*from, l.Stream) && l.Time >= oldest && l.Time <= newest {
			believed.Add(l)
		}
	}
	if believed.Size() > history.MaxAnswer {
		return false, errors.New("read logs: there are too many streams")
	}
	if err := c.store.MakeRoom(source); err != nil {
		return false, err
	}
	c.store.Append(source, &believed, store.Marks{copyMark + string(source): strconv.FormatUint(a.cursor, 10)})
	return a.more, nil
}

// findTimes returns between which times a machine's lines are believed. Blocks expire by their
// times and in order: one of 1970 would hold up all others, one of the far future would stay.
func (c *copies) findTimes(from member.Peer) (oldest, newest int64) {
	if !from.Worker {
		return 0, math.MaxInt64
	}
	now := time.Now().UnixNano()
	if c.retention > 0 {
		oldest = max(0, now-int64(c.retention))
	}
	return oldest, now + int64(maxAhead)
}

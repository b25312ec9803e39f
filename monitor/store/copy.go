package store

import (
	"encoding/binary"
	"errors"
	"io"
	"math"
	"math/bits"
	"net/http"
	"time"

	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/member"
)

// CopyPath is where the node API hands over what the head has got since a cursor. Series go by
// their ids; labels are sent for new ones, and for all once in each half hour.
//
//	answer = next cursor, whether there is more, series
//	series = id after that before, 1 and labels or 0, number of samples, samples
//	sample = time after that before, value with its bytes reversed: round ones are short
const CopyPath = history.Path + "metrics/copy"

const (
	// maxCopiesSize bounds in bytes the heads of all copies together.
	maxCopiesSize = 4 * maxHeadSize
	// copyIdleAfter is when a machine counts as gone, or copied by another peer.
	copyIdleAfter = 2 * time.Minute
)

// cursor says how far a copy has got. A pass over all series may take several answers.
type cursor struct {
	boot       uint64 // of the head; a cursor of another one counts as none
	since      uint64 // the copy has all up to this commit
	until      uint64 // and up to this one when the pass is over
	afterID    uint64 // the last series of the pass so far; 0 between passes
	withLabels uint64 // 1: the copy knows no ids
}

func appendCursor(b []byte, c cursor) []byte {
	for _, field := range []uint64{c.boot, c.since, c.until, c.afterID, c.withLabels} {
		b = binary.AppendUvarint(b, field)
	}
	return b
}

func (d *decoder) readCursor() cursor {
	return cursor{d.readUint(), d.readUint(), d.readUint(), d.readUint(), d.readUint()}
}

// ServeCopy serves [CopyPath].
func (s *Store) ServeCopy(w http.ResponseWriter, r *http.Request) {
	question, err := io.ReadAll(io.LimitReader(r.Body, 256))
	d := decoder{rest: string(question)}
	c := d.readCursor()
	if err != nil || d.err != nil {
		http.Error(w, "the request is not a valid cursor", http.StatusBadRequest)
		return
	}
	if c.boot != s.boot {
		c = cursor{boot: s.boot, withLabels: 1}
	}
	_, _ = w.Write(s.own.encodeSince(c)) // who misses it asks again
}

// encodeSince returns the answer to a cursor.
func (h *head) encodeSince(c cursor) []byte {
	h.mu.Lock()
	defer h.mu.Unlock()
	if c.afterID == 0 {
		c.until = h.commits
	}
	var body, samples []byte
	var it chunkenc.Iterator
	var previousID uint64
	var previousTime int64
	oldest := h.findOldestTimeLocked(c.since)
	for _, s := range h.series {
		if s.id <= c.afterID || s.firstCommit == 0 {
			continue
		}
		if len(body) > history.MaxAnswer/2 {
			c.afterID = previousID
			return append(append(appendCursor(nil, c), 1), body...)
		}
		count := 0
		samples = samples[:0]
		for _, chunk := range s.chunks {
			if chunk.lastCommit <= c.since {
				continue
			}
			it = chunk.xor.Iterator(it)
			for kind := it.Seek(oldest); kind != chunkenc.ValNone; kind = it.Next() {
				t, v := it.At()
				samples = binary.AppendUvarint(binary.AppendVarint(samples, t-previousTime), bits.ReverseBytes64(math.Float64bits(v)))
				previousTime, count = t, count+1
			}
		}
		switch {
		case c.withLabels != 0 || s.firstCommit > c.since:
			body = appendLabels(append(binary.AppendUvarint(body, s.id-previousID), 1), s.labels)
		case count > 0:
			body = append(binary.AppendUvarint(body, s.id-previousID), 0)
		default:
			continue
		}
		body, previousID = append(binary.AppendUvarint(body, uint64(count)), samples...), s.id
	}
	return append(append(appendCursor(nil, cursor{boot: c.boot, since: c.until}), 0), body...)
}

// headCopy is the copy of another machine's head. The head's lock guards its fields.
type headCopy struct {
	*head
	cursor     cursor
	byID       map[uint64]*Series // by the ids that the other machine has
	hasStaleID bool               // byID holds on to series that have left the head
	askedAt    time.Time
	receivedAt time.Time
}

// Cursor implements history.Sink.
func (s *Store) Cursor(source member.Name) []byte {
	c, _ := s.findCopy(source)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.askedAt = time.Now()
	if c.hasStaleID {
		c.byID, c.hasStaleID = map[uint64]*Series{}, false
		c.cursor.afterID, c.cursor.withLabels = 0, 1
	}
	return appendCursor(nil, c.cursor)
}

// findCopy returns the copy of a machine, which it begins if need be, and the bytes that it may take.
func (s *Store) findCopy(source member.Name) (c *headCopy, maxSize int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.copies[source] == nil {
		s.copies[source] = &headCopy{head: newHead(), byID: map[uint64]*Series{}, receivedAt: time.Now()}
	}
	return s.copies[source], min(maxHeadSize, maxCopiesSize/len(s.copies))
}

// Receive implements history.Sink. It drops the series of a worker that do not name it as their
// node, its samples that are not of the last hours, and what exceeds the copy's share of memory.
func (s *Store) Receive(source member.Name, answer []byte) (more bool, err error) {
	isTrusted := s.cfg.IsFullPeer(source)
	c, maxSize := s.findCopy(source)
	c.mu.Lock()
	defer c.mu.Unlock()
	d := decoder{rest: string(answer)}
	next, more := d.readCursor(), d.readUint() != 0
	if d.err != nil {
		return false, d.err
	}
	if next.boot != c.cursor.boot {
		c.byID, c.isOnlyCopy = map[uint64]*Series{}, c.isOnlyCopy || c.cursor.boot != 0
	}
	earliest, latest := int64(0), int64(latestTime)
	if !isTrusted { // else its blocks would be in the way of every query, and never expire
		earliest, latest = time.Now().Add(-4*flushEvery).UnixMilli(), time.Now().Add(member.MaxClockSkew).UnixMilli()
	}
	c.commits++
	var id uint64
	var t int64
	var isFull bool
	for d.hasMore() {
		id += d.readUint()
		if d.readUint() != 0 {
			ls := d.readLabels()
			delete(c.byID, id)
			hasRoom := (c.size < maxSize/3*2 || c.byLabels[ls] != nil) && len(c.byID) < maxSize/seriesOverhead // a third is for samples to come
			if isFull = isFull || !hasRoom; hasRoom && d.err == nil && (isTrusted || ls.Get(NodeLabel) == string(source)) {
				c.byID[id] = c.insertLocked(&Series{labels: ls})
			}
		}
		series := c.byID[id]
		for range d.readCount() {
			t += d.readInt()
			v := math.Float64frombits(bits.ReverseBytes64(d.readUint()))
			if series != nil && d.err == nil && t >= earliest && t <= latest && c.size < maxSize {
				c.appendLocked(c.insertLocked(series), t, v)
			}
		}
	}
	if d.err != nil {
		c.cursor = cursor{} // the ids may be those of another boot by now
		return false, d.err
	}
	c.cursor, c.receivedAt = next, time.Now()
	if isFull || c.size >= maxSize {
		return false, errors.New("it records more metrics than a copy may hold")
	}
	return more, nil
}

// truncateCopies frees what copies have written, forgets those that have nothing and get nothing,
// and returns which get nothing.
func (s *Store) truncateCopies() (isIdle map[member.Name]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	isIdle = map[member.Name]bool{}
	for source, c := range s.copies {
		truncated := c.truncate()
		c.mu.Lock()
		c.hasStaleID = c.hasStaleID || truncated
		isIdle[source] = time.Since(c.receivedAt) > copyIdleAfter
		if isIdle[source] && len(c.series) == 0 && time.Since(c.askedAt) > copyIdleAfter { // no answer is under way
			delete(s.copies, source)
		}
		c.mu.Unlock()
	}
	return isIdle
}

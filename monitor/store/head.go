package store

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

const (
	samplesPerChunk = 240
	// clockSlack is by how many milliseconds a sample may be older than the last of its series and
	// count as a repetition. An older one means that the clock was set back, and begins a chunk.
	clockSlack = 60_000
	// latestTime bounds the times that other machines tell, so that no arithmetic overflows.
	latestTime = 1 << 50
	// What a series and a chunk take in memory beside their bytes, as BenchmarkBusyPeer shows.
	seriesOverhead, chunkOverhead = 200, 250
)

// ErrQuota says that a series was refused because its owner has too many.
var ErrQuota = errors.New("too many series")

// Quota bounds the series that one owner has in memory; those that have ended count until they are
// on disk. A series counts once more for each 512 bytes of its labels. A nil one bounds nothing.
type Quota struct {
	Limit  int
	Parent *Quota // is charged too
	used   atomic.Int64
}

// IsUnused reports whether no series counts against q.
func (q *Quota) IsUnused() bool { return q.used.Load() == 0 }

func weighLabels(ls labels.Labels) int64 { return 1 + int64(ls.ByteSize()/512) }

func (q *Quota) hasRoom(n int64) bool {
	return q == nil || q.used.Load()+n <= int64(q.Limit) && q.Parent.hasRoom(n)
}

func (q *Quota) chargeBytes(n int64) {
	for ; q != nil; q = q.Parent {
		q.used.Add(n)
	}
}

// Series is the handle by which samples are added. It stays valid for ever.
type Series struct {
	labels labels.Labels
	quota  *Quota

	// The head's lock guards the rest.
	id          uint64 // 0 while it is not in the head
	firstCommit uint64 // that gave it a sample under this id; 0: none has
	isLive      bool   // its last sample is no staleness marker
	chunks      []headChunk
	appender    chunkenc.Appender // of the last chunk; nil if that is closed
}

type headChunk struct {
	minTime, maxTime int64
	lastCommit       uint64
	xor              *chunkenc.XORChunk
}

// head has the samples of one machine that are not on disk yet, or have not been for long.
type head struct {
	mu          sync.Mutex // guards the fields below
	byLabels    map[labels.Labels]*Series
	series      []*Series // by id
	lastID      uint64
	commits     uint64  // how many there have been
	commitTimes []int64 // of the newest commits
	size        int     // in bytes, estimated

	written   uint64    // chunks up to this commit are on disk, or given up
	truncated uint64    // chunks up to this commit have left memory
	failed    uint64    // chunks up to this commit have had one try
	flushedAt time.Time // when a write was last tried
	// isOnlyCopy says that the source has started anew since then, and may have lost what is here.
	isOnlyCopy bool
}

func newHead() *head { return &head{byLabels: map[labels.Labels]*Series{}, flushedAt: time.Now()} }

// insertLocked returns the head's series with the labels of s: s itself unless there is another.
// It returns nil if the quota has no room.
func (h *head) insertLocked(s *Series) *Series {
	if s.id != 0 {
		return s
	}
	if other := h.byLabels[s.labels]; other != nil {
		return other
	}
	if !s.quota.hasRoom(weighLabels(s.labels)) {
		return nil
	}
	s.quota.chargeBytes(weighLabels(s.labels))
	h.lastID++
	s.id, s.firstCommit = h.lastID, 0
	h.byLabels[s.labels], h.series = s, append(h.series, s)
	h.size += seriesOverhead + int(s.labels.ByteSize())
	return s
}

// appendLocked adds a sample to a series of the head, as a part of the newest commit.
func (h *head) appendLocked(s *Series, t int64, v float64) {
	if n := len(s.chunks); n > 0 {
		last := &s.chunks[n-1]
		if t <= last.maxTime && t >= last.maxTime-clockSlack {
			return
		}
		if t < last.maxTime || last.xor.NumSamples() == samplesPerChunk {
			s.appender = nil
		}
	}
	if s.appender == nil {
		xor := chunkenc.NewXORChunk()
		s.appender, _ = xor.Appender() // that of an empty chunk reads nothing
		s.chunks = append(s.chunks, headChunk{minTime: t, xor: xor})
		h.size += chunkOverhead
	}
	c := &s.chunks[len(s.chunks)-1]
	before := len(c.xor.Bytes())
	s.appender.Append(0, t, v)
	h.size += len(c.xor.Bytes()) - before
	c.maxTime, c.lastCommit, s.isLive = t, h.commits, !value.IsStaleNaN(v)
	if s.firstCommit == 0 {
		s.firstCommit = h.commits
	}
}

// closeChunks ends all chunks and returns those that are not on disk, with the last commit in them.
func (h *head) closeChunks() (unwritten []blockSeries, upTo uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.flushedAt, h.isOnlyCopy = time.Now(), false
	for _, s := range h.series {
		s.appender = nil
		if i := slices.IndexFunc(s.chunks, func(c headChunk) bool { return c.lastCommit > h.written }); i >= 0 {
			unwritten = append(unwritten, blockSeries{s.labels.Get(nameLabel), s.labels, slices.Clone(s.chunks[i:])})
		}
	}
	return unwritten, h.commits
}

// truncate frees the chunks that are written, and the series that have no others. It reports
// whether there were such chunks.
func (h *head) truncate() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.truncated == h.written {
		return false
	}
	h.truncated = h.written
	h.commitTimes = slices.Clone(h.commitTimes[max(0, len(h.commitTimes)-int(h.commits-h.written)):])
	var kept []*Series
	h.size, h.byLabels = 0, map[labels.Labels]*Series{} // a map never shrinks
	for _, s := range h.series {
		s.chunks = slices.DeleteFunc(s.chunks, func(c headChunk) bool { return c.lastCommit <= h.written })
		if len(s.chunks) == 0 {
			s.id = 0
			s.quota.chargeBytes(-weighLabels(s.labels))
			continue
		}
		kept, h.byLabels[s.labels] = append(kept, s), s
		h.size += seriesOverhead + int(s.labels.ByteSize())
		for _, c := range s.chunks {
			h.size += chunkOverhead + len(c.xor.Bytes())
		}
	}
	h.series = kept
	return true
}

// findOldestTimeLocked returns a time before which no commit after the given one has added a sample.
func (h *head) findOldestTimeLocked(commit uint64) int64 {
	switch after := h.commits - commit; {
	case after > uint64(len(h.commitTimes)):
		return math.MinInt64
	case after == 0:
		return math.MaxInt64
	default:
		return slices.Min(h.commitTimes[len(h.commitTimes)-int(after):])
	}
}

// selectSeries calls yield with copies of the chunks that sel asks for, and reports whether it has
// come to the end. It matches without the lock: a regular expression may take long.
func (h *head) selectSeries(ctx context.Context, sel *Selector, yield func(Found) bool) bool {
	h.mu.Lock()
	all := h.series // what is in it is never overwritten
	h.mu.Unlock()
	for _, s := range all {
		if ctx.Err() != nil {
			return false
		}
		if !sel.Matches(s.labels) {
			continue
		}
		f := Found{Labels: s.labels}
		h.mu.Lock()
		for _, c := range s.chunks {
			if sel.overlaps(c.minTime, c.maxTime) {
				f.Chunks = append(f.Chunks, slices.Clone(c.xor.Bytes()))
			}
		}
		h.mu.Unlock()
		if len(f.Chunks) > 0 && !yield(f) {
			return false
		}
	}
	return true
}

// Package store keeps the samples of one machine, and its copies of those of others: the newest
// in memory, the rest in a block for each half hour. Samples are floats; there are no native
// histograms and no exemplars.
//
// Its invariant: whatever a target, another machine or the disk hands it, its memory and its
// files stay within bounds, and what is wrong costs only itself.
package store

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/sleep"
)

const (
	// DefaultRetention is for how long samples are kept.
	DefaultRetention = 48 * time.Hour
	// NodeLabel names the machine on which a series was recorded.
	NodeLabel = "node"
	nameLabel = "__name__"

	// maintainEvery is also for how long a head keeps what it has written: who copies it must see all.
	maintainEvery = 3 * history.CopyEvery
	flushEvery    = 30 * time.Minute
	// A head that is large, or has many series that have ended, is written sooner.
	flushAtMostEvery = 5 * time.Minute
	manyEnded        = 2000
	// maxHeadSize bounds in bytes the head of a copy, and what the own one keeps while the disk is full.
	maxHeadSize  = 32 << 20
	maxDiskBytes = 1 << 30
)

// Config of a [Store].
type Config struct {
	Dir       string
	Self      member.Name
	Retention time.Duration // 0: DefaultRetention
	// IsFullPeer reports whether a machine may record series that are not about itself. Nil: this
	// one is a worker, which keeps no copies.
	IsFullPeer func(member.Name) bool
	Log        *slog.Logger // nil discards
}

// Store is safe for concurrent use.
type Store struct {
	cfg       Config
	boot      uint64 // tells the cursors of this head from those of earlier ones
	own       *head
	answering [askers]chan struct{} // have an item for each selection under way
	writing   sync.Mutex            // held while a head is written

	mu      sync.Mutex // guards the fields below
	dir     *history.Dir
	copies  map[member.Name]*headCopy
	damaged map[string]bool // blocks that have been logged
}

// New returns a store with an empty head. It opens its directory when it first needs it.
func New(c Config) *Store {
	c.Retention, c.Log = cmp.Or(c.Retention, DefaultRetention), cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	return &Store{
		cfg: c, boot: rand.Uint64() | 1, own: newHead(),
		answering: [askers]chan struct{}{User: make(chan struct{}, 4), Tenant: make(chan struct{}, 4), Cluster: make(chan struct{}, 2)},
		copies:    map[member.Name]*headCopy{}, damaged: map[string]bool{},
	}
}

// AddSeries returns the series with these labels, which it makes if quota has room; else [ErrQuota].
// Labels must be distinct, have values, and be within [MaxLabelBytes].
func (s *Store) AddSeries(ls labels.Labels, quota *Quota) (*Series, error) {
	size, previous, valid := 0, "", true
	ls.Range(func(l labels.Label) {
		size, valid, previous = size+len(l.Name)+len(l.Value), valid && l.Name > previous && l.Value != "", l.Name
	})
	if size > MaxLabelBytes {
		return nil, errors.New("labels are longer than 4096 bytes")
	}
	if !valid {
		return nil, errors.New("a label is empty or repeated")
	}
	s.own.mu.Lock()
	defer s.own.mu.Unlock()
	if series := s.own.insertLocked(&Series{labels: ls, quota: quota}); series != nil {
		return series, nil
	}
	return nil, ErrQuota
}

// Sample is a value of a series.
type Sample struct {
	Series *Series
	Value  float64
}

// EndSeries returns the staleness marker after which queries no longer see the series.
func EndSeries(s *Series) Sample { return Sample{s, math.Float64frombits(value.StaleNaN)} }

// Commit adds samples of one time, in milliseconds since 1970; queries see all or none. One that
// is up to a minute older than the last of its series, or as old, is dropped.
func (s *Store) Commit(t int64, samples []Sample) {
	h := s.own
	h.mu.Lock()
	defer h.mu.Unlock()
	h.commits, h.commitTimes = h.commits+1, append(h.commitTimes, t)
	for _, sample := range samples {
		if series := h.insertLocked(sample.Series); series != nil && (series.isLive || !value.IsStaleNaN(sample.Value)) {
			h.appendLocked(series, t, sample.Value)
		}
	}
}

// Run writes blocks and removes old ones until ctx ends, and then writes what is in memory. A disk
// that fails is logged and tried again.
func (s *Store) Run(ctx context.Context) {
	for failing := false; sleep.For(ctx, maintainEvery) == nil; {
		wrote, err := s.maintainHeads()
		if err != nil && !failing {
			s.cfg.Log.WarnContext(ctx, "cannot write metrics to disk, keeping only the newest", "err", err)
		}
		failing = err != nil || failing && !wrote
	}
	if err := s.Flush(); err != nil {
		s.cfg.Log.WarnContext(ctx, "cannot write the newest metrics to disk", "err", err)
	}
}

// maintainHeads frees what the round before has written, and writes the heads that are due.
func (s *Store) maintainHeads() (wrote bool, err error) {
	var errs []error
	isIdle := s.truncateCopies()
	s.own.truncate()
	for source, h := range s.listHeads() {
		if h.isDue(isIdle[source]) {
			wrote, errs = true, append(errs, s.flushHead(source, h))
		}
	}
	dir, err := s.openDir()
	if err == nil {
		err = dir.Prune()
	}
	return wrote, errors.Join(append(errs, err)...)
}

// isDue reports whether the head is to be written now.
func (h *head) isDue(isIdle bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	ended := 0
	for _, s := range h.series {
		if !s.isLive {
			ended++
		}
	}
	age := time.Since(h.flushedAt)
	isPressed := h.isOnlyCopy || h.size > maxHeadSize/2 || ended > manyEnded
	return h.commits > h.written && (age >= flushEvery || (isIdle || isPressed) && age >= flushAtMostEvery)
}

// Flush writes all that is only in memory.
func (s *Store) Flush() error {
	var errs []error
	for source, h := range s.listHeads() {
		errs = append(errs, s.flushHead(source, h))
	}
	return errors.Join(errs...)
}

// flushHead writes a block. If it cannot, the samples stay for the next one unless they are many,
// or have been tried for a whole round: series that have ended hold their quota.
func (s *Store) flushHead(source member.Name, h *head) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	series, upTo := h.closeChunks()
	err := s.writeBlock(source, series)
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case err == nil || h.size > maxHeadSize/2:
		h.written = upTo
	default:
		h.written = max(h.written, h.failed)
	}
	h.failed = upTo
	return err
}

func (s *Store) writeBlock(source member.Name, series []blockSeries) error {
	if len(series) == 0 {
		return nil
	}
	dir, err := s.openDir()
	if err != nil {
		return err
	}
	data, minTime, maxTime := encodeBlock(series)
	_, err = dir.Write(source, minTime, maxTime, data)
	return err
}

func (s *Store) listHeads() map[member.Name]*head {
	s.mu.Lock()
	defer s.mu.Unlock()
	heads := map[member.Name]*head{s.cfg.Self: s.own}
	for source, c := range s.copies {
		heads[source] = c.head
	}
	return heads
}

// openDir returns the directory of blocks. A peer that has become a worker gives up its copies.
func (s *Store) openDir() (*history.Dir, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.dir != nil {
		return s.dir, nil
	}
	dir, err := history.OpenDir(s.cfg.Dir, history.Limits{MaxBytes: maxDiskBytes, MaxAge: s.cfg.Retention})
	if err != nil {
		return nil, err
	}
	if s.cfg.IsFullPeer == nil {
		copies := slices.DeleteFunc(dir.List(math.MinInt64, math.MaxInt64), func(b history.Block) bool { return b.Source == s.cfg.Self })
		_ = dir.Remove(copies...) // what stays is not believed by who asks, and goes with its age
	}
	s.dir = dir
	return dir, nil
}

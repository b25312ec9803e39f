// Package store keeps the lines of one machine, and its copies of others': the newest in memory,
// in a head for each machine, and the rest compressed in blocks on disk.
//
// Its invariant: a mark is on disk only after the lines that were appended before it, so who
// resumes from its mark loses no line.
package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/member"
	"skein.dev/skein/internal/lib/change"
	"skein.dev/skein/logs/record"
)

const (
	// A head is written when it has headBytes or is headAge old, the largest also when all
	// together have allHeadsBytes.
	headBytes     = 2 << 20
	allHeadsBytes = 8 << 20
	headAge       = 10 * time.Minute
	// earlyPause is the least time between a write and one that FlushSoon asks for.
	earlyPause = 30 * time.Second
	// retryPause follows a write that has failed.
	retryPause  = 10 * time.Second
	expireEvery = time.Hour
)

// Config says where a store is and what bounds it.
type Config struct {
	Dir       string
	Self      member.Name
	MaxBytes  int64         // of all blocks; see history.Limits
	Retention time.Duration // 0: blocks go only to make room
	Log       *slog.Logger
}

// Marks are what the readers of a source need to resume, by a key of their choice. An empty
// value removes a mark.
type Marks map[string]string

// Store is safe for concurrent use.
type Store struct {
	cfg      Config
	dir      *history.Dir
	codec    record.Codec
	wake     chan struct{} // tells Run that a head is due earlier
	firstSeq uint64        // of this run
	// damageLogged keeps each search from telling of the same damage.
	damageLogged atomic.Bool

	writing  sync.Mutex // held to append and to write, before mu; guards the fields below
	writeErr error      // of the last write
	wroteAt  time.Time  // when that was
	unsaved  bool       // marks or savedSeq differ from the state file

	mu       sync.Mutex // guards the fields below; who changes them also holds writing
	heads    map[member.Name]*head
	marks    Marks  // whose lines are on disk
	nextSeq  uint64 // of this machine's next line
	savedSeq uint64 // follows its last line on disk
	appended change.Signal

	spansMu sync.Mutex      // guards the field below
	spans   map[string]span // of this machine's blocks, by path
}

// head has the lines of one machine that are not on disk yet, at least one.
type head struct {
	id    uint64
	lines record.Batch
	marks Marks
	due   time.Time
}

// Open lists the blocks and reads the marks. [Store.Run] writes.
func Open(c Config) (*Store, error) {
	dir, err := history.OpenDir(c.Dir, history.Limits{MaxBytes: c.MaxBytes})
	if err != nil {
		return nil, err
	}
	s := &Store{cfg: c, dir: dir, wake: make(chan struct{}, 1), heads: map[member.Name]*head{}, marks: Marks{}}
	if err := s.loadState(); err != nil {
		c.Log.Warn("log positions were lost, reading all logs again", "err", err)
	}
	// By the clock, numbers that a crash took along are not given again: others have them as cursors.
	s.firstSeq = max(s.savedSeq, uint64(max(time.Now().UnixMicro(), 1)))
	s.nextSeq = s.firstSeq
	return s, nil
}

// Mark returns the newest value of a mark that was appended with lines of origin.
func (s *Store) Mark(origin member.Name, key string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.heads[origin]; h != nil {
		if value, ok := h.marks[key]; ok {
			return value
		}
	}
	return s.marks[key]
}

// SavedMarks returns the marks whose lines are on disk.
func (s *Store) SavedMarks() Marks {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.marks)
}

// MakeRoom writes the heads that are full. While it fails, as on a full disk, nothing must be
// appended: callers leave their lines where they are and try again.
func (s *Store) MakeRoom(origin member.Name) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	for {
		total, largest := 0, origin
		for name, h := range s.heads {
			if total += h.lines.Size(); h.lines.Size() > s.measureHead(largest) {
				largest = name
			}
		}
		if s.measureHead(origin) >= headBytes {
			largest = origin
		} else if total < allHeadsBytes {
			return nil
		}
		if err := s.flushHead(largest); err != nil {
			return err
		}
	}
}

func (s *Store) measureHead(origin member.Name) int {
	if h := s.heads[origin]; h != nil {
		return h.lines.Size()
	}
	return 0
}

// Append adds lines of a machine, after [Store.MakeRoom], and sets marks in the same step. Searches
// find the lines at once. Marks alone cause no write before the store stops.
func (s *Store) Append(origin member.Name, lines *record.Batch, marks Marks) {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.heads[origin]
	if h == nil && lines.Len() == 0 {
		s.setMarksLocked(marks)
		return
	}
	if h == nil {
		h = &head{id: rand.Uint64(), marks: Marks{}, due: time.Now().Add(headAge)}
		s.heads[origin] = h
		s.wakeRun()
	}
	maps.Copy(h.marks, marks)
	for l := range lines.Lines() {
		if l.Seq = 0; origin == s.cfg.Self {
			l.Seq = s.nextSeq
			s.nextSeq++
		}
		h.lines.Add(l)
	}
	if origin == s.cfg.Self && lines.Len() > 0 {
		s.appended.Notify()
	}
}

func (s *Store) setMarksLocked(marks Marks) {
	for key, value := range marks {
		s.unsaved = s.unsaved || s.marks[key] != value
		if s.marks[key] = value; value == "" {
			delete(s.marks, key)
		}
	}
}

// FlushSoon has this machine's lines written now, or 30 s after the last write: their source is
// about to go, and a crash would lose them.
func (s *Store) FlushSoon() {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if h, soon := s.heads[s.cfg.Self], s.wroteAt.Add(earlyPause); h != nil && soon.Before(h.due) {
		h.due = soon
		s.wakeRun()
	}
}

func (s *Store) wakeRun() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Run writes heads when they are due and removes old blocks. When ctx ends it writes all that is
// in memory; nothing must be appended from then on.
func (s *Store) Run(ctx context.Context) {
	expire := time.NewTicker(expireEvery)
	defer expire.Stop()
	for {
		select {
		case <-time.After(s.flushDue()):
		case <-s.wake:
		case <-expire.C:
			s.damageLogged.Store(false)
			if err := s.dir.Remove(chooseExpired(s.dir.List(math.MinInt64, math.MaxInt64), s.cfg.Retention, time.Now())...); err != nil {
				s.cfg.Log.WarnContext(ctx, "cannot remove old logs", "err", err)
			}
		case <-ctx.Done():
			if err := s.flushAll(); err != nil {
				s.cfg.Log.WarnContext(ctx, "the newest logs were not written, they will be read again at the next start", "err", err)
			}
			return
		}
	}
}

// flushDue writes the heads that are due, and returns the time until the next one is.
func (s *Store) flushDue() time.Duration {
	s.writing.Lock()
	defer s.writing.Unlock()
	pause := expireEvery
	for _, origin := range slices.Collect(maps.Keys(s.heads)) {
		if left := time.Until(s.heads[origin].due); left > 0 {
			pause = min(pause, left)
		} else if s.flushHead(origin) != nil {
			pause = min(pause, earlyPause)
		}
	}
	return pause
}

func (s *Store) flushAll() error {
	s.writing.Lock()
	defer s.writing.Unlock()
	var errs []error
	for _, origin := range slices.Collect(maps.Keys(s.heads)) {
		errs = append(errs, s.writeHead(origin))
	}
	return errors.Join(append(errs, s.saveState())...)
}

// flushHead writes a head and then the marks. It tells once that the disk fails.
func (s *Store) flushHead(origin member.Name) error {
	if s.writeErr != nil && time.Since(s.wroteAt) < retryPause {
		return s.writeErr
	}
	err := s.writeHead(origin)
	if err == nil {
		err = s.saveState()
	}
	if err != nil && s.writeErr == nil {
		s.cfg.Log.Warn("cannot write to the log store, new lines wait until it works again", "err", err)
	} else if err == nil && s.writeErr != nil {
		s.cfg.Log.Info("writing to the log store works again")
	}
	s.writeErr, s.wroteAt = err, time.Now()
	return err
}

// writeHead turns a head into blocks, all of them or none.
func (s *Store) writeHead(origin member.Name) error {
	h := s.heads[origin]
	begin := header{Head: h.id}
	if origin == s.cfg.Self {
		begin.EndSeq = s.nextSeq
	}
	var written []history.Block
	for share, streams := range assignShares(origin, origin == s.cfg.Self, groupByStream(&h.lines)) {
		file, minTime, maxTime := encodeBlock(&s.codec, begin, streams)
		b, err := s.dir.Write(share, minTime/1e6, maxTime/1e6, file)
		if b.Path == "" { // else only making room has failed, which the next write tries again
			return errors.Join(fmt.Errorf("keep the logs of %s: %w", origin, err), s.dir.Remove(written...))
		}
		written = append(written, b)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.heads, origin)
	s.setMarksLocked(h.marks)
	if origin == s.cfg.Self {
		s.savedSeq, s.unsaved = s.nextSeq, true
	}
	return nil
}

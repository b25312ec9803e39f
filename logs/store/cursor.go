package store

import (
	"cmp"
	"math"
	"slices"

	"skein.dev/skein/api/history"
	"skein.dev/skein/logs/record"
)

// pageBytes is from which size on a page takes no further head's worth of lines.
const pageBytes = 1 << 20

// Page is a part of this machine's lines. Those of one stream are in the order of their recording.
type Page struct {
	Lines *record.Batch
	Next  uint64 // the cursor of what follows
	More  bool   // that is there already
	// Missing counts the lines up to Next that are no longer there. Only those of this run are known.
	Missing int
}

// span is what a block has of this machine's sequence numbers.
type span struct {
	block     history.Block
	endSeq    uint64
	lineBytes int64
}

// End returns the cursor of the next line that this machine records, and a channel that is closed
// when it has.
func (s *Store) End() (cursor uint64, appended <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.nextSeq, s.appended.Next()
}

// ReadFrom returns this machine's lines from a cursor on, less than 4 MiB of them; 0 is before all.
// If more than maxBacklog bytes of them are on disk, the oldest are skipped.
func (s *Store) ReadFrom(cursor uint64, maxBacklog int64) (Page, error) {
	var head record.Batch
	s.mu.Lock()
	nextSeq, savedSeq := s.nextSeq, s.savedSeq
	if h := s.heads[s.cfg.Self]; h != nil {
		head = h.lines
	}
	s.mu.Unlock()
	if cursor > nextSeq { // of a run before, with a clock that was ahead
		cursor = s.firstSeq
	}
	page := Page{Lines: &record.Batch{}, Next: nextSeq}
	countFrom, found := max(cursor, s.firstSeq), uint64(0) // from there on the numbers have no gaps
	countMissing := func(next uint64) int { return int(next - min(next, countFrom+found)) }
	add := func(l record.Line) {
		if l.Seq >= countFrom {
			found++
		}
		if l.Seq >= cursor {
			l.Seq = 0
			page.Lines.Add(l)
		}
	}
	if cursor < savedSeq {
		spans, err := s.listSpans(cursor, savedSeq, maxBacklog)
		if err != nil {
			return Page{}, err
		}
		for i, sp := range spans {
			if err := s.handleDamage(sp.block, s.readBlock(sp.block, add)); err != nil {
				return Page{}, err
			}
			if endsHead := i+1 == len(spans) || spans[i+1].endSeq != sp.endSeq; endsHead && page.Lines.Size() >= pageBytes {
				return Page{Lines: page.Lines, Next: sp.endSeq, More: true, Missing: countMissing(sp.endSeq)}, nil
			}
		}
	}
	if cursor < nextSeq {
		for l := range head.Lines() {
			add(l)
		}
	}
	page.Missing = countMissing(nextSeq)
	return page, nil
}

// listSpans returns this machine's blocks that end after from and up to to, in that order: the
// newest of them that have maxBytes.
func (s *Store) listSpans(from, to uint64, maxBytes int64) ([]span, error) {
	s.spansMu.Lock()
	defer s.spansMu.Unlock()
	var found []span
	known, r := map[string]span{}, blockReader{}
	for _, b := range s.dir.List(math.MinInt64, math.MaxInt64) {
		if findOrigin(b) != s.cfg.Self {
			continue
		}
		sp, ok := s.spans[b.Path]
		if !ok {
			err := r.openBlock(b.Path, b.Size)
			r.closeBlock()
			if err == nil {
				sp = span{block: b, endSeq: r.EndSeq, lineBytes: int64(r.LineBytes)}
			} else if err := s.handleDamage(b, err); err != nil {
				return nil, err
			}
		}
		if known[b.Path] = sp; sp.endSeq > from && sp.endSeq <= to {
			found = append(found, sp)
		}
	}
	s.spans = known
	slices.SortFunc(found, func(a, b span) int { return cmp.Compare(a.endSeq, b.endSeq) })
	first := len(found)
	for ; first > 0 && maxBytes > 0; first-- {
		maxBytes -= found[first-1].lineBytes
	}
	return found[first:], nil
}

// readBlock calls each for all lines of a block that can be read.
func (s *Store) readBlock(b history.Block, each func(record.Line)) error {
	r := blockReader{codec: &s.codec}
	defer r.closeBlock()
	if err := r.openBlock(b.Path, b.Size); err != nil {
		return err
	}
	if err := r.readIndex(); err != nil {
		return err
	}
	for _, c := range r.chunks {
		stream, err := record.ParseStream(string(c.stream))
		if err == nil {
			err = r.readChunk(c, stream, nil, each)
		}
		if err := s.logDamage(b, err); err != nil {
			return err
		}
	}
	return nil
}

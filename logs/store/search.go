package store

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"
	"syscall"

	"skein.dev/skein/api/history"
	"skein.dev/skein/logs/query"
	"skein.dev/skein/logs/record"
)

// maxVerdicts bounds the streams that a search remembers from block to block.
const maxVerdicts = 4096

// Search gives result the lines that match, of all machines that the store has, until it wants no
// more. After an error, such as the end of ctx, result has a part of them. Damaged data are left
// out and logged.
func (s *Store) Search(ctx context.Context, plan *query.Plan, result query.Result) error {
	heads := map[uint64]record.Batch{}
	s.mu.Lock()
	for _, h := range s.heads {
		heads[h.id] = h.lines
	}
	s.mu.Unlock()
	blocks := s.dir.List(plan.Since/1e6, plan.Until/1e6) // after the heads: one may become a block meanwhile
	if plan.Oldest {
		slices.SortFunc(blocks, func(a, b history.Block) int { return cmp.Compare(a.MinTime, b.MinTime) })
	} else {
		slices.Reverse(blocks)
	}
	for _, lines := range heads {
		if err := plan.Offer(ctx, &lines, result); err != nil {
			return err
		}
	}
	scan := blockScan{store: s, reader: blockReader{codec: &s.codec}, plan: plan, result: result, heads: heads, verdicts: map[string]*record.Stream{}}
	err := scan.searchBlocks(ctx, s.putOwnFirst(blocks))
	scan.isSecondPass = true
	return cmp.Or(err, scan.searchBlocks(ctx, scan.unsure))
}

// putOwnFirst returns the blocks with copies last: those of a worker can be made to use up the
// time of each search.
func (s *Store) putOwnFirst(blocks []history.Block) []history.Block {
	var own, copies []history.Block
	for _, b := range blocks {
		if findOrigin(b) == s.cfg.Self {
			own = append(own, b)
		} else {
			copies = append(copies, b)
		}
	}
	return append(own, copies...)
}

// blockScan is one search's way through the blocks.
type blockScan struct {
	store    *Store
	reader   blockReader
	plan     *query.Plan
	result   query.Result
	heads    map[uint64]record.Batch   // have been searched, by id
	verdicts map[string]*record.Stream // nil: it does not match

	// unsure are the blocks with chunks that a filter without the shown words has refused. Escapes may
	// hide a match in any of these. They are read last, so that they cannot use up the time for the others.
	unsure       []history.Block
	isSecondPass bool
}

func (s *blockScan) searchBlocks(ctx context.Context, blocks []history.Block) (firstErr error) {
	for _, b := range blocks {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if s.result.Wants(b.MinTime*1e6, b.MaxTime*1e6+999_999) {
			firstErr = cmp.Or(firstErr, s.store.handleDamage(b, s.searchBlock(ctx, b)))
		}
	}
	return firstErr
}

// judgeChunk returns what can refuse a chunk of b by its data, or nil if this pass does not read it.
func (s *blockScan) judgeChunk(b history.Block, c chunk) func([]byte) bool {
	words := s.plan.WordHashes()
	if len(words) == 0 {
		return s.plan.MayMatchWithin
	}
	filter := s.reader.findFilter(c)
	switch mayHave := filter.mayHaveAll(words); {
	case mayHave && !s.isSecondPass:
		return s.plan.MayMatchWithin
	case mayHave || filter.hasShownWords():
	case s.isSecondPass:
		return query.HasEscapes
	case len(s.unsure) == 0 || s.unsure[len(s.unsure)-1].Path != b.Path:
		s.unsure = append(s.unsure, b)
	}
	return nil
}

func (s *blockScan) searchBlock(ctx context.Context, b history.Block) error {
	r := &s.reader
	defer r.closeBlock()
	if err := r.openBlock(b.Path, b.Size); err != nil {
		return err
	}
	if _, searched := s.heads[r.Head]; searched {
		return nil
	}
	if err := r.readIndex(); err != nil {
		return err
	}
	for _, c := range r.chunks {
		if !s.plan.Overlaps(c.minTime, c.maxTime) {
			continue
		}
		stream := s.matchStream(c.stream)
		if stream == nil || s.result.AddSummary(query.Summary{Stream: stream, MinTime: c.minTime, MaxTime: c.maxTime, Lines: c.lines}) {
			continue
		}
		isWanted := s.judgeChunk(b, c)
		if isWanted == nil {
			continue
		}
		err := r.readChunk(c, stream, isWanted, func(l record.Line) {
			if ctx.Err() == nil { // one line can take a second
				s.plan.OfferLine(l, s.result)
			}
		})
		if err := cmp.Or(s.store.logDamage(b, err), ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

// matchStream returns the stream of a chunk if the plan wants it, else nil.
func (s *blockScan) matchStream(text []byte) *record.Stream {
	stream, ok := s.verdicts[string(text)]
	if ok {
		return stream
	}
	if len(s.verdicts) >= maxVerdicts {
		clear(s.verdicts)
	}
	key := string(text)
	if parsed, err := record.ParseStream(key); err == nil && s.plan.MatchStream(parsed) {
		stream = parsed
	}
	s.verdicts[key] = stream
	return stream
}

// handleDamage takes the error of reading a block's header or index, and returns it if another
// try may succeed. A block that is damaged there has nothing to give, and is removed.
func (s *Store) handleDamage(b history.Block, err error) error {
	if errors.Is(err, record.ErrDamaged) {
		s.cfg.Log.Warn("removing a corrupt log block", "path", b.Path, "err", errors.Join(err, s.dir.Remove(b)))
		return nil
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil // it has made room
	}
	return s.logDamage(b, err)
}

// logDamage logs, once an hour at most, that a part of a block cannot be read for good, as on a bad
// sector. It returns all other errors.
func (s *Store) logDamage(b history.Block, err error) error {
	if !errors.Is(err, record.ErrDamaged) && !errors.Is(err, errOtherVersion) && !errors.Is(err, syscall.EIO) {
		return err
	}
	if !s.damageLogged.Swap(true) {
		s.cfg.Log.Warn("skipping logs that cannot be read", "path", b.Path, "err", err)
	}
	return nil
}

package store

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"net/http"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/member"
)

// SelectPath is where the node API answers a list of selectors in JSON, from all that the machine
// has. The answer is made of records, each behind its length:
//
//	record = number of a series, its labels if the number is new, chunk
//
// Each selector's records end with an empty one, and number their series from 0.
const SelectPath = history.Path + "metrics/select"

const (
	// MaxAnswer bounds in bytes what one query reads.
	MaxAnswer = 64 << 20
	maxRecord = 32 << 10
	// maxOfWorker bounds what the copies of one worker add to an answer: else it could fail all queries.
	maxOfWorker = MaxAnswer / 8
	// What a series and a chunk take, beside their bytes, of who reads an answer.
	foundOverhead, sliceOverhead = 100, 48
)

// Asker is on whose behalf a question is put. Each has turns of its own on every machine.
type Asker uint8

// The askers.
const (
	User    Asker = iota // of the HTTP API
	Tenant               // the rules and autoscalers of a namespace
	Cluster              // those that see all namespaces
	askers
)

// Selector asks for series and their samples.
type Selector struct {
	Matchers         []*labels.Matcher
	MinTime, MaxTime int64 // both included; the chunks that are found may have samples beyond
	NoSamples        bool  // only the labels are wanted
	Asker            Asker // the same in all selectors of a question
}

// Matches reports whether all matchers hold for ls.
func (s *Selector) Matches(ls labels.Labels) bool {
	for _, m := range s.Matchers {
		if !m.Matches(ls.Get(m.Name)) {
			return false
		}
	}
	return true
}

func (s *Selector) overlaps(from, to int64) bool { return to >= s.MinTime && from <= s.MaxTime }

// findName returns the one metric that s asks for; empty if there may be several.
func (s *Selector) findName() string {
	for _, m := range s.Matchers {
		if m.Name == nameLabel && m.Type == labels.MatchEqual {
			return m.Value
		}
	}
	return ""
}

// Found is a series with chunks, in any order. They may overlap, and repeat each other.
type Found struct {
	Labels labels.Labels
	Chunks []Chunk
}

// selectSeries calls yield with what sel asks for, a series once for each place that has a part
// of it, until that returns false.
func (s *Store) selectSeries(ctx context.Context, sel *Selector, yield func(source member.Name, f Found) bool) {
	for source, h := range s.listHeads() { // first: what leaves a head meanwhile is in a block by then
		if !h.selectSeries(ctx, sel, func(f Found) bool { return yield(source, f) }) {
			return
		}
	}
	dir, err := s.openDir()
	if err != nil {
		return // Run logs it
	}
	var reader blockReader
	goOn := true
	for _, b := range dir.List(sel.MinTime, sel.MaxTime) {
		err := reader.selectSeries(ctx, b, sel, func(f Found) bool { goOn = yield(b.Source, f); return goOn })
		if err != nil && !errors.Is(err, fs.ErrNotExist) && s.noteDamage(b.Path) {
			s.cfg.Log.WarnContext(ctx, "some recorded metrics cannot be read", "file", b.Path, "err", err)
		}
		if !goOn || ctx.Err() != nil {
			return
		}
	}
}

// noteDamage reports whether a block was not known to be damaged.
func (s *Store) noteDamage(path string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	isNew := !s.damaged[path]
	s.damaged[path] = true
	return isNew
}

func compileMatchers(selectors []Selector) error {
	for _, sel := range selectors {
		for i, m := range sel.Matchers {
			if m == nil || m.Type < labels.MatchEqual || m.Type > labels.MatchNotRegexp {
				return errMalformed
			}
			var err error
			if sel.Matchers[i], err = labels.NewMatcher(m.Type, m.Name, m.Value); err != nil {
				return err
			}
		}
	}
	return nil
}

// ServeSelect serves [SelectPath]. An answer that exceeds [MaxAnswer] is cut off, and what exceeds
// a worker's share of it is left out.
func (s *Store) ServeSelect(w http.ResponseWriter, r *http.Request) {
	var selectors []Selector
	if err := json.NewDecoder(io.LimitReader(r.Body, 4<<20)).Decode(&selectors); err != nil || len(selectors) == 0 {
		http.Error(w, "the request is not a list of selectors", http.StatusBadRequest)
		return
	}
	turns := s.answering[selectors[0].Asker%askers]
	select {
	case turns <- struct{}{}:
		defer func() { <-turns }()
	case <-r.Context().Done():
		return
	}
	if err := compileMatchers(selectors); err != nil {
		http.Error(w, "read selectors: "+err.Error(), http.StatusBadRequest)
		return
	}
	// Who does not read would keep the turn. The connection may serve other paths afterwards.
	control := http.NewResponseController(w)
	_ = control.SetWriteDeadline(time.Now().Add(30 * time.Second))
	defer func() { _ = control.SetWriteDeadline(time.Time{}) }()
	out := answerWriter{w: bufio.NewWriterSize(w, 16<<10)}
	left := map[member.Name]int{}
	write := func(source member.Name, f Found) bool {
		if _, ok := left[source]; !ok {
			left[source] = maxOfWorker
			if source == s.cfg.Self || s.cfg.IsFullPeer != nil && s.cfg.IsFullPeer(source) {
				left[source] = math.MaxInt
			}
		}
		before := out.size + out.overhead
		goOn := left[source] <= 0 || out.writeSeries(f)
		left[source] -= out.size + out.overhead - before
		return goOn
	}
	for i := range selectors {
		out.numbers, out.noSamples = map[labels.Labels]int{}, selectors[i].NoSamples
		if s.selectSeries(r.Context(), &selectors[i], write); r.Context().Err() != nil || !out.writeRecord(nil) {
			break
		}
	}
	_ = out.w.Flush() // who asks sees that the end is missing
}

type answerWriter struct {
	w         *bufio.Writer
	size      int
	overhead  int // that the reader has beside size
	numbers   map[labels.Labels]int
	noSamples bool
	record    []byte
}

func (a *answerWriter) writeSeries(f Found) bool {
	if a.noSamples {
		if _, known := a.numbers[f.Labels]; known {
			return true
		}
		f.Chunks = []Chunk{nil}
	}
	for _, chunk := range f.Chunks {
		number, known := a.numbers[f.Labels]
		if known {
			a.record = binary.AppendUvarint(a.record[:0], uint64(number))
		} else {
			a.record = appendLabels(binary.AppendUvarint(a.record[:0], uint64(len(a.numbers))), f.Labels)
			a.numbers[f.Labels] = len(a.numbers)
			a.overhead += foundOverhead
		}
		a.overhead += sliceOverhead
		if !a.writeRecord(append(a.record, chunk...)) {
			return false
		}
	}
	return true
}

func (a *answerWriter) writeRecord(record []byte) bool {
	if a.size > MaxAnswer {
		return false
	}
	a.size += len(record)
	_, err := a.w.Write(appendText(a.w.AvailableBuffer(), record))
	return err == nil
}

// ReadAnswer returns for each of so many selectors the series of an answer from [SelectPath], which
// may be anything; it does not look into chunks. Before it takes bytes of memory it calls reserve,
// and returns its error.
func ReadAnswer(answer io.Reader, selectors int, reserve func(bytes int) error) ([][]Found, error) {
	r, buffer := bufio.NewReader(answer), make([]byte, maxRecord)
	all := make([][]Found, selectors)
	var d decoder
	for i := 0; i < selectors; {
		length, err := binary.ReadUvarint(r)
		if err == nil && length > maxRecord {
			err = errMalformed
		}
		if err == nil {
			_, err = io.ReadFull(r, buffer[:length])
		}
		if err != nil {
			return nil, fmt.Errorf("read response: %w", err)
		}
		if length == 0 {
			i++
			continue
		}
		size := int(length) + sliceOverhead
		d.rest = string(buffer[:length])
		number := d.readUint()
		if number == uint64(len(all[i])) {
			all[i], size = append(all[i], Found{Labels: d.readLabels()}), size+foundOverhead
		}
		if d.err != nil || number >= uint64(len(all[i])) {
			return nil, fmt.Errorf("read response: %w", errMalformed)
		}
		if err := reserve(size); err != nil {
			return nil, err
		}
		if d.hasMore() {
			all[i][number].Chunks = append(all[i][number].Chunks, Chunk(d.rest))
		}
	}
	return all, nil
}

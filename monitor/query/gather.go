package query

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/util/annotations"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/member"
	"skein.dev/skein/monitor/store"
)

var errTooLarge = fmt.Errorf("the query reads more than %d MiB: select fewer series or a shorter time range", store.MaxAnswer>>20)

// gathering collects the answers of all machines to one question, within one budget.
type gathering struct {
	mu       sync.Mutex // guards the fields below
	answers  map[member.Name]*answer
	size     int
	tooLarge bool
}

type answer struct {
	isWorker  bool
	size      int
	isDropped bool
	found     [][]store.Found // for each selector; nil until it is complete
}

// reserveBytes takes bytes of the budget for an answer. When that is spent the largest answer gives way
// if it is a worker's, which could else fail all queries; if it is a full peer's, the query fails.
func (g *gathering) reserveBytes(a *answer, bytes int) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if a.isDropped || g.tooLarge {
		return errTooLarge
	}
	a.size, g.size = a.size+bytes, g.size+bytes
	if g.size <= store.MaxAnswer {
		return nil
	}
	largest := slices.MaxFunc(slices.Collect(maps.Values(g.answers)), func(a, b *answer) int { return a.size - b.size })
	g.size, g.tooLarge = g.size-largest.size, !largest.isWorker
	largest.size, largest.isDropped, largest.found = 0, true, nil
	if a.isDropped || g.tooLarge {
		return errTooLarge
	}
	return nil
}

// readAnswer takes the answer of one machine, on a goroutine of its own.
func (g *gathering) readAnswer(from member.Peer, r io.Reader, selectors []store.Selector) (err error) {
	defer recoverPanic(&err)
	a := &answer{isWorker: from.Worker}
	g.mu.Lock()
	g.answers[from.Name] = a
	g.mu.Unlock()
	found, err := store.ReadAnswer(r, len(selectors), func(bytes int) error { return g.reserveBytes(a, bytes) })
	if err != nil {
		return err
	}
	if from.Worker {
		for i := range found {
			found[i] = slices.DeleteFunc(found[i], func(f store.Found) bool { return !isCredible(f, from.Name, &selectors[i]) })
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if !a.isDropped {
		a.found = found
	}
	return nil
}

// isCredible reports whether a series that a worker has sent is about itself, was asked for, and can be read.
func isCredible(f store.Found, worker member.Name, sel *store.Selector) bool {
	return f.Labels.Get(store.NodeLabel) == string(worker) && sel.Matches(f.Labels) &&
		!slices.ContainsFunc(f.Chunks, func(c store.Chunk) bool { return !c.IsValid() })
}

// gatherSeries asks all machines, and returns for each selector its series, sorted, and a warning
// for each machine whose answer is missing.
func (v *View) gatherSeries(ctx context.Context, selectors []store.Selector) ([][]store.Found, annotations.Annotations, error) {
	question, err := json.Marshal(selectors)
	if err != nil {
		return nil, nil, fmt.Errorf("encode selectors: %w", err)
	}
	g := gathering{answers: map[member.Name]*answer{}}
	failures := v.askMachines(ctx, v.chooseWait(ctx, selectors), question, func(from member.Peer, r io.Reader) error { return g.readAnswer(from, r, selectors) })
	if g.tooLarge {
		return nil, nil, errTooLarge
	}
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}
	for name, a := range g.answers {
		if a.isDropped {
			failures = append(failures, history.Failure{Machine: name, Err: errTooLarge})
		}
	}
	var warnings annotations.Annotations
	for _, f := range failures {
		warnings.Add(errors.New(describeFailure(f)))
	}
	merged := make([][]store.Found, len(selectors))
	for i := range merged {
		for _, a := range g.answers {
			if a.found != nil {
				merged[i] = append(merged[i], a.found[i]...)
			}
		}
		merged[i] = mergeSeries(merged[i])
	}
	if v.inspect != nil {
		err = v.inspect(merged, failures)
	}
	return merged, warnings, err
}

func describeFailure(f history.Failure) string {
	return fmt.Sprintf("no answer from %s, so its series are shown only where another peer has a copy: %v", f.Machine, f.Err)
}

// mergeSeries sorts series and makes one of those with the same labels.
func mergeSeries(all []store.Found) []store.Found {
	slices.SortFunc(all, func(a, b store.Found) int { return labels.Compare(a.Labels, b.Labels) })
	merged := all[:0]
	for _, f := range all {
		if last := len(merged) - 1; last >= 0 && labels.Equal(merged[last].Labels, f.Labels) {
			merged[last].Chunks = append(merged[last].Chunks, f.Chunks...)
		} else {
			merged = append(merged, f)
		}
	}
	return merged
}

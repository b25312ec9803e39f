package query

import (
	"context"
	"maps"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/util/annotations"

	"skein.dev/skein/api/history"
	"skein.dev/skein/monitor/store"
)

// View is the series of all machines that somebody may see. It implements storage.Queryable.
type View struct {
	Mesh      *history.Mesh
	Namespace string // that their label must name; empty: all series

	asker  store.Asker
	stalls *stalls
	// inspect, if there is one, sees what was found before the engine does, and may fail the query.
	inspect func([][]store.Found, []history.Failure) error
}

// Querier implements storage.Queryable. A querier is for one goroutine.
func (v View) Querier(minTime, maxTime int64) (storage.Querier, error) {
	return &querier{View: v, minTime: minTime, maxTime: maxTime}, nil
}

// querier implements storage.Querier. The engine selects all before it reads any, so a query
// is one question to each machine, and one that hangs is waited for once.
type querier struct {
	View
	minTime, maxTime int64
	pending          []*seriesSet // selected, and not asked for yet
}

// labelsOnly is the hint by which Prometheus's API says that it wants no samples.
const labelsOnly = "series"

// Select implements storage.Querier. Series are always sorted.
func (q *querier) Select(ctx context.Context, _ bool, hints *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
	sel := store.Selector{Matchers: slices.Clone(matchers), MinTime: q.minTime, MaxTime: q.maxTime, Asker: q.asker}
	if hints != nil {
		sel.MinTime, sel.MaxTime, sel.NoSamples = hints.Start, hints.End, hints.Func == labelsOnly
	}
	if q.Namespace != "" {
		// First, so that the time which the others take tells nothing of other namespaces.
		sel.Matchers = slices.Insert(sel.Matchers, 0, labels.MustNewMatcher(labels.MatchEqual, "namespace", q.Namespace))
	}
	set := &seriesSet{selector: sel, fetch: func() { q.fetchPending(ctx) }}
	q.pending = append(q.pending, set)
	return set
}

func (q *querier) fetchPending(ctx context.Context) {
	var selectors []store.Selector
	for _, set := range q.pending {
		selectors = append(selectors, set.selector)
	}
	found, warnings, err := q.gatherSeries(ctx, selectors)
	for i, set := range q.pending {
		if set.fetch, set.warnings, set.err = nil, warnings, err; err == nil {
			set.rest = found[i]
		}
	}
	q.pending = nil
}

// listSeries returns the labels of the series that match one of the selectors, sorted.
func (q *querier) listSeries(ctx context.Context, selectors ...[]*labels.Matcher) ([]labels.Labels, annotations.Annotations, error) {
	var sets []storage.SeriesSet
	for _, matchers := range selectors {
		sets = append(sets, q.Select(ctx, true, &storage.SelectHints{Start: q.minTime, End: q.maxTime, Func: labelsOnly}, matchers...))
	}
	var found []labels.Labels
	for _, set := range sets {
		for set.Next() {
			found = append(found, set.At().Labels())
		}
	}
	slices.SortFunc(found, labels.Compare)
	return slices.CompactFunc(found, labels.Equal), sets[0].Warnings(), sets[0].Err() // all were asked for at once
}

// pickLabels returns, sorted, the values that the series have for a label; without one, the names of their labels.
func pickLabels(series []labels.Labels, name string) []string {
	picked := map[string]bool{}
	for _, ls := range series {
		ls.Range(func(l labels.Label) {
			switch name {
			case "":
				picked[l.Name] = true
			case l.Name:
				picked[l.Value] = true
			}
		})
	}
	return slices.Sorted(maps.Keys(picked))
}

// LabelNames implements storage.Querier.
func (q *querier) LabelNames(ctx context.Context, hints *storage.LabelHints, matchers ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return q.LabelValues(ctx, "", hints, matchers...)
}

// LabelValues implements storage.Querier.
func (q *querier) LabelValues(ctx context.Context, name string, _ *storage.LabelHints, matchers ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	series, warnings, err := q.listSeries(ctx, matchers)
	return pickLabels(series, name), warnings, err
}

// Close implements storage.Querier.
func (*querier) Close() error { return nil }

// seriesSet implements storage.SeriesSet.
type seriesSet struct {
	selector store.Selector
	fetch    func() // fills the fields below; nil once it has
	rest     []store.Found
	current  store.Found
	warnings annotations.Annotations
	err      error
}

// Next implements storage.SeriesSet.
func (s *seriesSet) Next() bool {
	if s.fetch != nil {
		s.fetch()
	}
	if len(s.rest) == 0 {
		return false
	}
	s.current, s.rest = s.rest[0], s.rest[1:]
	return true
}

// At implements storage.SeriesSet. Of samples of the same time, an original's and its copy's, one is seen.
func (s *seriesSet) At() storage.Series {
	chunks := s.current.Chunks
	return &storage.SeriesEntry{Lset: s.current.Labels, SampleIteratorFn: func(reuse chunkenc.Iterator) chunkenc.Iterator {
		if len(chunks) == 0 {
			return chunkenc.NewNopIterator()
		}
		parts := make([]chunkenc.Iterable, len(chunks))
		for i, c := range chunks {
			parts[i] = c
		}
		return storage.ChainSampleIteratorFromIterables(reuse, parts)
	}}
}

// Err implements storage.SeriesSet.
func (s *seriesSet) Err() error { return s.err }

// Warnings implements storage.SeriesSet.
func (s *seriesSet) Warnings() annotations.Annotations { return maps.Clone(s.warnings) }

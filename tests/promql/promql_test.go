// Package promql_test runs Prometheus's own tests of PromQL over our store. It is a module of its own
// because they import package tsdb, and with it the SDKs of three clouds.
package promql_test

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/teststorage"

	"skein.dev/skein/api/history/historytest"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/monitor/query"
	"skein.dev/skein/monitor/store"
)

func TestPromQLOverTheStore(t *testing.T) {
	for _, where := range []string{"heads", "blocks", "copy"} {
		t.Run(where, func(t *testing.T) {
			engine := promqltest.NewTestEngine(t, false, 0, promqltest.DefaultMaxSamplesPerQuery)
			promqltest.RunBuiltinTestsWithStorage(t, engine, func(tb testing.TB) storage.Storage { return newMesh(tb, where) })
		})
	}
}

// mesh records on the machine a, and b copies it. Queries see both heads; or the blocks of a alone;
// or the head of b alone. Native histograms, which we do not store, go to Prometheus's own store.
type mesh struct {
	storage.Storage
	where   string
	dir     string
	a, b    *store.Store
	network historytest.Network
	floats  map[int64][]store.Sample
}

func newStore(dir string, self member.Name) *store.Store {
	const forEver = 1 << 62 // the tests' samples are of 1970
	return store.New(store.Config{Dir: dir, Self: self, Retention: forEver, IsFullPeer: func(member.Name) bool { return true }})
}

func newMesh(tb testing.TB, where string) *mesh {
	tb.Helper()
	m := &mesh{Storage: teststorage.New(tb), where: where, dir: tb.TempDir(), floats: map[int64][]store.Sample{}}
	m.a, m.b = newStore(m.dir, "a"), newStore(tb.TempDir(), "b")
	m.serve("a", m.a)
	m.serve("b", m.b)
	return m
}

func (m *mesh) serve(name member.Name, s *store.Store) {
	m.network.Serve(name, http.HandlerFunc(s.ServeSelect))
}

func (m *mesh) Querier(from, to int64) (storage.Querier, error) {
	asked := map[string][]member.Name{"heads": {"a", "b"}, "blocks": {"a"}, "copy": {"b"}}[m.where]
	floats, _ := query.View{Mesh: m.network.Mesh("a", membertest.New(asked...))}.Querier(from, to)
	histograms, err := m.Storage.Querier(from, to)
	return both{floats, histograms}, err
}

// both does not ask concurrently, as Prometheus's own merge may.
type both struct {
	storage.Querier
	histograms storage.Querier
}

func (b both) Select(ctx context.Context, _ bool, hints *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
	sets := []storage.SeriesSet{b.Querier.Select(ctx, true, hints, matchers...), b.histograms.Select(ctx, true, hints, matchers...)}
	return storage.NewMergeSeriesSet(sets, 0, storage.ChainedSeriesMerge)
}

func (b both) Close() error { return errors.Join(b.Querier.Close(), b.histograms.Close()) }

func (m *mesh) AppenderV2(ctx context.Context) storage.AppenderV2 {
	return &appender{m.Storage.AppenderV2(ctx), m, map[string]bool{}}
}

type appender struct {
	storage.AppenderV2
	m           *mesh
	isHistogram map[string]bool // the last sample of the series
}

func (a *appender) Append(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64, h *histogram.Histogram, fh *histogram.FloatHistogram, opts storage.AppendV2Options) (storage.SeriesRef, error) {
	if is := h != nil || fh != nil; is || value.IsStaleNaN(v) && a.isHistogram[ls.String()] {
		a.isHistogram[ls.String()] = is
		return a.AppenderV2.Append(ref, ls, st, t, v, h, fh, opts)
	}
	a.isHistogram[ls.String()] = false
	series, err := a.m.a.AddSeries(ls.WithoutEmpty(), nil)
	a.m.floats[t] = append(a.m.floats[t], store.Sample{Series: series, Value: v})
	return 0, err
}

func (a *appender) Commit() error {
	for _, t := range slices.Sorted(maps.Keys(a.m.floats)) {
		a.m.a.Commit(t, a.m.floats[t])
	}
	clear(a.m.floats)
	if a.m.where == "blocks" {
		defer func() { a.m.serve("a", newStore(a.m.dir, "a")) }()
		return errors.Join(a.m.a.Flush(), a.AppenderV2.Commit())
	}
	w := httptest.NewRecorder()
	a.m.a.ServeCopy(w, httptest.NewRequest(http.MethodPost, "/", bytes.NewReader(a.m.b.Cursor("a"))))
	_, err := a.m.b.Receive("a", w.Body.Bytes())
	return errors.Join(err, a.AppenderV2.Commit())
}

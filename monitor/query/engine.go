// Package query evaluates PromQL over the series of all machines, and serves Prometheus's HTTP API.
//
// Its invariant: no query, and no answer of a worker, takes more than a bounded share of the
// daemon's time and memory.
package query

import (
	"context"
	"errors"
	"fmt"
	"runtime/metrics"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"golang.org/x/sync/semaphore"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/sleep"
)

// The bounds of one query.
const (
	maxDuration   = 30 * time.Second
	maxSamples    = 2_000_000 // in memory at once
	maxLength     = 16 << 10
	maxHeapGrowth = 512 << 20
	maxRunning    = 4 // queries of one engine at once; others wait
)

// defaultStep is that of a subquery that names none.
const defaultStep = time.Minute

// Engine evaluates queries. It is safe for concurrent use.
type Engine struct {
	mesh    *history.Mesh
	promql  *promql.Engine
	running *semaphore.Weighted
	// byNamespace are turns that namespaces need first, by the hash of their name: one takes half at most.
	byNamespace [16]*semaphore.Weighted
}

// NewEngine returns an engine that has turns of its own: its queries wait for no other's.
func NewEngine(mesh *history.Mesh) *Engine {
	e := &Engine{mesh: withStalls(mesh), running: semaphore.NewWeighted(maxRunning), promql: promql.NewEngine(promql.EngineOpts{
		MaxSamples: maxSamples, Timeout: maxDuration, EnableAtModifier: true, EnableNegativeOffset: true, Parser: newParser(),
		NoStepSubqueryIntervalFn: func(int64) int64 { return defaultStep.Milliseconds() },
	})}
	for i := range e.byNamespace {
		e.byNamespace[i] = semaphore.NewWeighted(maxRunning / 2)
	}
	return e
}

func newParser() parser.Parser { return parser.NewParser(parser.Options{}) }

// badRequest is an error in what was asked.
type badRequest struct{ error }

// span is when a query is evaluated: once if it has no step.
type span struct {
	start, end time.Time
	step       time.Duration
}

// Instant evaluates expr at one time over the series of a namespace; empty: over all. A scalar
// is returned as a sample without labels. Machines that do not answer are no error.
func (e *Engine) Instant(ctx context.Context, namespace, expr string, at time.Time) (found promql.Vector, err error) {
	err = e.runBounded(ctx, namespace, func(ctx context.Context) error {
		result, err := e.evaluate(ctx, namespace, expr, span{start: at, end: at})
		if err != nil {
			return err
		}
		switch v := result.Value.(type) {
		case promql.Vector:
			found = v
		case promql.Scalar:
			found = promql.Vector{{T: v.T, F: v.V}}
		default:
			return fmt.Errorf("the query gives a %s, not a vector or a scalar", v.Type())
		}
		return nil
	})
	return found, err
}

// evaluate runs a query. It does not close it, so the result is the caller's, and no pool keeps its memory.
func (e *Engine) evaluate(ctx context.Context, namespace, expr string, when span) (*promql.Result, error) {
	if err := Check(expr, when.end.Sub(when.start)); err != nil {
		return nil, badRequest{err}
	}
	var q promql.Query
	var err error
	if view := (View{e.mesh, namespace}); when.step == 0 {
		q, err = e.promql.NewInstantQuery(ctx, view, nil, expr, when.start)
	} else {
		q, err = e.promql.NewRangeQuery(ctx, view, nil, expr, when.start, when.end, when.step)
	}
	if err != nil {
		return nil, badRequest{err}
	}
	result := q.Exec(ctx)
	return result, result.Err
}

// runBounded calls work when it has a turn, and ends its context when it takes too long or too much.
func (e *Engine) runBounded(ctx context.Context, namespace string, work func(context.Context) error) (err error) {
	defer recoverPanic(&err)
	ctx, cancel := context.WithTimeout(ctx, maxDuration)
	defer cancel()
	turns := []*semaphore.Weighted{e.running}
	if namespace != "" {
		turns = []*semaphore.Weighted{e.byNamespace[xxhash.Sum64String(namespace)%uint64(len(e.byNamespace))], e.running}
	}
	for _, turn := range turns {
		if err := turn.Acquire(ctx, 1); err != nil {
			return fmt.Errorf("wait for other queries: %w", err)
		}
		defer turn.Release(1)
	}
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	go watchHeap(ctx, abort)
	if err = work(ctx); err != nil && errors.Is(context.Cause(ctx), errHeap) {
		return errHeap
	}
	return err
}

var errHeap = errors.New("the query takes too much memory")

// watchHeap aborts a query under which the live heap grows too much. The engine counts samples, but
// not labels, of which count_values makes any number.
func watchHeap(ctx context.Context, abort context.CancelCauseFunc) {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	limit := live[0].Value.Uint64() + maxHeapGrowth
	for sleep.For(ctx, 50*time.Millisecond) == nil {
		if metrics.Read(live); live[0].Value.Uint64() > limit {
			abort(errHeap)
		}
	}
}

func recoverPanic(err *error) {
	if v := recover(); v != nil {
		*err = fmt.Errorf("internal error: %v", v)
	}
}

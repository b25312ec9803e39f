// Package query evaluates PromQL over the series of all machines, and serves Prometheus's HTTP API.
//
// Its invariant: no query, and no answer of a worker, takes more than a bounded share of the
// daemon's time and memory.
package query

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/metrics"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/procfs"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"golang.org/x/sync/semaphore"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/monitor/store"
)

// The bounds of one query.
const (
	maxDuration = 30 * time.Second
	maxSamples  = 2_000_000 // in memory at once
	maxLength   = 16 << 10
	maxRunning  = 4 // queries of one engine at once; others wait
)

// defaultStep is that of a subquery that names none.
const defaultStep = time.Minute

// Engine evaluates queries. It is safe for concurrent use.
type Engine struct {
	mesh          *history.Mesh
	promql        *promql.Engine
	stalls        stalls
	maxHeapGrowth uint64
	// The daemon's own queries about all namespaces take their turns of clusterWide, so that no tenant holds them up.
	running, clusterWide *semaphore.Weighted
	// byNamespace are turns that namespaces need first, by the hash of their name: one takes half at most.
	byNamespace [16]*semaphore.Weighted
}

// NewEngine returns an engine that has turns of its own: its queries wait for no other's.
func NewEngine(mesh *history.Mesh) *Engine {
	e := &Engine{mesh: mesh, running: semaphore.NewWeighted(maxRunning), promql: promql.NewEngine(promql.EngineOpts{
		MaxSamples: maxSamples, Timeout: maxDuration, EnableAtModifier: true, EnableNegativeOffset: true, Parser: newParser(),
		NoStepSubqueryIntervalFn: func(int64) int64 { return defaultStep.Milliseconds() },
	})}
	e.stalls.until, e.maxHeapGrowth, e.clusterWide = map[stall]time.Time{}, chooseHeapGrowth(), semaphore.NewWeighted(maxRunning/2)
	for i := range e.byNamespace {
		e.byNamespace[i] = semaphore.NewWeighted(maxRunning / 2)
	}
	return e
}

// chooseHeapGrowth returns how many bytes a query may take: an eighth of the machine's memory, within bounds.
func chooseHeapGrowth() uint64 {
	const least, most = 128 << 20, 512 << 20
	if proc, err := procfs.NewDefaultFS(); err == nil {
		if m, err := proc.Meminfo(); err == nil && m.MemTotalBytes != nil {
			return min(max(*m.MemTotalBytes/8, least), most)
		}
	}
	return most
}

func (e *Engine) newView(namespace string, asker store.Asker) View {
	return View{Mesh: e.mesh, Namespace: namespace, asker: asker, stalls: &e.stalls}
}

func newParser() parser.Parser { return parser.NewParser(parser.Options{}) }

// badRequest is an error in what was asked.
type badRequest struct{ error }

// span is when a query is evaluated: once if it has no step.
type span struct {
	start, end time.Time
	step       time.Duration
}

var (
	// ErrPartial comes with a result that lacks the series of machines which may well be recording.
	ErrPartial = errors.New("too many machines did not respond")
	// ErrMemory says that a query was ended for the memory that it took, or others at the same time.
	ErrMemory = errors.New("the query uses too much memory")
)

// Instant evaluates expr for the daemon at one time, over the series of a namespace; empty: over all. A
// scalar is returned as a sample without labels. Machines that are dead, or for which a copy
// answers, are no error; if more are missing, what was found comes with [ErrPartial].
func (e *Engine) Instant(ctx context.Context, namespace, expr string, at time.Time) (found promql.Vector, err error) {
	asker := store.Tenant
	if namespace == "" {
		asker = store.Cluster
	}
	err = e.runBounded(ctx, namespace, asker, func(ctx context.Context) error {
		result, partial, err := e.evaluateQuery(ctx, e.newView(namespace, asker), expr, span{start: at, end: at})
		if err != nil {
			return err
		}
		switch v := result.Value.(type) {
		case promql.Vector:
			found = v
		case promql.Scalar:
			found = promql.Vector{{T: v.T, F: v.V}}
		default:
			return fmt.Errorf("the query returns a %s, not a vector or a scalar", v.Type())
		}
		if partial {
			return ErrPartial
		}
		return nil
	})
	return found, err
}

// evaluateQuery runs a query. It does not close it, so the result is the caller's, and no pool keeps its memory.
func (e *Engine) evaluateQuery(ctx context.Context, view View, expr string, when span) (result *promql.Result, partial bool, err error) {
	parsed, err := parseChecked(expr, when)
	if err != nil {
		return nil, false, badRequest{err}
	}
	view.inspect = func(found [][]store.Found, failures []history.Failure) error {
		partial = partial || len(failures) > 0 && isPartial(view.listMachines(), failures, e.mesh.Copies > 1)
		if view.asker == store.Cluster { // else one long label of any pod could fail it
			return nil
		}
		return checkGrowth(parsed, found, e.maxHeapGrowth)
	}
	var q promql.Query
	if when.step == 0 {
		q, err = e.promql.NewInstantQuery(ctx, view, nil, expr, when.start)
	} else {
		q, err = e.promql.NewRangeQuery(ctx, view, nil, expr, when.start, when.end, when.step)
	}
	if err != nil {
		return nil, false, badRequest{err}
	}
	result = q.Exec(ctx)
	return result, partial, result.Err
}

// runBounded calls work when it has a turn, and ends its context when it takes too long or too much.
func (e *Engine) runBounded(ctx context.Context, namespace string, asker store.Asker, work func(context.Context) error) (err error) {
	defer recoverPanic(&err)
	ctx, cancel := context.WithTimeout(ctx, maxDuration)
	defer cancel()
	turns := []*semaphore.Weighted{e.running}
	if namespace != "" {
		turns = []*semaphore.Weighted{e.byNamespace[xxhash.Sum64String(namespace)%uint64(len(e.byNamespace))], e.running}
	} else if asker == store.Cluster {
		turns = []*semaphore.Weighted{e.clusterWide}
	}
	for _, turn := range turns {
		if err := turn.Acquire(ctx, 1); err != nil {
			return fmt.Errorf("wait for other queries: %w", err)
		}
		defer turn.Release(1)
	}
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	go watchHeap(ctx, e.maxHeapGrowth, abort)
	if err = work(ctx); err != nil && errors.Is(context.Cause(ctx), ErrMemory) {
		return ErrMemory
	}
	return err
}

// watchHeap aborts a query under which the live heap grows too much. The engine counts samples, but
// not labels, of which count_values makes any number.
func watchHeap(ctx context.Context, maxGrowth uint64, abort context.CancelCauseFunc) {
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/objects:bytes"}}
	read := func() (live, withGarbage uint64) {
		metrics.Read(heap)
		return heap[0].Value.Uint64(), heap[1].Value.Uint64()
	}
	liveBefore, allBefore := read()
	for sleep.For(ctx, 50*time.Millisecond) == nil {
		live, all := read()
		if all > allBefore+maxGrowth { // only a collection tells what lives, and the next may be far
			runtime.GC()
			live, allBefore = read()
		}
		if live > liveBefore+maxGrowth {
			abort(ErrMemory)
		}
	}
}

func recoverPanic(err *error) {
	if v := recover(); v != nil {
		*err = fmt.Errorf("internal error: %v", v)
	}
}

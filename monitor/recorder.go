// Package monitor records the metrics of each machine on that machine, and answers PromQL for all
// on any full peer. Package scrape reads the targets, store keeps the samples and their copies,
// query evaluates, and rules does so by itself.
//
// Its invariant: nothing of it goes through raft, and no pod or worker can spend more than its
// share of a daemon, or speak for another.
package monitor

import (
	"context"
	"fmt"
	"net/http"
	"runtime/debug"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/history"
	"skein.dev/skein/api/member"
	"skein.dev/skein/monitor/operator"
	"skein.dev/skein/monitor/query"
	"skein.dev/skein/monitor/rules"
	"skein.dev/skein/monitor/scrape"
	"skein.dev/skein/monitor/store"
)

// Config of a [Recorder].
type Config struct {
	Kit      component.Kit
	Operator operator.Access
	Parts    Parts
	// Mesh is nil on a worker, which keeps no copies and evaluates no rules.
	Mesh *history.Mesh
	// CheckClock fails while the machine's clock is wrong; nil: it never is.
	CheckClock func() error
	// Dir gets the blocks. DataDir is that of the daemon, whose file system is measured.
	Dir, DataDir string
	Retention    time.Duration // 0: two days
	MaxSeries    int           // of all pods together; 0: scrape.DefaultMaxSeries
}

// Recorder scrapes a node and keeps its samples.
type Recorder struct {
	mesh    *history.Mesh
	store   *store.Store
	scraper *scrape.Scraper
	rules   *rules.Evaluator // nil on a worker

	checkClock func() error
	isRunning  atomic.Bool
}

// NewRecorder requests the informers of pods, Services and Nodes.
func NewRecorder(c Config) (*Recorder, error) {
	sc := store.Config{Dir: c.Dir, Self: c.Kit.Peer, Retention: c.Retention, Log: c.Kit.Log}
	if c.Mesh != nil {
		sc.IsFullPeer = func(name member.Name) bool {
			p := member.Find(c.Mesh.View.Peers(), string(name))
			return p != nil && !p.Worker
		}
	}
	r := &Recorder{mesh: c.Mesh, store: store.New(sc), checkClock: c.CheckClock}
	if c.Mesh != nil {
		r.rules = rules.New(rules.Config{Kit: c.Kit, Operator: c.Operator, Engine: query.NewEngine(c.Mesh), Store: r.store, IsChosen: r.evaluatesRules})
	}
	var err error
	r.scraper, err = scrape.New(scrape.Config{
		Kit: c.Kit, Store: r.store, Operator: c.Operator, Sources: c.Parts.listSources(), DataDir: c.DataDir, MaxSeries: c.MaxSeries,
	})
	return r, err
}

// fitPath is where the node API of a full peer answers 200 if that can evaluate rules.
const fitPath = history.Path + "metrics/fit"

// isFit reports whether this peer can evaluate rules. With a wrong clock it would find no samples of others.
func (r *Recorder) isFit() bool {
	return r.isRunning.Load() && (r.checkClock == nil || r.checkClock() == nil)
}

// evaluatesRules reports whether this is the first full peer by name that says it is fit to. Not a
// role of the store: alerts are wanted most when there is no quorum. While peers disagree, two evaluate.
func (r *Recorder) evaluatesRules(ctx context.Context) bool {
	for _, p := range r.mesh.View.Peers() {
		if p.Worker || !r.mesh.HasNode(p.Name) || p.State != member.Alive && p.State != member.Suspect {
			continue
		}
		if p.Name == r.mesh.Self {
			return r.isFit()
		}
		if r.askIfFit(ctx, p.Name) {
			return false
		}
	}
	return false
}

func (r *Recorder) askIfFit(ctx context.Context, peer member.Name) bool {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	answer, err := r.mesh.Ask(ctx, peer, fitPath, nil)
	if err == nil {
		_ = answer.Close() // it is empty
	}
	return err == nil
}

func (r *Recorder) serveFit(w http.ResponseWriter, _ *http.Request) {
	if !r.isFit() {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
}

// Mount adds to the node API the paths at which full peers ask.
func (r *Recorder) Mount(nodeAPI *http.ServeMux) {
	nodeAPI.HandleFunc(store.SelectPath, r.store.ServeSelect)
	nodeAPI.HandleFunc(store.CopyPath, r.store.ServeCopy)
	nodeAPI.HandleFunc(scrape.StatusPath, r.scraper.ServeStatus)
	if r.rules != nil {
		nodeAPI.HandleFunc(rules.StatusPath, r.rules.ServeStatus)
		nodeAPI.HandleFunc(fitPath, r.serveFit)
	}
}

// Run records until ctx ends, and then writes what is in memory.
func (r *Recorder) Run(ctx context.Context) error {
	r.isRunning.Store(true)
	defer r.isRunning.Store(false)
	group, ctx := errgroup.WithContext(ctx)
	start := func(run func(context.Context) error) {
		group.Go(func() (err error) {
			defer func() { // the daemon restarts a part that fails; a panic in this goroutine would end it
				if v := recover(); v != nil {
					err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
				}
			}()
			return run(ctx)
		})
	}
	start(r.scraper.Run)
	start(func(ctx context.Context) error { r.store.Run(ctx); return nil })
	if r.mesh != nil {
		start(r.rules.Run)
		start(func(ctx context.Context) error { r.mesh.Copy(ctx, store.CopyPath, r.store); return nil })
	}
	return group.Wait()
}

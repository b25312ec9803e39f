// Package monitor records the metrics of each machine on that machine, and answers PromQL for all
// on any full peer. Package scrape reads the targets, store keeps the samples and their copies,
// query evaluates, and rules does so by itself.
//
// Its invariant: nothing of it goes through raft, and no pod or worker can spend more than its
// share of a daemon, or speak for another.
package monitor

import (
	"context"
	"net/http"
	"sync"
	"time"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/history"
	"skein.dev/skein/api/member"
	"skein.dev/skein/monitor/operator"
	"skein.dev/skein/monitor/scrape"
	"skein.dev/skein/monitor/store"
)

// Config of a [Recorder].
type Config struct {
	Kit      component.Kit
	Operator operator.Access
	Parts    Parts
	// Mesh is nil on a worker, which keeps no copies.
	Mesh *history.Mesh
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
	r := &Recorder{mesh: c.Mesh, store: store.New(sc)}
	var err error
	r.scraper, err = scrape.New(scrape.Config{
		Kit: c.Kit, Store: r.store, Operator: c.Operator, Sources: c.Parts.listSources(), DataDir: c.DataDir, MaxSeries: c.MaxSeries,
	})
	return r, err
}

// Mount adds to the node API the paths at which full peers ask.
func (r *Recorder) Mount(nodeAPI *http.ServeMux) {
	nodeAPI.HandleFunc(store.SelectPath, r.store.ServeSelect)
	nodeAPI.HandleFunc(store.CopyPath, r.store.ServeCopy)
	nodeAPI.HandleFunc(scrape.StatusPath, r.scraper.ServeStatus)
}

// Run records until ctx ends, and then writes what is in memory.
func (r *Recorder) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	running.Go(func() { r.store.Run(ctx) })
	if r.mesh != nil {
		running.Go(func() { r.mesh.Copy(ctx, store.CopyPath, r.store) })
	}
	return r.scraper.Run(ctx)
}

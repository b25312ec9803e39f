// Package logs keeps the logs of pods, deleted ones too, events and audit lines, and searches those
// of all machines (docs/operate/logs.md). A [Recorder] runs on each machine that has pods, a [Searcher] on
// each full peer.
//
// Its invariant: a worker is believed only about the containers of its own node, and within bounds.
package logs

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/member"
	"skein.dev/skein/logs/collect"
	"skein.dev/skein/logs/forward"
	"skein.dev/skein/logs/record"
	"skein.dev/skein/logs/store"
)

// NodePath is below which the node API serves a [Recorder].
const NodePath = history.Path + "logs/"

// RecorderConfig says what a machine records, and where.
type RecorderConfig struct {
	Self      member.Name
	Dir       string // of the store
	PodLogDir string // the kubelet's
	MaxBytes  int64
	Retention time.Duration
	Forward   forward.Target
	// ForwardHealth is told how forwarding goes; may be nil.
	ForwardHealth *forward.Health

	// Pods must show the pods of this machine, Namespaces all namespaces. The caller starts them.
	Pods, Namespaces informers.SharedInformerFactory

	// Mesh, Client and Audit are nil on a worker, which keeps no copies, events or audit lines.
	Mesh   *history.Mesh
	Client kubernetes.Interface
	Audit  *collect.Audit

	Log *slog.Logger
}

// Recorder records the lines of one machine, keeps copies of others', and answers for both.
type Recorder struct {
	cfg        RecorderConfig
	sources    collect.Config
	synced     []cache.DoneChecker
	containers *collect.Containers
	codec      record.Codec
	scans      chan struct{}               // one element for each search at work
	store      atomic.Pointer[store.Store] // nil while it does not run
	isBroken   atomic.Bool                 // the last Run could not open the store
}

// NewRecorder returns a recorder that does not run yet.
func NewRecorder(c RecorderConfig) *Recorder {
	pods, namespaces := c.Pods.Core().V1().Pods(), c.Namespaces.Core().V1().Namespaces()
	r := &Recorder{
		cfg: c, scans: make(chan struct{}, maxScans),
		sources: collect.Config{Node: c.Self, Dir: c.PodLogDir, Pods: pods.Lister(), Namespaces: namespaces.Lister(), Log: c.Log},
		synced:  []cache.DoneChecker{pods.Informer().HasSyncedChecker(), namespaces.Informer().HasSyncedChecker()},
	}
	r.containers = collect.NewContainers(r.sources)
	return r
}

// Drain is [collect.Containers.Drain], but does not wait for a store that cannot be opened.
func (r *Recorder) Drain(ctx context.Context, pod *corev1.Pod) {
	if !r.isBroken.Load() {
		r.containers.Drain(ctx, pod)
	}
}

// Run records until ctx ends, and then writes what is in memory. It may be called again.
func (r *Recorder) Run(ctx context.Context) error {
	c := r.cfg
	s, err := store.Open(store.Config{Dir: c.Dir, Self: c.Self, MaxBytes: c.MaxBytes, Retention: c.Retention, Log: c.Log})
	r.isBroken.Store(err != nil)
	if err != nil {
		return err
	}
	r.store.Store(s)
	defer r.store.Store(nil)

	writing, stopWriting := context.WithCancel(context.WithoutCancel(ctx)) // ends after all that appends
	var writer, appenders sync.WaitGroup
	writer.Go(func() { s.Run(writing) })
	defer writer.Wait()
	defer stopWriting()
	ctx, cancel := context.WithCancel(ctx)
	defer appenders.Wait()
	defer cancel()

	forwarder := forward.Open(forward.Config{Target: c.Forward, Self: c.Self, Store: s, SendsEvents: r.isFirstPeer, Health: c.ForwardHealth, Log: c.Log})
	appenders.Go(func() { forwarder.Run(ctx) })
	if c.Mesh != nil {
		sink := &copies{store: s, codec: &r.codec, view: c.Mesh.View, retention: c.Retention}
		appenders.Go(func() { c.Mesh.Copy(ctx, copyPath, sink) })
	}
	if c.Audit != nil {
		appenders.Go(func() { c.Audit.Run(ctx, s) })
	}
	for _, informer := range r.synced {
		select {
		case <-informer.Done():
		case <-ctx.Done():
			return nil
		}
	}
	if c.Client != nil {
		appenders.Go(func() { collect.RecordEvents(ctx, r.sources, c.Client, s) })
	}
	r.containers.Run(ctx, s)
	return nil
}

// isFirstPeer reports whether this is the first by name of the full peers that record and are
// there. One that restarts stays the first: it goes on where it was.
func (r *Recorder) isFirstPeer() bool {
	if r.cfg.Mesh == nil {
		return false
	}
	for _, p := range r.cfg.Mesh.View.Peers() {
		if !p.Worker && p.State != member.Dead && p.State != member.Left && r.cfg.Mesh.HasNode(p.Name) {
			return p.Name == r.cfg.Self
		}
	}
	return false
}

// ServeHTTP answers the paths of the node API below NodePath.
func (r *Recorder) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	s := r.store.Load()
	if s == nil {
		http.Error(w, "the log store is not open", http.StatusServiceUnavailable)
		return
	}
	question, err := io.ReadAll(http.MaxBytesReader(w, req.Body, history.MaxAnswer))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	var a answer
	switch req.URL.Path {
	case searchPath:
		a, err = r.answerSearch(req.Context(), s, question)
	case copyPath:
		a, err = answerCopy(s, question)
	default:
		http.NotFound(w, req)
		return
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	_, _ = w.Write(a.encode(&r.codec)) // who asked sees that it is cut off
}

// Package fairness shares the server out among its clients when it is busy:
// upstream's API priority and fairness, which exists only while it is needed, and
// behind it a turnstile that leaves the CPU to the store.
//
// Its invariant: as long as few requests are under way and users have declared
// no flows, a request costs three atomic counters here and nothing else.
package fairness

import (
	"context"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/metrics"
	genericapirequest "k8s.io/apiserver/pkg/endpoints/request"
	genericfilters "k8s.io/apiserver/pkg/server/filters"
	kstorage "k8s.io/apiserver/pkg/storage"
	utilflowcontrol "k8s.io/apiserver/pkg/util/flowcontrol"
	flowcontrolrequest "k8s.io/apiserver/pkg/util/flowcontrol/request"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"skein.dev/skein/apiserver/objects"
)

// How many requests a server works on at the same time, as upstream has it.
const (
	DefaultReads  = 400
	DefaultWrites = 200
)

// idleAfter must pass with few requests before they are no longer queued.
const idleAfter = time.Minute

// priorityLevelsTimeout bounds the wait until the queues know their levels.
const priorityLevelsTimeout = 5 * time.Second

// Config configures a [Filter].
type Config struct {
	Objects *objects.Reader
	// Client reaches this very server; Informers returns a factory whose
	// informers read the replica.
	Client    *rest.Config
	Informers func(kubernetes.Interface) informers.SharedInformerFactory
	// MaxReads and MaxWrites are how many requests may be under way.
	MaxReads, MaxWrites int
	RequestTimeout      time.Duration
	IsLongRunning       genericapirequest.LongRunningRequestCheck
	// IsInProcess tells the requests of the peer's own components, which are
	// never queued: they work on behalf of all, and they must not wait for
	// those who wait for them.
	IsInProcess func(*http.Request) bool
	Next        http.Handler
	Log         *slog.Logger
}

// Filter lets requests through at once while they are few: to classify and queue
// each of them costs a tenth to a quarter of a GET, for nothing. When more than a
// quarter of the limit are under way, or a user has declared flows or levels,
// upstream's priority and fairness queues them until the server is idle again;
// then its memory is freed.
type Filter struct {
	cfg                 Config
	maxReads, maxWrites int64
	turnstile           *turnstile

	readsInFlight, writesInFlight atomic.Int64
	peakInFlight                  atomic.Int64 // since the last look, while there are queues
	queues                        atomic.Pointer[http.Handler]
	userFlows                     atomic.Bool   // users have flows of their own
	queuesWanted                  chan struct{} // holds one request for queues
}

// New returns a filter before c.Next.
func New(c Config) *Filter {
	return &Filter{cfg: c, maxReads: int64(c.MaxReads), maxWrites: int64(c.MaxWrites), turnstile: newTurnstile(), queuesWanted: make(chan struct{}, 1)}
}

// ServeHTTP implements http.Handler.
func (f *Filter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	info, ok := genericapirequest.RequestInfoFrom(r.Context())
	if !ok {
		http.Error(w, "no RequestInfo found in context, handler chain must be wrong", http.StatusInternalServerError)
		return
	}
	queues := f.queues.Load()
	if f.cfg.IsLongRunning(r, info) {
		// Of what runs long only a watch has a beginning that costs something.
		if queues != nil && info.Verb == "watch" && !f.cfg.IsInProcess(r) {
			(*queues).ServeHTTP(w, r)
			return
		}
		f.cfg.Next.ServeHTTP(w, r)
		return
	}
	count, limit, writes := &f.readsInFlight, f.maxReads, false
	switch info.Verb {
	case "get", "list":
	default:
		count, limit, writes = &f.writesInFlight, f.maxWrites, true
	}
	mine := count.Add(1)
	defer count.Add(-1)
	all := f.readsInFlight.Load() + f.writesInFlight.Load()
	if !info.IsResourceRequest && info.Path == "/metrics" {
		metrics.UpdateInflightRequestMetrics(metrics.ExecutingPhase, int(f.readsInFlight.Load()), int(f.writesInFlight.Load()))
	}
	if queues != nil {
		for was := f.peakInFlight.Load(); all > was && !f.peakInFlight.CompareAndSwap(was, all); was = f.peakInFlight.Load() {
		}
		if f.cfg.IsInProcess(r) {
			f.cfg.Next.ServeHTTP(w, r)
			return
		}
		(*queues).ServeHTTP(w, r)
		return
	}
	if all > f.queueThreshold() {
		f.requestQueuing()
	}
	if mine > limit && !f.cfg.IsInProcess(r) && !isPrivileged(r) {
		metrics.RecordDroppedRequest(r, info, metrics.APIServerComponent, writes)
		metrics.RecordRequestTermination(r, info, metrics.APIServerComponent, http.StatusTooManyRequests)
		refuseRequest(w)
		return
	}
	f.serveInTurn(w, r)
}

// serveInTurn passes a request on through the turnstile. Those of the peer's own components, and
// those that run long, go round it.
func (f *Filter) serveInTurn(w http.ResponseWriter, r *http.Request) {
	info, _ := genericapirequest.RequestInfoFrom(r.Context()) // ServeHTTP has seen it
	who, known := genericapirequest.UserFrom(r.Context())
	if !known || f.cfg.IsInProcess(r) || f.cfg.IsLongRunning(r, info) {
		f.cfg.Next.ServeHTTP(w, r)
	} else if !f.turnstile.serveInTurn(r.Context(), who.GetName(), func() { f.cfg.Next.ServeHTTP(w, r) }) {
		refuseRequest(w)
	}
}

func refuseRequest(w http.ResponseWriter) {
	w.Header().Set("Retry-After", "1")
	http.Error(w, "Too many requests, please try again later.", http.StatusTooManyRequests)
}

// queueThreshold returns the number of requests under way from which on they are
// queued.
func (f *Filter) queueThreshold() int64 { return (f.maxReads + f.maxWrites) / 4 }

func (f *Filter) requestQueuing() {
	select {
	case f.queuesWanted <- struct{}{}:
	default:
	}
}

func isPrivileged(r *http.Request) bool {
	u, ok := genericapirequest.UserFrom(r.Context())
	if !ok {
		return false
	}
	return slices.Contains(u.GetGroups(), user.SystemPrivilegedGroup)
}

// Run puts queues up whenever they are wanted, until ctx ends.
func (f *Filter) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-f.queuesWanted:
			if err := f.queueWhileBusy(ctx); err != nil {
				f.cfg.Log.WarnContext(ctx, "priority and fairness is not being enforced", "err", err)
			}
		}
	}
}

// queueWhileBusy has requests queued until the server has been idle for a while.
func (f *Filter) queueWhileBusy(ctx context.Context) error {
	client, err := kubernetes.NewForConfig(f.cfg.Client)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	factory := f.cfg.Informers(client)
	control := utilflowcontrol.New(factory, client.FlowcontrolV1(), int(f.maxReads+f.maxWrites))
	factory.Start(ctx.Done())
	defer factory.Shutdown()
	defer cancel()
	wg.Go(func() { _ = control.Run(ctx.Done()) }) // it fails only when ctx ends
	if !f.waitForPriorityLevels(ctx, control) {
		return nil
	}
	count := func(resource string) (kstorage.Stats, error) { return f.countObjects(ctx, resource) }
	estimate := flowcontrolrequest.NewWorkEstimator(count, control.GetInterestedWatchCount,
		flowcontrolrequest.DefaultWorkEstimatorConfig(), control.GetMaxSeats)
	queues := genericfilters.WithPriorityAndFairness(http.HandlerFunc(f.serveInTurn), f.cfg.IsLongRunning, control, estimate, f.cfg.RequestTimeout/4)
	f.peakInFlight.Store(0)
	f.queues.Store(&queues)
	defer f.queues.Store(nil)
	for calm := false; !calm; {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(idleAfter):
			calm = f.peakInFlight.Swap(0) <= f.queueThreshold()/2 && !f.userFlows.Load()
		}
	}
	return nil
}

// waitForPriorityLevels waits until control has taken in the levels. Before
// that it knows only the one for what matches nothing, which is narrow.
func (f *Filter) waitForPriorityLevels(ctx context.Context, control utilflowcontrol.Interface) bool {
	levels := slices.Collect(objects.All[*flowcontrolv1.PriorityLevelConfiguration](f.cfg.Objects, levelsResource, ""))
	known := func() bool {
		for _, l := range levels {
			if l.Spec.Limited != nil && l.Spec.Limited.LimitResponse.Queuing != nil && control.GetMaxSeats(l.Name) == 0 {
				return false
			}
		}
		return true
	}
	for end := time.Now().Add(priorityLevelsTimeout); !known() && time.Now().Before(end); {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(5 * time.Millisecond):
		}
	}
	return true
}

// countObjects tells how many objects there are of a resource, for lists cost as
// much as they are long.
func (f *Filter) countObjects(ctx context.Context, resource string) (kstorage.Stats, error) {
	gr := schema.ParseGroupResource(resource)
	r := f.cfg.Objects.Resource(gr.Group + "/" + gr.Resource)
	if r == nil {
		return kstorage.Stats{}, flowcontrolrequest.ObjectCountNotFoundErr
	}
	return r.Keep.Stats(ctx)
}

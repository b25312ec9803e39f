package fairness

import (
	"context"
	"runtime"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apiserver/pkg/authentication/serviceaccount"
)

const (
	// lateAfter is how long a goroutine may wait for a CPU before the process counts as overloaded.
	lateAfter = 20 * time.Millisecond
	// fitEvery is the time between two changes of a user's limit.
	fitEvery = 50 * time.Millisecond
	// longestHold bounds the wait of a user's next request. Those under way may be waiting for it.
	longestHold = 250 * time.Millisecond
)

// turnstile limits how many requests each user has under way, so that no goroutine waits long for
// a CPU. Go has no priorities: this is how raft, gossip and the renewal of leases come before API
// requests. As TCP's window, a limit grows while all is well and is halved when it is not. A limit on
// the rate would not do: requests wait for the store together, and then all want a CPU at once.
type turnstile struct {
	least     int64 // the lowest limit
	countLate func() uint64

	entered atomic.Int64 // requests that wait here or have passed, and have not ended

	mu    sync.Mutex // guards lanes, and their entered
	lanes map[string]*lane
}

// lane has the requests of one user.
type lane struct {
	entered int
	passed  atomic.Int64
	ended   chan struct{} // holds one when a request has ended

	head     chan struct{} // holds one for the request that is next, which owns the fields below
	limit    int64
	fittedAt time.Time
	late     uint64 // as counted then
	wasFull  bool   // since then
}

func newTurnstile() *turnstile {
	return &turnstile{least: int64(max(2, runtime.GOMAXPROCS(0))), countLate: countLate, lanes: map[string]*lane{}}
}

// countLate returns how often, of the times that Go samples, a goroutine has waited longer than lateAfter for a CPU.
func countLate() (late uint64) {
	sample := []metrics.Sample{{Name: "/sched/latencies:seconds"}}
	metrics.Read(sample)
	waits := sample[0].Value.Float64Histogram()
	for i, count := range waits.Counts {
		if waits.Buckets[i] >= lateAfter.Seconds() {
			late += count
		}
	}
	return late
}

// serveInTurn calls serve when it is the user's turn, and reports whether that was before ctx ended.
func (t *turnstile) serveInTurn(ctx context.Context, user string, serve func()) bool {
	defer t.entered.Add(-1)
	if t.entered.Add(1) <= t.least {
		serve()
		return true
	}
	if namespace, _, err := serviceaccount.SplitUsername(user); err == nil { // a tenant can make any number of them
		user = serviceaccount.MakeNamespaceGroupName(namespace)
	}
	own := t.joinLane(user)
	defer t.leaveLane(user, own)
	if !t.waitForTurn(ctx, own) {
		return false
	}
	defer own.endRequest()
	serve()
	return true
}

func (t *turnstile) waitForTurn(ctx context.Context, l *lane) bool {
	select {
	case l.head <- struct{}{}: // senders are served in the order in which they came
		defer func() { <-l.head }()
	case <-ctx.Done():
		return false
	}
	for end := time.Now().Add(longestHold); t.isFull(l) && time.Now().Before(end); {
		select {
		case <-l.ended:
		case <-time.After(fitEvery):
		case <-ctx.Done():
			return false
		}
	}
	l.passed.Add(1)
	return true
}

// isFull fits the lane's limit to the load if that is due, and reports whether it is reached.
func (t *turnstile) isFull(l *lane) bool {
	passed := l.passed.Load()
	if passed >= t.least && time.Since(l.fittedAt) >= fitEvery {
		switch late := t.countLate(); {
		case l.fittedAt.IsZero():
			l.late = late
		case late > l.late:
			l.limit, l.late = max(t.least, min(l.limit, passed)/2), late
		case l.wasFull:
			l.limit += max(1, l.limit/4)
		}
		l.fittedAt, l.wasFull = time.Now(), false
	}
	l.wasFull = l.wasFull || passed >= l.limit
	return passed >= l.limit
}

func (l *lane) endRequest() {
	l.passed.Add(-1)
	select {
	case l.ended <- struct{}{}:
	default:
	}
}

func (t *turnstile) joinLane(user string) *lane {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.lanes[user] == nil {
		t.lanes[user] = &lane{head: make(chan struct{}, 1), ended: make(chan struct{}, 1), limit: 4 * t.least}
	}
	t.lanes[user].entered++
	return t.lanes[user]
}

func (t *turnstile) leaveLane(user string, l *lane) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l.entered--; l.entered == 0 {
		delete(t.lanes, user)
	}
}

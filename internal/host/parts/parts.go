package parts

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"runtime/debug"
	"slices"
	"syscall"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// A Part is one piece of a peer. Run blocks until ctx ends, or returns an
// error when it cannot go on.
type Part struct {
	Name string
	Run  func(ctx context.Context) error
	// Restart makes the part's failures its own: it is started again after
	// a pause, and every minute once its crash budget is spent, while the
	// other parts go on. Without it a failure ends the peer.
	Restart bool
	// Report, if set, is told why the part fails once its crash budget is
	// spent, and nil when it has run for a while again.
	Report func(err error)
	// Note, if set, is told of each failure, and nil when the part has run
	// for a while again.
	Note func(err error)
	// Ready, if set, is waited for before the next part starts.
	Ready func(ctx context.Context) error
}

// The crash budget of a part: so many failures within so long are accidents.
// What fails on is tried seldom: a port may become free, a disk get room.
const (
	crashBudget = 5
	crashWindow = 10 * time.Minute
	crashPause  = time.Second
	failedPause = time.Minute
	lookPause   = 5 * time.Second // for a port that another program has, or a quorum: to look again costs nothing
	wellAfter   = 10 * time.Second
)

// EndWithin bounds the end of each part. The guard waits as long between SIGTERM and
// SIGKILL.
const EndWithin = 30 * time.Second

// ErrEndless says that a part has not ended in time, and may never do. The
// process must end now: the guard sees nothing wrong with it, and starts
// another one only then.
var ErrEndless = errors.New("it does not exit")

// Run starts parts in order, each once the one before it is ready, and
// when ctx ends or a part fails stops them one at a time in reverse order.
// It returns the joined errors of the parts, nil after a clean stop. A part that
// does not end is left to the end of the process.
func Run(ctx context.Context, log *slog.Logger, parts []Part) error {
	type handle struct {
		name string
		stop context.CancelFunc
		done chan error
	}
	ctx, fail := context.WithCancel(ctx)
	defer fail()
	var running []handle
	for _, p := range parts {
		// Not a child of ctx: the parts above must stop before this one does.
		pctx, stop := context.WithCancel(context.WithoutCancel(ctx))
		h := handle{p.Name, stop, make(chan error, 1)}
		go func() {
			h.done <- runPart(pctx, log, p)
			if pctx.Err() == nil && !p.Restart {
				fail()
			}
		}()
		running = append(running, h)
		if p.Ready != nil {
			// A part that is never ready ends with ctx, and so do we below.
			if err := p.Ready(ctx); err != nil && ctx.Err() == nil {
				h.stop()
				fail()
			}
		}
		if ctx.Err() != nil {
			break
		}
	}
	<-ctx.Done()
	var errs []error
	for _, h := range slices.Backward(running) {
		h.stop()
		var err error
		select {
		case err = <-h.done:
		case <-time.After(EndWithin):
			log.ErrorContext(ctx, "component did not stop, exiting without it", "part", h.name, "stacks", allStacks())
			err = ErrEndless
		}
		if err != nil && !errors.Is(err, context.Canceled) {
			errs = append(errs, fmt.Errorf("%s: %w", h.name, err))
		}
	}
	return errors.Join(errs...)
}

// allStacks tells where all goroutines are.
func allStacks() string {
	buf := make([]byte, 1<<20)
	return string(buf[:runtime.Stack(buf, true)])
}

// runPart runs p within its panic boundary and, if p may restart, again after
// each failure.
func runPart(ctx context.Context, log *slog.Logger, p Part) error {
	report, note := p.Report, p.Note
	if report == nil {
		report = func(error) {}
	}
	if note == nil {
		note = func(error) {}
	}
	var failures []time.Time
	for {
		well := func() bool { return true }
		if spent := len(failures) >= crashBudget; len(failures) > 0 {
			well = time.AfterFunc(wellAfter, func() {
				note(nil)
				if spent {
					report(nil)
				}
			}).Stop
		}
		err := recoverPanic(ctx, p.Run)
		well()
		if ctx.Err() != nil || !p.Restart {
			return err
		}
		note(err)
		now := time.Now()
		failures = append(failures, now)
		failures = slices.DeleteFunc(failures, func(t time.Time) bool { return now.Sub(t) > crashWindow })
		wait := crashPause * time.Duration(len(failures))
		if len(failures) >= crashBudget {
			log.ErrorContext(ctx, "component keeps failing, restarting it once a minute", "part", p.Name, "err", err)
			report(err)
			wait = failedPause
		} else {
			log.WarnContext(ctx, "component failed, restarting it", "part", p.Name, "err", err)
		}
		if errors.Is(err, syscall.EADDRINUSE) || apierrors.IsServiceUnavailable(err) { // the latter without a quorum
			wait = min(wait, lookPause)
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(wait):
		}
	}
}

// panicError is the error of a part that panicked, with its stack.
type panicError struct {
	value any
	stack []byte
}

func (e *panicError) Error() string { return fmt.Sprintf("panic: %v\n%s", e.value, e.stack) }

// recoverPanic turns a panic of run's own goroutine into an error.
func recoverPanic(ctx context.Context, run func(context.Context) error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = &panicError{v, debug.Stack()}
		}
	}()
	return run(ctx)
}

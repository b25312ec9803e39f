package guard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"skein.dev/skein/api/fencing"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/internal/lib/change"
	"skein.dev/skein/internal/lib/statefile"
)

// WatchdogArg is the argument with which the guard's program becomes the watchdog, before the name
// of the guard's configuration; main then calls [RunWatchdog].
const WatchdogArg = "watchdog"

const (
	// sweepPause is the wait between two looks for processes that run without a lease.
	sweepPause = 100 * time.Millisecond
	// keepIdlePods is for how long a pod without processes stays in the watchdog's list: a
	// container may be about to start, for which the kubelet allows four minutes.
	keepIdlePods = 5 * time.Minute
	// tidyPause is the wait between two looks for pods that have ended, and how long the watchdog
	// outlives the last one.
	tidyPause = time.Minute
)

// watchdog holds the lease of the pods that must not run twice, and kills them when it runs out.
//
// It is a process of its own, because it must outlive all others: the daemon may be stopped or
// hang, the guard may be killed or stopped for an upgrade, and containerd is not needed to
// kill a cgroup. Its guard starts it again if it is killed.
type watchdog struct {
	path    string // of the file with state
	cgroups cgroupTree
	timer   *os.File // ends reads when the lease runs out; it counts while the machine sleeps
	peers   *renewer
	log     *slog.Logger
	wake    chan struct{} // a lease is wanted at once

	mu      sync.Mutex // guards the fields below
	state   watchdogState
	waiting int           // requests that wait for a lease
	renewed change.Signal // when the lease is renewed
	idle    time.Time     // since when there is nothing to do
	unsaved bool          // the lease could not be written down last time
}

// watchdogState is what the next watchdog goes on with, if this one is killed.
type watchdogState struct {
	BootID string               `json:"bootID"`
	Lease  fencing.Lease        `json:"lease"`
	Pods   map[string]FencedPod `json:"pods"` // by uid
	Ended  *EndedPods           `json:"ended,omitempty"`
}

// FencedPod is a pod that must not run twice.
type FencedPod struct {
	Name   string `json:"name"` // namespace/name
	Cgroup string `json:"cgroup"`
	// Allowed is when a container of it was last allowed to start.
	Allowed fencing.Uptime `json:"allowed"`
}

// EndedPods tells of pods that the watchdog has killed.
type EndedPods struct {
	At   time.Time `json:"at"`
	Pods []string  `json:"pods"` // namespace/name
	// Term is that of the lease that had run out.
	Term fencing.Uptime `json:"term"`
}

func watchdogStatePath(stateDir string) string { return filepath.Join(stateDir, "watchdog.json") }

// readWatchdogState returns the state that a watchdog of this boot has left, or an empty one.
func readWatchdogState(stateDir, boot string) (watchdogState, error) {
	fresh := watchdogState{BootID: boot, Pods: map[string]FencedPod{}}
	var old watchdogState
	if err := statefile.ReadIfExists(watchdogStatePath(stateDir), &old); err != nil {
		return fresh, fmt.Errorf("read watchdog's state: %w", err)
	}
	if old.BootID != boot || old.Pods == nil {
		return fresh, nil
	}
	return old, nil
}

// hasFencedPods reports whether a watchdog was there that had pods.
func hasFencedPods(stateDir, boot string) bool {
	st, err := readWatchdogState(stateDir, boot)
	return err != nil || len(st.Pods) > 0
}

// RunWatchdog is the watchdog's main. It returns nil when no pod has needed it for a while. When
// ctx ends it goes on while one of them runs: there may be no guard left to start another. If
// it then still has pods it fails, so that one that is there does.
func RunWatchdog(ctx context.Context, cfg Config) error {
	w, err := newWatchdog(ctx, cfg)
	if err != nil {
		return err
	}
	defer w.timer.Close()
	l, err := listenUnix(ctx, watchdogSocket(cfg.StateDir))
	if err != nil {
		return err
	}
	if err := lockMemory(); err != nil {
		w.log.WarnContext(ctx, "watchdog cannot lock its memory", "error", err)
	}
	if err := w.run(ctx, l); err != nil {
		return err
	}
	if n := len(w.buildReport().Pods); n > 0 {
		return fmt.Errorf("watchdog: asked to stop while it still watches %d pods", n)
	}
	return nil
}

func newWatchdog(ctx context.Context, cfg Config) (*watchdog, error) {
	boot, err := bootID()
	if err != nil {
		return nil, err
	}
	log := cfg.Log
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	st, err := readWatchdogState(cfg.StateDir, boot)
	if err != nil { // the daemon names all pods again
		log.ErrorContext(ctx, "watchdog is starting without its previous state", "error", err)
	}
	tree, err := openCgroups()
	if err != nil {
		return nil, err
	}
	fd, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("make timer: %w", err)
	}
	w := &watchdog{
		path: watchdogStatePath(cfg.StateDir), cgroups: tree, timer: os.NewFile(uintptr(fd), "timer"), peers: newRenewer(cfg), log: log,
		wake: make(chan struct{}, 1), state: st, idle: time.Now(),
	}
	return w, w.setTimerLocked() // nobody else has it yet
}

// readUptime returns the time since the machine's boot.
func readUptime() fencing.Uptime {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		panic(err) // every kernel that runs Go has this clock
	}
	return fencing.Uptime(ts.Nano())
}

func (w *watchdog) run(ctx context.Context, l net.Listener) error {
	toldToEnd := ctx.Done()
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	all, ctx := errgroup.WithContext(ctx)
	all.Go(func() error {
		defer cancel()
		select {
		case <-ctx.Done():
		case <-toldToEnd:
		}
		for w.hasProcesses() && sleep.For(ctx, time.Second) == nil {
		}
		return nil
	})
	all.Go(func() error { return w.serveSocket(ctx, l) })
	all.Go(func() error { return w.enforceLease(ctx) })
	all.Go(func() error {
		defer cancel() // nothing is left to do
		w.renewWhileNeeded(ctx)
		return nil
	})
	return all.Wait()
}

// hasProcesses reports whether one of the pods may run.
func (w *watchdog) hasProcesses() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.state.Pods {
		if all, err := w.cgroups.listProcesses(p.Cgroup); err != nil || len(all) > 0 {
			return true
		}
	}
	return false
}

// renewWhileNeeded renews the lease as long as there are pods, and returns when there have
// been none for a while.
func (w *watchdog) renewWhileNeeded(ctx context.Context) {
	fails := false
	for tidied := time.Now(); ctx.Err() == nil; {
		if time.Since(tidied) >= tidyPause {
			w.dropEndedPods(ctx)
			tidied = time.Now()
		}
		wait := tidyPause
		if needed, over := w.isNeeded(); over {
			return
		} else if needed {
			d, asked, err := w.peers.askForRenewal(ctx)
			wait = askAgainAfter
			if err == nil && w.renewLease(ctx, asked, d) {
				wait = fencing.RenewEvery(d)
			}
			if fails != (err != nil) && ctx.Err() == nil {
				fails = err != nil
				w.log.InfoContext(ctx, "fencing lease renewal status changed", "renewed", !fails, "error", err)
			}
		}
		select {
		case <-ctx.Done():
		case <-w.wake:
		case <-time.After(wait):
		}
	}
}

// isNeeded reports whether a lease is needed now, and whether the watchdog's work is over.
func (w *watchdog) isNeeded() (needed, over bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if needed = len(w.state.Pods) > 0 || w.waiting > 0; needed {
		w.idle = time.Now()
	}
	return needed, time.Since(w.idle) >= tidyPause
}

// renewLease takes in that a peer renewed the lease by a request of the time asked, and reports
// whether it is valid.
func (w *watchdog) renewLease(ctx context.Context, asked fencing.Uptime, d time.Duration) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sweepLocked(ctx) // a new term begins only when nothing of the last one runs
	before := w.state.Lease
	if !w.state.Lease.Renew(asked, readUptime(), d) {
		return false
	}
	// Written down first: the next watchdog must not take the last term for this one. Within a term
	// that need not succeed: the next one would only take the lease for older than it is.
	unsaved := w.saveLocked()
	if (unsaved != nil) != w.unsaved {
		w.unsaved = unsaved != nil
		w.log.WarnContext(ctx, "fencing lease persistence status changed", "saved", !w.unsaved, "error", unsaved)
	}
	if before.Term == w.state.Lease.Term {
		unsaved = nil
	}
	if err := errors.Join(unsaved, w.setTimerLocked()); err != nil {
		w.log.ErrorContext(ctx, "cannot use the renewed lease", "error", err)
		w.state.Lease = before
		return false
	}
	w.renewed.Notify()
	return true
}

func (w *watchdog) setTimerLocked() error {
	at := unix.NsecToTimespec(int64(w.state.Lease.Until))
	conn, err := w.timer.SyscallConn()
	if err != nil {
		return err
	}
	var set error
	if err := conn.Control(func(fd uintptr) {
		set = unix.TimerfdSettime(int(fd), unix.TFD_TIMER_ABSTIME, &unix.ItimerSpec{Value: at}, nil)
	}); err != nil {
		return err
	}
	return set
}

func (w *watchdog) saveLocked() error {
	return statefile.Write(w.path, w.state, statefile.Unsynced)
}

// enforceLease kills the pods each time that the lease runs out, and until there is another one
// whatever starts in their cgroups.
func (w *watchdog) enforceLease(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { _ = w.timer.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	for ctx.Err() == nil {
		w.mu.Lock()
		again := w.sweepLocked(ctx)
		w.mu.Unlock()
		if again {
			select {
			case <-ctx.Done():
			case <-time.After(sweepPause):
			}
			continue
		}
		// Without a lease the timer is not set, and the first one ends no read: it sets it.
		if _, err := w.timer.Read(make([]byte, 8)); err != nil && ctx.Err() == nil {
			return fmt.Errorf("wait for the lease to expire: %w", err)
		}
	}
	return nil
}

// sweepLocked kills the pods if there is no valid lease, and reports whether it has to be
// done again.
func (w *watchdog) sweepLocked(ctx context.Context) (again bool) {
	if w.state.Lease.Valid(readUptime()) {
		return false
	}
	killed := map[string]error{}
	for _, p := range w.state.Pods { // all of them before anything is written
		if found, err := w.cgroups.killCgroup(p.Cgroup); found {
			killed[p.Name] = err
		}
	}
	for name, err := range killed {
		if err != nil {
			w.log.ErrorContext(ctx, "cannot kill pod", "pod", name, "error", err)
		}
		w.noteEndedLocked(ctx, name)
	}
	w.state.Lease.Swept(readUptime(), len(killed) == 0)
	return len(w.state.Pods) > 0
}

// noteEndedLocked writes down that the pod was killed.
func (w *watchdog) noteEndedLocked(ctx context.Context, pod string) {
	e := w.state.Ended
	if e == nil || e.Term != w.state.Lease.Term {
		e = &EndedPods{At: time.Now(), Term: w.state.Lease.Term}
		w.state.Ended = e
	}
	if slices.Contains(e.Pods, pod) {
		return
	}
	e.Pods = append(e.Pods, pod)
	w.log.WarnContext(ctx, "pod killed: no peer could renew the lease", "pod", pod)
	if err := w.saveLocked(); err != nil {
		w.log.WarnContext(ctx, "cannot record that a pod was killed", "error", err)
	}
}

// dropEndedPods forgets the pods that have no process and were allowed none for long.
func (w *watchdog) dropEndedPods(ctx context.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	before := len(w.state.Pods)
	maps.DeleteFunc(w.state.Pods, func(_ string, p FencedPod) bool {
		all, err := w.cgroups.listProcesses(p.Cgroup)
		return err == nil && len(all) == 0 && p.Allowed.Add(keepIdlePods) <= readUptime()
	})
	if len(w.state.Pods) != before {
		if err := w.saveLocked(); err != nil {
			w.log.WarnContext(ctx, "cannot save the list of pods", "error", err)
		}
	}
}

package guard

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"skein.dev/skein/api/fencing"
)

// WatchdogRequest is a wish on the watchdog's socket. With nothing set it only asks for the report.
type WatchdogRequest struct {
	// Allow is a pod of which a container is about to start, or that runs and is to be fenced
	// from now on: the reply comes when there is a lease for it.
	Allow *FencedPod `json:"allow,omitempty"`
	// UID is that of the pod in Allow, or of one that is not to be fenced any more.
	UID string `json:"uid,omitempty"`
}

// WatchdogReport is the watchdog's reply.
type WatchdogReport struct {
	// Lease has the term under which pods run now; it is 0 without a lease.
	Term fencing.Uptime `json:"term"`
	// Pods has the names of the fenced pods, by uid.
	Pods map[string]string `json:"pods,omitempty"`
	// Ended are the pods that were killed last.
	Ended *EndedPods `json:"ended,omitempty"`
	Error string     `json:"error,omitempty"`
}

// ErrNoLease says that no peer allows the machine to run a pod that must not run twice.
var ErrNoLease = errors.New("no lease: the cluster is not responding, or considers this machine lost")

func watchdogSocket(stateDir string) string { return filepath.Join(stateDir, "watchdog.sock") }

// AskWatchdog sends a wish to the watchdog of stateDir. An [ErrNotRunning] says that there is none.
func AskWatchdog(ctx context.Context, stateDir string, r WatchdogRequest) (WatchdogReport, error) {
	var out WatchdogReport
	if err := askUnix(ctx, watchdogSocket(stateDir), r, &out); err != nil {
		return WatchdogReport{}, fmt.Errorf("ask watchdog in %s: %w", stateDir, err)
	}
	if out.Error == ErrNoLease.Error() {
		return out, ErrNoLease
	} else if out.Error != "" {
		return out, errors.New(out.Error)
	}
	return out, nil
}

// leasePatience is for how long a request waits for a lease.
const leasePatience = replyTimeout - time.Second

func (w *watchdog) serveSocket(ctx context.Context, l net.Listener) error {
	return serveConnections(ctx, l, func(ctx context.Context, conn net.Conn) {
		var r WatchdogRequest
		if readReply(ctx, conn, maxReply, &r) != nil {
			return
		}
		var err error
		switch {
		case r.Allow != nil:
			err = w.allowPod(ctx, r.UID, *r.Allow)
		case r.UID != "":
			err = w.releasePod(r.UID)
		}
		out := w.buildReport()
		if err != nil {
			out.Error = err.Error()
		}
		_ = json.NewEncoder(conn).Encode(out) // the client may have hung up
	})
}

// allowPod waits for a lease and adds the pod. One that is not in the list yet may run
// already: without a lease it is not added, and so not killed.
func (w *watchdog) allowPod(ctx context.Context, uid string, p FencedPod) error {
	ctx, cancel := context.WithTimeout(ctx, leasePatience)
	defer cancel()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiting++
	defer func() { w.waiting-- }()
	for !w.state.Lease.Valid(readUptime()) {
		renewed := w.renewed.Next()
		w.mu.Unlock()
		select {
		case w.wake <- struct{}{}:
		default:
		}
		select {
		case <-ctx.Done():
		case <-renewed:
		}
		w.mu.Lock()
		if ctx.Err() != nil {
			return ErrNoLease
		}
	}
	p.Allowed = readUptime()
	before, known := w.state.Pods[uid]
	w.state.Pods[uid] = p
	if err := w.saveLocked(); err != nil {
		delete(w.state.Pods, uid)
		if known { // its other containers run
			w.state.Pods[uid] = before
		}
		return fmt.Errorf("record pod %s: %w", p.Name, err)
	}
	return nil
}

func (w *watchdog) releasePod(uid string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	p, ok := w.state.Pods[uid]
	if !ok {
		return nil
	}
	delete(w.state.Pods, uid)
	if err := w.saveLocked(); err != nil {
		w.state.Pods[uid] = p // the next watchdog would end it
		return fmt.Errorf("release pod %s: %w", p.Name, err)
	}
	return nil
}

const (
	// watchdogLook is how often the guard looks whether the watchdog answers.
	watchdogLook = time.Second
	// watchdogSilence is the time without an answer after which the watchdog hangs. Another one must
	// run before the lease is over.
	watchdogSilence = 4 * time.Second
)

// watchWatchdog has a watchdog that hangs replaced, until ctx ends: it would neither renew the lease
// nor end the pods after it.
func (s *Supervisor) watchWatchdog(ctx context.Context) {
	for ctx.Err() == nil {
		wanted, changed := s.watchdog.isWanted()
		if !wanted {
			select {
			case <-ctx.Done():
			case <-changed:
			}
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(watchdogLook):
		}
		pid := s.watchdog.currentState().PID
		asking, cancel := context.WithTimeout(ctx, watchdogSilence)
		_, err := AskWatchdog(asking, s.cfg.StateDir, WatchdogRequest{})
		cancel()
		if errors.Is(err, os.ErrDeadlineExceeded) && ctx.Err() == nil && s.watchdog.currentState().PID == pid {
			s.cfg.Log.ErrorContext(ctx, "watchdog is unresponsive, restarting it", "pid", pid)
			_ = s.watchdog.requestRestart(errHangs) // it has ended by itself
		}
	}
}

func (w *watchdog) buildReport() WatchdogReport {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := WatchdogReport{Pods: map[string]string{}, Ended: w.state.Ended}
	if w.state.Lease.Valid(readUptime()) {
		out.Term = w.state.Lease.Term
	}
	for uid, p := range w.state.Pods {
		out.Pods[uid] = p.Name
	}
	return out
}

package guard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"
)

// unit is one guarded process over all its lives.
type unit struct {
	name          string
	command       Command
	oomScore      string
	grace         time.Duration
	abortWithin   time.Duration // for one that hangs to write its stacks
	mayEnd        bool          // status 0 means that it is done, not that it crashed
	adoptsAny     bool          // one that runs is adopted, whatever command it was started with
	record        *processRecord
	log           *slog.Logger
	attempted     chan struct{} // closed, by attemptedOnce, after the first attempt to adopt or start the process
	attemptedOnce sync.Once
	// sockets returns what a new process is given; may be nil.
	sockets func(ctx context.Context) sockets
	// absent is called when the process has ended, and before it is ended; may be nil.
	onAbsent func()

	mu         sync.Mutex // guards the fields below
	running    *process   // nil: not running
	program    string     // what the next process runs; empty: what command says
	starts     int
	lastExit   string
	since      time.Time
	backoff    backoff
	firstCrash time.Time               // the first crash of those that backoff counts
	interrupt  context.CancelCauseFunc // asks the running process to be restarted
}

// The causes with which a unit's wait is broken off to replace the process.
var (
	errRestart = errors.New("restart requested")
	errHangs   = errors.New("it hangs")
)

// errDone says that the process ended by itself with status 0.
var errDone = errors.New("ended")

// ConfigError says that the daemon refuses its configuration.
type ConfigError struct {
	// Message is the last line that the daemon wrote; may be empty.
	Message string
}

func (e *ConfigError) Error() string {
	if e.Message == "" {
		return "the daemon rejected its configuration"
	}
	return e.Message
}

// run keeps the process running until ctx ends; then it ends it, unless leave
// tells to let it live on. It returns errDone, a ConfigError, or what makes
// guarding impossible.
func (u *unit) run(ctx context.Context, leave func() bool) error {
	tried := func() { u.attemptedOnce.Do(func() { close(u.attempted) }) }
	defer tried()
	for ctx.Err() == nil {
		p, err := u.adoptOrStart(ctx)
		tried()
		if err != nil {
			u.log.ErrorContext(ctx, "cannot start process", "name", u.name, "error", err)
			u.recordExit("not started: " + err.Error())
			u.waitForBackoff(ctx, 0)
			continue
		}
		status, err := u.waitForExitOrRestart(ctx, p)
		switch {
		case err == nil:
		case ctx.Err() != nil:
			return u.terminateOrLeave(ctx, p, leave())
		case errors.Is(err, errHangs):
			if status, err = p.quitWithStacks(ctx, u.abortWithin); err != nil {
				return err
			}
			status.text = "hung: " + status.text
		case errors.Is(err, errRestart):
			u.log.InfoContext(ctx, "process restarts", "name", u.name, "pid", p.PID)
			u.notifyAbsent()
			status, err = p.terminate(ctx, u.grace)
			if err != nil {
				return err
			}
			u.recordExit(status.text)
			continue
		default:
			return err
		}
		first := !u.recordExit(status.text)
		u.notifyAbsent()
		if u.mayEnd && status.known && status.code == 0 && !u.isOnTrial() {
			return errDone
		}
		// Later it is no matter of configuration: a port was taken while the
		// daemon was away, say. Whoever asks must still hear that the machine lives.
		if u.mayEnd && first && status.known && status.code == ExitConfig {
			return &ConfigError{Message: lastLine(u.command.Log)}
		}
		u.log.WarnContext(ctx, "process ended", "name", u.name, "pid", p.PID, "status", status.text)
		u.waitForBackoff(ctx, time.Since(p.obtainedAt))
	}
	return nil
}

// adoptOrStart adopts the process that the record names, or starts one.
func (u *unit) adoptOrStart(ctx context.Context) (*process, error) {
	if !u.everStarted() {
		p, err := u.adoptRecordedProcess(ctx)
		if p != nil || err != nil {
			return p, err
		}
	}
	var give sockets
	if u.sockets != nil {
		give = u.sockets(ctx)
	}
	c := u.nextCommand()
	p, err := startProcess(c, u.oomScore, give, func(id processID) error {
		return u.record.saveProcess(u.name, recordedProcess{id, c.hashCommand(), give})
	})
	if err != nil {
		return nil, err
	}
	u.log.InfoContext(ctx, "process started", "name", u.name, "pid", p.PID)
	u.recordStart(p, 1)
	return p, nil
}

// adoptRecordedProcess returns nil when there is nothing to adopt. A process that was
// started by another command than today's is ended: it was ours as well.
func (u *unit) adoptRecordedProcess(ctx context.Context) (*process, error) {
	known, ok := u.record.findProcess(u.name)
	if !ok {
		return nil, nil
	}
	p, err := adoptProcess(known.processID)
	if errors.Is(err, errGone) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	if !u.adoptsAny && known.Command != u.command.hashCommand() {
		u.log.InfoContext(ctx, "stopping process because its command changed", "name", u.name, "pid", p.PID)
		_, err := p.terminate(ctx, u.grace)
		return nil, err
	}
	u.log.InfoContext(ctx, "process adopted", "name", u.name, "pid", p.PID)
	u.recordStart(p, 0)
	return p, nil
}

// waitForExitOrRestart waits for p's end, for ctx's or for a wish to restart it.
func (u *unit) waitForExitOrRestart(ctx context.Context, p *process) (exitStatus, error) {
	wait, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	u.mu.Lock()
	u.interrupt = cancel
	u.mu.Unlock()
	status, err := p.waitForExit(wait)
	if why := context.Cause(wait); err != nil && ctx.Err() == nil && (errors.Is(why, errRestart) || errors.Is(why, errHangs)) {
		return status, why
	}
	return status, err
}

// requestRestart asks for another process, why being errRestart or errHangs, and
// returns at once.
func (u *unit) requestRestart(why error) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.running == nil || u.interrupt == nil {
		return fmt.Errorf("restart %s: it is not running and will be started automatically", u.name)
	}
	u.interrupt(why)
	return nil
}

func (u *unit) notifyAbsent() {
	if u.onAbsent != nil {
		u.onAbsent()
	}
}

func (u *unit) terminateOrLeave(ctx context.Context, p *process, leave bool) error {
	if leave {
		u.log.InfoContext(ctx, "process left running", "name", u.name, "pid", p.PID)
		return nil
	}
	u.notifyAbsent()
	status, err := p.terminate(context.WithoutCancel(ctx), u.grace)
	if err != nil {
		return err
	}
	u.recordExit(status.text)
	u.log.InfoContext(ctx, "process stopped", "name", u.name, "status", status.text)
	return nil
}

// waitForBackoff waits before the next start of a process that had lived so long.
func (u *unit) waitForBackoff(ctx context.Context, lived time.Duration) {
	u.mu.Lock()
	delay := u.backoff.countCrash(lived)
	if u.backoff.crashes == 1 {
		u.firstCrash = time.Now()
	}
	u.mu.Unlock()
	select {
	case <-ctx.Done():
	case <-time.After(delay):
	}
}

func (u *unit) recordStart(p *process, started int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.running, u.since = p, time.Now()
	u.starts += started
}

// recordExit notes how the process ended, and reports whether one had ended before.
func (u *unit) recordExit(last string) (again bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	again = u.lastExit != ""
	u.running, u.since, u.lastExit = nil, time.Now(), last
	return again
}

func (u *unit) everStarted() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.starts > 0 || u.lastExit != ""
}

func (u *unit) currentState() Guard {
	u.mu.Lock()
	defer u.mu.Unlock()
	g := Guard{Name: u.name, State: Stopped, Since: u.since, Starts: u.starts, LastExit: u.lastExit}
	if u.running != nil {
		g.State, g.PID, g.Adopted = Running, u.running.PID, u.running.child == nil
	}
	if u.backoff.isCrashing() && (u.running == nil || time.Since(u.since) < healthyAfter) {
		g.State, g.CrashingFor = Crashing, time.Since(u.firstCrash)
	}
	return g
}

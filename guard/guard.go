// Package guard is the small process above a peer's daemon: it keeps the
// daemon and containerd running, adopts them after a restart of its own, and
// answers for the machine while the daemon cannot.
//
// Its invariant: it ends and signals only processes that it started or that
// an earlier guard of the same peer wrote down, told by their start time, and
// never a container.
package guard

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// Names of the guarded processes.
const (
	Daemon   = "daemon"
	Engine   = "containerd"
	Standby  = "standby"
	Watchdog = "watchdog"
)

// Supervisor is a peer's guard. Its Run is called once.
type Supervisor struct {
	cfg           Config
	boot          string
	engine        *unit // nil: the container runtime is another's
	daemon        *unit
	standby       *onDemand
	watchdog      *onDemand
	missingRights []string
	// shared are the open sockets of cfg.Sockets; only the daemon's and the
	// standby's starts touch them, under sharing.
	sharedMu      sync.Mutex
	sharedSockets sockets
	// stopEngine says that containerd ends with the guard.
	stopEngine    atomic.Bool
	trial         trialState
	successor     atomic.Pointer[string] // nil: the daemon ends with the guard
	stopRequested chan struct{}          // closed by the wish to stop
	stopOnce      sync.Once
}

// New checks cfg and fills its defaults in; it touches nothing.
func New(cfg Config) (*Supervisor, error) {
	if err := cfg.checkAndComplete(); err != nil {
		return nil, err
	}
	boot, err := bootID()
	if err != nil {
		return nil, err
	}
	return &Supervisor{cfg: cfg, boot: boot, stopRequested: make(chan struct{}), trial: trialState{begun: make(chan *trial, 1)}}, nil
}

// Run guards until ctx ends: then it ends the daemon and leaves containerd, the
// standby and the containers alone, to be adopted by the next guard. It returns nil as
// well after a wish to stop on the control socket and when the daemon ends by
// itself with status 0; a [ConfigError] when the daemon refuses its
// configuration; and an error, before anything is started, when the state
// directory or the port is another's.
func (s *Supervisor) Run(ctx context.Context) error {
	held, err := lockStateDir(s.cfg.StateDir)
	if err != nil {
		return err
	}
	defer held.Close()
	var lc net.ListenConfig
	alive, err := lc.Listen(ctx, "tcp", s.cfg.Listen)
	if err != nil {
		return fmt.Errorf("listen for probes: %w", err)
	}
	defer alive.Close()
	control, err := listenUnix(ctx, SocketPath(s.cfg.StateDir))
	if err != nil {
		return err
	}
	defer control.Close()
	rec, err := openRecord(s.cfg.StateDir, s.boot)
	if err != nil {
		return err
	}
	s.protectSelf(ctx)
	s.makeUnits(rec)
	s.inheritSockets(ctx, rec)
	control.(*net.UnixListener).SetUnlinkOnClose(false) // a socket that is left tells Follow of a failure
	if err := s.runUnits(ctx, alive, control); err != nil {
		return err
	}
	_ = os.Remove(SocketPath(s.cfg.StateDir)) // with the directory, perhaps
	return nil
}

// runUnits runs the units and the listeners; they end in the order in which the
// one needs the other.
func (s *Supervisor) runUnits(ctx context.Context, alive, control net.Listener) error {
	serving, stopServing := context.WithCancel(context.WithoutCancel(ctx))
	defer stopServing()
	var servers errgroup.Group
	servers.Go(func() error { return s.serveAlive(serving, alive) })
	servers.Go(func() error { return s.serveControl(serving, control) })

	engine, stopEngine := context.WithCancel(context.WithoutCancel(ctx))
	defer stopEngine()
	var engineEnd errgroup.Group
	if s.engine != nil {
		engineEnd.Go(func() error {
			// It only returns before its context with an error: then the
			// guard cannot do its work and ends as a whole.
			defer s.requestStop()
			return s.engine.run(engine, func() bool { return !s.stopEngine.Load() })
		})
		<-s.engine.attempted // the engine first: the daemon waits for its socket
	}
	standby, stopStandby := context.WithCancel(context.WithoutCancel(ctx))
	defer stopStandby()
	leave := func() bool { return !s.stopEngine.Load() }
	var rest sync.WaitGroup
	rest.Go(func() { s.standby.runWhileWanted(standby, leave) })
	rest.Go(func() { s.watchdog.runWhileWanted(standby, func() bool { return true }) }) // it ends after the last pod
	if s.watchdog.unit != nil {
		rest.Go(func() { s.watchWatchdog(standby) })
	}
	rest.Go(func() { s.watchPulse(standby) })
	rest.Go(func() { s.superviseTrials(standby) })
	err := s.superviseDaemon(ctx)
	stopStandby()
	rest.Wait()
	if leave() {
		s.standby.startIfWanted(context.WithoutCancel(ctx))
	}
	stopEngine()
	err = errors.Join(err, engineEnd.Wait())
	stopServing()
	return errors.Join(err, servers.Wait())
}

func (s *Supervisor) superviseDaemon(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-s.stopRequested:
			cancel()
		case <-ctx.Done():
		}
	}()
	err := s.daemon.run(ctx, func() bool { return s.successor.Load() != nil })
	var refused *ConfigError
	if errors.As(err, &refused) && s.daemon.currentState().Starts == 1 && s.engine != nil {
		// Nothing half done: what this guard has started for a peer that
		// never was goes too.
		s.stopEngine.Store(!s.engine.currentState().Adopted)
	}
	if errors.Is(err, errDone) {
		return nil
	}
	return err
}

func (s *Supervisor) protectSelf(ctx context.Context) {
	for _, err := range protectOwnProcess(s.cfg.Cgroup) {
		s.cfg.Log.WarnContext(ctx, "cannot fully protect the guard process", "error", err)
		s.missingRights = append(s.missingRights, err.Error())
	}
}

func (s *Supervisor) makeUnits(rec *processRecord) {
	score := guardedScore.String()
	if b, err := os.ReadFile("/proc/self/oom_score_adj"); err != nil || string(b) != guardScore.String()+"\n" {
		score = "" // the guard's own could not be lowered, so theirs cannot
	}
	unitOf := func(name string, c Command) *unit {
		return &unit{
			name: name, command: c, oomScore: score, grace: s.cfg.Grace, abortWithin: abortWithin,
			record: rec, log: s.cfg.Log, attempted: make(chan struct{}), since: time.Now(),
		}
	}
	if s.cfg.Engine != nil {
		s.engine = unitOf(Engine, *s.cfg.Engine)
	}
	s.daemon = unitOf(Daemon, s.cfg.Daemon)
	s.daemon.mayEnd, s.daemon.sockets = true, s.openSharedSockets
	s.watchdog = newOnDemand(nil)
	if s.cfg.Watchdog != nil {
		u := unitOf(Watchdog, *s.cfg.Watchdog)
		u.mayEnd, u.adoptsAny = true, true // it may hold pods
		u.abortWithin = abortWatchdogWithin
		s.watchdog = newOnDemand(u)
		s.watchdog.setWanted(hasFencedPods(s.cfg.StateDir, s.boot))
	}
	if s.cfg.Standby == nil {
		s.standby = newOnDemand(nil)
		return
	}
	u := unitOf(Standby, *s.cfg.Standby)
	u.mayEnd, u.adoptsAny, u.sockets = true, true, s.openSharedSockets // it goes as soon as the daemon is back
	s.standby = newOnDemand(u)
	s.daemon.onAbsent = func() { s.standby.setWanted(true) }
}

// inheritSockets takes the shared sockets from a process that an earlier guard
// gave them to, and the standby that it left.
func (s *Supervisor) inheritSockets(ctx context.Context, rec *processRecord) {
	for _, name := range []string{Standby, Daemon} {
		e, ok := rec.findProcess(name)
		if !ok {
			continue
		}
		p, err := adoptProcess(e.processID)
		if err != nil {
			continue // it has ended, and with it what it had
		}
		if name == Standby {
			s.standby.setWanted(true)
		}
		if s.sharedSockets == nil && len(e.Sockets) == len(s.cfg.Sockets) {
			if s.sharedSockets, err = p.duplicateSockets(e.Sockets); err != nil {
				s.cfg.Log.WarnContext(ctx, "cannot take over the shared sockets, opening new ones", "error", err)
			}
		}
		_ = p.pidfd.Close()
	}
}

// openSharedSockets returns the shared sockets for a process that starts. What
// cannot be opened now is tried again at the next start; until then the daemon
// is on its own.
func (s *Supervisor) openSharedSockets(ctx context.Context) sockets {
	s.sharedMu.Lock()
	defer s.sharedMu.Unlock()
	if s.sharedSockets == nil && len(s.cfg.Sockets) > 0 {
		var err error
		if s.sharedSockets, err = openSockets(ctx, s.cfg.StateDir, s.cfg.Sockets); err != nil {
			s.cfg.Log.WarnContext(ctx, "cannot open the shared sockets", "error", err)
		}
	}
	return s.sharedSockets
}

func (s *Supervisor) requestStop() { s.stopOnce.Do(func() { close(s.stopRequested) }) }

// publicStatus is the public answer.
func (s *Supervisor) publicStatus() Status {
	d := s.daemon.currentState()
	st := Status{BootID: s.boot, Daemon: d.State, Since: d.Since, CrashingFor: d.CrashingFor}
	if s.cfg.Incarnation != "" {
		if b, err := os.ReadFile(s.cfg.Incarnation); err == nil && len(b) < 1<<10 {
			st.Incarnation = string(b)
		}
	}
	return st
}

func (s *Supervisor) buildReport() Report {
	r := Report{Status: s.publicStatus(), PID: os.Getpid(), Missing: s.missingRights, Trial: s.currentTrial()}
	if s.engine != nil {
		r.Guards = append(r.Guards, s.engine.currentState())
	}
	r.Guards = append(r.Guards, s.daemon.currentState())
	for _, p := range []*onDemand{s.standby, s.watchdog} {
		if p.unit != nil {
			r.Guards = append(r.Guards, p.currentState())
		}
	}
	return r
}

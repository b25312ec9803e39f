package guard

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/atomicfile"
)

// Trial is a new program that daemon and containerd run in place of their own, until the daemon
// says that it works ([KeepProgram]). If it does not say so in time, does not answer, or keeps
// ending, they get their own program back.
//
//	TryProgram → restarted from the new file → KeepProgram: the new file takes the old one's place
//	                       └ in vain, or the guard ends: restarted from the old file
//
// So the file from which the machine starts its peer is always one that has worked.
type Trial struct {
	// Program is the new file. It must be on the file system of the daemon's own.
	Program string `json:"program"`
	// Previous is where the daemon's own is kept once the new one has taken its place.
	Previous string `json:"previous"`
	// Within is the time that the daemon has, once it has been started.
	Within time.Duration `json:"within"`
	// Failure says why the program was given up; empty: it is being tried.
	Failure string `json:"failure,omitempty"`
}

// trialState holds the present or the last trial.
type trialState struct {
	begun chan *trial // to superviseTrials

	mu   sync.Mutex // guards the field below, and Failure of the trial
	last *trial     // nil: there was none, or its program was kept
}

type trial struct {
	Trial

	file os.FileInfo   // of its program when it began
	kept chan struct{} // closed when its program was kept
}

// trialLook is how often a program on trial is looked at.
const trialLook = 250 * time.Millisecond

// beginTrial restarts daemon and containerd from the program of t.
func (s *Supervisor) beginTrial(t Trial) error {
	file, err := os.Stat(t.Program)
	if err == nil {
		err = unix.Access(t.Program, unix.X_OK)
	}
	if err != nil {
		return fmt.Errorf("try binary %s: %w", t.Program, err)
	}
	s.trial.mu.Lock()
	defer s.trial.mu.Unlock()
	if s.trial.last != nil && s.trial.last.Failure == "" {
		return fmt.Errorf("try binary %s: %s is already on trial", t.Program, s.trial.last.Program)
	}
	t.Failure = ""
	s.trial.last = &trial{t, file, make(chan struct{})}
	s.useProgram(t.Program, errRestart)
	s.trial.begun <- s.trial.last // it has room: there is no other trial
	return nil
}

// useProgram restarts daemon and containerd from another program; empty: their own. The standby,
// which answers meanwhile, keeps its own. why is errRestart, or errHangs for a daemon that does.
func (s *Supervisor) useProgram(program string, why error) {
	// One that does not run is about to be started.
	if s.engine != nil {
		s.engine.setProgram(program)
		_ = s.engine.requestRestart(errRestart)
	}
	s.daemon.setProgram(program)
	_ = s.daemon.requestRestart(why)
}

// superviseTrials ends each trial that fails, until ctx ends.
func (s *Supervisor) superviseTrials(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case t := <-s.trial.begun:
			s.cfg.Log.InfoContext(ctx, "trying a new binary", "program", t.Program, "within", t.Within)
			if failure := s.waitForVerdict(ctx, t); failure != nil {
				s.endTrial(ctx, t, failure)
			}
		}
	}
}

// endTrial gives daemon and containerd their own program back, unless t was kept meanwhile.
func (s *Supervisor) endTrial(ctx context.Context, t *trial, failure error) {
	s.trial.mu.Lock()
	defer s.trial.mu.Unlock()
	if s.trial.last != t {
		return
	}
	t.Failure = failure.Error()
	why := errRestart
	if errors.Is(failure, errHangs) {
		why = errHangs // it may have written nothing
	} else if words := lastLine(s.daemon.command.Log); words != "" {
		t.Failure += "; the last line of its log: " + words
	}
	s.cfg.Log.ErrorContext(ctx, "the new binary failed, rolling back to the previous one", "program", t.Program, "reason", t.Failure)
	s.useProgram("", why)
}

// waitForVerdict returns why t has failed, nil if its program was kept or ctx has ended.
func (s *Supervisor) waitForVerdict(ctx context.Context, t *trial) error {
	late := time.NewTimer(t.Within + 2*s.cfg.Grace) // the daemon before ends first
	defer late.Stop()
	tick := time.NewTicker(trialLook)
	defer tick.Stop()
	begun, answered := false, 0 // answered is the process that has
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.kept:
			return nil
		case <-late.C:
			return fmt.Errorf("the peer was not healthy after %v", t.Within)
		case <-tick.C:
		}
		d := s.daemon.currentState()
		runs := d.PID != 0 && s.daemon.runsProgram(t.Program)
		if runs && !begun {
			begun = true
			late.Reset(t.Within)
		}
		switch {
		case d.State == Crashing:
			return fmt.Errorf("its daemon keeps exiting (%s)", d.LastExit)
		case !runs || d.PID == answered:
		case s.observeDaemon(ctx, d.PID).answered:
			answered = d.PID
		case time.Since(d.Since) > 2*s.cfg.Beat:
			return fmt.Errorf("its daemon has not responded for %v: %w", 2*s.cfg.Beat, errHangs)
		}
	}
}

// keepProgram ends the trial: its program takes the place of the daemon's own.
func (s *Supervisor) keepProgram() error {
	s.trial.mu.Lock()
	defer s.trial.mu.Unlock()
	t := s.trial.last
	if t == nil || t.Failure != "" {
		return errors.New("keep binary: none is on trial")
	}
	if now, err := os.Stat(t.Program); err != nil || !os.SameFile(now, t.file) {
		return fmt.Errorf("keep binary: %s was replaced during its trial", t.Program)
	}
	own := s.cfg.Daemon.Path
	// Both names have a whole program at every moment.
	if err := unix.Renameat2(unix.AT_FDCWD, t.Program, unix.AT_FDCWD, own, unix.RENAME_EXCHANGE); err != nil {
		return fmt.Errorf("exchange %s and %s: %w", t.Program, own, err)
	}
	s.trial.last = nil
	close(t.kept)
	err := errors.Join(atomicfile.Rename(t.Program, t.Previous), atomicfile.SyncDir(filepath.Dir(own)))
	for _, u := range []*unit{s.engine, s.daemon} {
		if u != nil {
			err = errors.Join(err, u.adoptProgram())
		}
	}
	if err != nil {
		return fmt.Errorf("keep binary %s: %w", own, err)
	}
	return nil
}

// currentTrial returns the present trial or the last one if that failed, nil if there is none.
func (s *Supervisor) currentTrial() *Trial {
	s.trial.mu.Lock()
	defer s.trial.mu.Unlock()
	if s.trial.last == nil {
		return nil
	}
	t := s.trial.last.Trial
	return &t
}

// setProgram has the next process of the unit run another program than the command's; empty:
// that one. Crashes so far do not count against it.
func (u *unit) setProgram(program string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.program, u.backoff = program, backoff{}
}

// nextCommand returns the command of the next process.
func (u *unit) nextCommand() Command {
	u.mu.Lock()
	defer u.mu.Unlock()
	c := u.command
	if u.program != "" {
		c.Path = u.program
	}
	return c
}

func (u *unit) isOnTrial() bool { return u.nextCommand().Path != u.command.Path }

// runsProgram reports whether the process runs the program, and not the one before, which is
// about to end.
func (u *unit) runsProgram(program string) bool {
	known, ok := u.record.findProcess(u.name)
	c := u.command
	c.Path = program
	return ok && known.Command == c.hashCommand()
}

// adoptProgram notes that the process runs the unit's own command: its program has taken the
// place of the old one.
func (u *unit) adoptProgram() error {
	u.setProgram("")
	known, ok := u.record.findProcess(u.name)
	if !ok {
		return nil
	}
	known.Command = u.command.hashCommand()
	return u.record.saveProcess(u.name, known)
}

package guard

import (
	"context"
	"errors"
	"sync"

	"skein.dev/skein/internal/lib/change"
)

// onDemand runs a process only while it is wanted: the standby while the daemon is away, the
// watchdog while there are pods that must not run twice.
type onDemand struct {
	*unit // nil: there is none

	mu      sync.Mutex // guards the fields below
	wanted  bool
	changed change.Signal
}

func newOnDemand(u *unit) *onDemand { return &onDemand{unit: u} }

// setWanted says whether the process shall run, and returns at once.
func (s *onDemand) setWanted(yes bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.wanted != yes {
		s.wanted = yes
		s.changed.Notify()
	}
}

func (s *onDemand) isWanted() (wanted bool, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.wanted, s.changed.Next()
}

// runWhileWanted does as is wanted until ctx ends. Then leave tells whether a process
// that runs lives on, for the next guard to adopt.
func (s *onDemand) runWhileWanted(ctx context.Context, leave func() bool) {
	if s.unit == nil {
		return
	}
	for {
		wanted, changed := s.isWanted()
		if !wanted {
			select {
			case <-ctx.Done():
				return
			case <-changed:
			}
			continue
		}
		run, cancel := context.WithCancel(ctx)
		go func() {
			select {
			case <-changed:
				cancel()
			case <-run.Done():
			}
		}()
		err := s.run(run, func() bool { return ctx.Err() != nil && leave() })
		cancel()
		if err != nil && !errors.Is(err, errDone) {
			s.log.ErrorContext(ctx, "on-demand process failed, giving up", "name", s.name, "error", err)
		}
		if err != nil { // done: there is nothing for it to do until it is wanted anew
			s.setWanted(false)
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// startIfWanted starts the process for a last time if it is wanted and does not
// run: the daemon may have ended before follow could do so.
func (s *onDemand) startIfWanted(ctx context.Context) {
	if s.unit == nil {
		return
	}
	if wanted, _ := s.isWanted(); !wanted || s.currentState().PID != 0 {
		return
	}
	if _, err := s.adoptOrStart(ctx); err != nil {
		s.log.ErrorContext(ctx, "cannot start on-demand process", "name", s.name, "error", err)
	}
}

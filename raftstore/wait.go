package raftstore

import (
	"context"
	"fmt"
	"sync"

	"skein.dev/skein/api/store"
	"skein.dev/skein/raftstore/fsm"
)

// appliedWaiters are the goroutines that wait until the replica has applied a log
// index or a revision. They are few, because reads share theirs, so a set without
// order will do.
type appliedWaiters struct {
	machine *fsm.Machine
	closed  <-chan struct{}

	mu      sync.Mutex // guards all
	waiters map[*waiter]struct{}
}

type waiter struct {
	reached func(*fsm.State) bool
	ch      chan struct{}
}

func newAppliedWaiters(m *fsm.Machine, closed <-chan struct{}) *appliedWaiters {
	return &appliedWaiters{machine: m, closed: closed, waiters: map[*waiter]struct{}{}}
}

func (w *appliedWaiters) wakeReached(s *fsm.State) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for one := range w.waiters {
		if s.Frozen != nil || one.reached(s) {
			close(one.ch)
			delete(w.waiters, one)
		}
	}
}

func (w *appliedWaiters) waitForIndex(ctx context.Context, index uint64) error {
	return w.waitUntil(ctx, func(s *fsm.State) bool { return s.Index >= index })
}

func (w *appliedWaiters) waitForRevision(ctx context.Context, rev store.Revision) error {
	return w.waitUntil(ctx, func(s *fsm.State) bool { return s.Revision() >= rev })
}

func (w *appliedWaiters) waitUntil(ctx context.Context, done func(*fsm.State) bool) error {
	for {
		if done(w.machine.State()) {
			return nil
		}
		one := &waiter{reached: done, ch: make(chan struct{})}
		w.mu.Lock()
		w.waiters[one] = struct{}{}
		w.mu.Unlock()
		if s := w.machine.State(); done(s) || s.Frozen != nil {
			w.removeWaiter(one)
			if done(s) {
				return nil
			}
			return fmt.Errorf("replica is frozen: %w", s.Frozen)
		}
		select {
		case <-one.ch:
		case <-w.closed:
			w.removeWaiter(one)
			return store.ErrClosed
		case <-ctx.Done():
			w.removeWaiter(one)
			return fmt.Errorf("wait for replica: %w", ctx.Err())
		}
	}
}

func (w *appliedWaiters) removeWaiter(one *waiter) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.waiters, one)
}

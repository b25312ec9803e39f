package parts

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/sleep"
)

// RoleStore is the part of the replicated store that assigns roles.
type RoleStore interface {
	// Assignments returns the holder of each role, as this replica knows it.
	Assignments() []role.Assignment
	// RoleChanged returns a channel that is closed at the next change.
	RoleChanged() <-chan struct{}
	// ReportProgress tells the store leader that the holder works.
	ReportProgress(name role.Name, epoch uint64)
	// Verified reports whether this replica is known to be current: until
	// then what it says of roles may be of the past.
	Verified() bool
	// Resign gives a role back that its holder cannot fill.
	Resign(ctx context.Context, name role.Name, epoch uint64) error
}

// RoleRunner runs the work of one role while this peer holds it: once an
// epoch, stopped as soon as the replica shows another.
type RoleRunner struct {
	Role  role.Name
	Self  member.Name
	Store RoleStore
	Log   *slog.Logger
	// Work blocks until ctx ends. Its writes carry the fence; it calls
	// progress at least every half second while it is not stuck.
	Work func(ctx context.Context, f role.Fence, progress func()) error
}

// Run follows the role's record until ctx ends. It begins when the replica is
// known to be current; a peer that comes back would else work for an epoch
// that is over.
func (r *RoleRunner) Run(ctx context.Context) error {
	for !r.Store.Verified() {
		if sleep.For(ctx, 50*time.Millisecond) != nil {
			return nil
		}
	}
	var running uint64 // the epoch being worked for; 0: none
	stop := func() {}
	defer func() { stop() }()
	for {
		changed := r.Store.RoleChanged()
		epoch := r.heldEpoch()
		if epoch != running {
			stop()
			running, stop = epoch, func() {}
			if epoch != 0 {
				stop = r.startWork(ctx, role.Fence{Role: r.Role, Epoch: epoch})
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// heldEpoch returns the epoch in which this peer holds the role, 0 if it does not.
func (r *RoleRunner) heldEpoch() uint64 {
	for _, a := range r.Store.Assignments() {
		if a.Role == r.Role && a.Holder == string(r.Self) {
			return a.Epoch
		}
	}
	return 0
}

// startWork begins to work under f and returns what ends it and waits for the end.
func (r *RoleRunner) startWork(ctx context.Context, f role.Fence) (stop func()) {
	ctx, cancel := context.WithCancel(role.WithFence(ctx, f))
	var wg sync.WaitGroup
	wg.Go(func() {
		r.Log.InfoContext(ctx, "took over a role", "role", f.Role, "epoch", f.Epoch)
		err := recoverPanic(ctx, func(ctx context.Context) error {
			return r.Work(ctx, f, func() { r.Store.ReportProgress(f.Role, f.Epoch) })
		})
		if ctx.Err() != nil {
			r.Log.InfoContext(ctx, "gave up a role", "role", f.Role, "epoch", f.Epoch)
			return
		}
		r.Log.ErrorContext(ctx, "component of a role failed, resigning the role", "role", f.Role, "epoch", f.Epoch, "err", err)
		if err := r.Store.Resign(ctx, f.Role, f.Epoch); err != nil {
			r.Log.WarnContext(ctx, "cannot resign a role, another peer will get it after a timeout", "role", f.Role, "err", err)
		}
	})
	return func() { cancel(); wg.Wait() }
}

package raftstore

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
	"skein.dev/skein/internal/lib/change"
	"skein.dev/skein/raftstore/fsm"
)

// leaderTracker knows which peer leads the store, as far as this peer has heard.
type leaderTracker struct {
	raft            *raft.Raft
	changed         *change.Signal
	leaderlessSince atomic.Pointer[time.Time] // nil: a leader is known
}

// recordLeader takes note of whether raft knows a leader now.
func (l *leaderTracker) recordLeader() {
	if l.leaderID() != "" {
		l.leaderlessSince.Store(nil)
	} else if l.leaderlessSince.Load() == nil {
		now := time.Now()
		l.leaderlessSince.Store(&now)
	}
}

// leaderlessFor returns for how long no leader has been known.
func (l *leaderTracker) leaderlessFor() time.Duration {
	if since := l.leaderlessSince.Load(); since != nil {
		return time.Since(*since)
	}
	return 0
}

// leaderID returns "" while no leader is known, or a witness leads: it can be asked for nothing.
func (l *leaderTracker) leaderID() member.ServerID {
	_, id := l.raft.LeaderWithID()
	if member.ServerID(id).IsWitness() {
		return ""
	}
	return member.ServerID(id)
}

// whileLeading returns a context that ends when id no longer leads.
func (l *leaderTracker) whileLeading(ctx context.Context, id member.ServerID) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		for {
			changed := l.changed.Next()
			if l.leaderID() != id {
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
	}()
	return ctx, cancel
}

// leaderTerm is one term (of raft) in which this peer leads:
//
//	raft elects this peer → barrier committed → duties → raft reports its end
//	                        (closes committed)            (closes ended)
//
// Until the barrier is committed, the leader does not know which entries of
// earlier terms are: it answers no linearizable read (Raft thesis, 6.4) and
// decides nothing by its own state.
type leaderTerm struct {
	number    uint64
	start     time.Time
	committed chan struct{}   // closed when an entry of this term is committed and applied here
	ended     <-chan struct{} // closed when this peer no longer leads
}

// runLeadership runs the duties of the store's leader whenever this peer is it,
// until ctx ends.
func (s *Store) runLeadership(ctx context.Context) {
	defer s.pushes.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case leads := <-s.leadership:
			for leads {
				leads = s.leadTerm(ctx)
			}
			if ctx.Err() != nil {
				return
			}
		}
	}
}

// leadTerm runs the leader's duties for one term. It returns when raft reports a
// change of leadership or ctx ends, and whether this peer leads the next term,
// too: raft may lose one and win another before anybody has looked.
func (s *Store) leadTerm(ctx context.Context) bool {
	inner, cancel := context.WithCancel(ctx)
	t := &leaderTerm{number: s.raft.CurrentTerm(), start: time.Now(), committed: make(chan struct{}), ended: inner.Done()}
	s.reports.Clear()
	s.term.Store(t)
	s.log.InfoContext(ctx, "this peer leads the store", "term", t.number)
	var duties sync.WaitGroup
	for _, duty := range []func(context.Context, *leaderTerm){
		s.startTerm,
		func(ctx context.Context, t *leaderTerm) { s.pushCommitIndex(ctx, t.number) },
		s.reconcileVoters,
		s.reconcileRoles,
		s.raiseFeatureLevel,
	} {
		duties.Go(func() { duty(inner, t) })
	}
	duties.Go(func() {
		select {
		case <-t.committed:
		case <-inner.Done():
			return
		}
		duties.Go(func() { s.deleteExpired(inner) })
		s.compactWhenIdle(inner)
	})
	leadsNext := false
	select {
	case leadsNext = <-s.leadership:
	case <-ctx.Done():
	}
	cancel()
	s.term.Store(nil)
	duties.Wait()
	s.log.InfoContext(ctx, "this peer no longer leads the store", "term", t.number)
	return leadsNext
}

// startTerm commits a barrier. It is the first entry of the term and commits all
// that earlier leaders have left in the log (Raft thesis, 3.6.2); when it is
// applied, so are those. The very first leader then founds the cluster.
func (s *Store) startTerm(ctx context.Context, t *leaderTerm) {
	for awaitFuture(ctx, s.raft.Barrier(time.Second)) != nil {
		select {
		case <-ctx.Done():
			return
		case <-time.After(50 * time.Millisecond):
		}
	}
	if ctx.Err() != nil {
		return
	}
	close(t.committed)
	if s.machine.State().Incarnation == "" {
		s.commitCommand(ctx, fsm.Command{Recover: &fsm.Recover{Incarnation: newIncarnation()}})
	}
}

// commitCommand commits one of the leader's own commands. A command that is lost
// does no harm: the duty that wanted it looks again. A frozen replica commits
// none: it would not apply it, and its duties would fill the log with repetitions.
func (s *Store) commitCommand(ctx context.Context, c fsm.Command) {
	if s.machine.State().Frozen != nil {
		return
	}
	if err := s.committer.commitAndWait(ctx, []fsm.Item{fsm.EncodeCommand(c)}); err != nil && ctx.Err() == nil {
		s.log.WarnContext(ctx, "a command from the store's leader was not committed", "err", err)
	}
}

// compactWhenIdle commits one compaction entry after each burst of writes, as
// soon as the last write is as old as history is kept. Without it old revisions
// would stay until the next write. Then an idle mesh writes nothing. During a
// burst there is no need for it: each write drops what has become too old.
func (s *Store) compactWhenIdle(ctx context.Context) {
	for ctx.Err() == nil {
		st := s.machine.State()
		if st.Revision() == st.Compacted {
			if s.applied.waitForRevision(ctx, st.Revision()+1) != nil {
				return // ctx has ended, or the store is closed
			}
			continue
		}
		age := time.Duration(s.meshTime.now() - st.Clock)
		select {
		case <-ctx.Done():
		case <-time.After(max(s.cfg.Limits.Age-age, time.Second)): // a command that failed may fail at once again
			if s.machine.State().Revision() == st.Revision() {
				s.commitCommand(ctx, fsm.Command{Compact: &fsm.Compact{Expect: st.Revision()}})
			}
		}
	}
}

package raftstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
	"skein.dev/skein/raftstore/fsm"
)

// proposer holds this peer's transactions from Propose until the local replica
// has applied them, and has them sent to the leader, again if need be:
//
//	             ┌─ not the leader, not sent, overloaded ─┐ not in the log: certain
//	             ▼                                        │
//	Propose → queued ── takeBatch ──→ in flight ──────────┤
//	             ▲                        │               │
//	             └─ connection lost, ─────│───────────────┘ perhaps in the log:
//	                timeout               │                 outcome unknown
//	                                      ▼
//	                   committed; the local replica applies it → resolved
//
// Sending a transaction again is safe: it keeps its request id, and the machine
// applies each id once ([fsm.RequestID]). So a proposal is only ever resolved by
// what the local replica applies, or given up: by its caller, by [Store.Close], or
// because no quorum is in sight. Whoever is given up while its outcome is unknown
// is told so (ErrUnknown); all other errors promise that nothing was applied.
type proposer struct {
	id         string
	boot       uint64 // with id and a sequence number it makes a request id
	maxPending int
	wake       chan struct{} // there is something to send

	mu            sync.Mutex // guards the fields below
	nextSeq       uint64
	minPendingSeq uint64 // no pending proposal has a lower one
	pending       map[uint64]*proposal
	pendingBytes  int
	queue         []*proposal // the pending ones to be sent
	closed        bool
}

// proposal is one transaction on its way into the log.
type proposal struct {
	seq     uint64
	request fsm.Item
	outcome chan fsm.Outcome // takes one

	// The rest is guarded by proposer.mu.
	resolved       bool // it has its outcome, or its caller has given up
	inFlight       bool // a batch with it is being sent
	outcomeUnknown bool // it was sent, and may be in the log
}

const (
	maxPendingBytes    = 64 << 20
	maxBatchesInFlight = 4
)

func newProposer(id member.ServerID, boot uint64, limit int) *proposer {
	return &proposer{
		id: string(id), boot: boot, maxPending: limit,
		wake: make(chan struct{}, 1), pending: map[uint64]*proposal{},
	}
}

// Propose implements [store.Store].
func (s *Store) Propose(ctx context.Context, t store.Txn) (store.Result, error) {
	if err := fsm.Check(t); err != nil {
		return store.Result{}, err
	}
	if f := s.machine.State().Frozen; f != nil {
		return store.Result{}, fmt.Errorf("propose: replica is frozen: %w", f)
	}
	p, err := s.proposer.addProposal(t)
	if err != nil {
		return store.Result{}, err
	}
	if s.leader.leaderID() == s.cfg.ServerID {
		s.commitOwnProposals() // at once: waking another goroutine costs more than the rest
	} else {
		s.proposer.wakeSender()
	}
	select {
	case o := <-p.outcome:
		return o.Result, o.Err
	case <-ctx.Done():
		return s.proposer.abandonProposal(p, ctx.Err())
	}
}

// addProposal queues t. Its request carries the lowest sequence number that is
// still pending here, below which the machine may forget what it has applied.
func (p *proposer) addProposal(t store.Txn) (*proposal, error) {
	one := &proposal{outcome: make(chan fsm.Outcome, 1)}
	p.mu.Lock()
	switch {
	case p.closed:
		p.mu.Unlock()
		return nil, store.ErrClosed
	case len(p.pending) >= p.maxPending || p.pendingBytes > maxPendingBytes:
		p.mu.Unlock()
		return nil, store.ErrOverloaded
	}
	one.seq = p.nextSeq
	p.nextSeq++
	p.pending[one.seq] = one
	for p.pending[p.minPendingSeq] == nil {
		p.minPendingSeq++
	}
	floor := p.minPendingSeq
	p.mu.Unlock()

	// Encoded without the lock: an object may have a megabyte.
	request := fsm.EncodeRequest(fsm.Request{ID: fsm.RequestID{Peer: p.id, Boot: p.boot, Seq: one.seq}, Floor: floor, Txn: t})

	p.mu.Lock()
	defer p.mu.Unlock()
	one.request = request
	if !one.resolved { // Close may have come between
		p.pendingBytes += len(request)
		p.queue = append(p.queue, one)
	}
	return one, nil
}

func (p *proposer) wakeSender() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// resolveLocked gives a proposal its outcome, unless it has one.
func (p *proposer) resolveLocked(one *proposal, o fsm.Outcome) {
	if one.resolved {
		return
	}
	one.resolved = true
	delete(p.pending, one.seq)
	p.pendingBytes -= len(one.request)
	one.outcome <- o
}

// resolveApplied passes on the outcome of a request that the local replica has
// applied, if it was proposed here since this start. The outcome of a duplicate
// was passed on when the first was applied.
func (p *proposer) resolveApplied(o fsm.Outcome) {
	if o.Duplicate || o.ID.Peer != p.id || o.ID.Boot != p.boot {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if one := p.pending[o.ID.Seq]; one != nil {
		p.resolveLocked(one, o)
	}
}

// abandonProposal gives up a proposal whose caller's context has ended.
func (p *proposer) abandonProposal(one *proposal, cause error) (store.Result, error) {
	p.mu.Lock()
	kind := store.ErrNoQuorum
	if one.inFlight || one.outcomeUnknown {
		kind = store.ErrUnknown
	}
	p.resolveLocked(one, fsm.Outcome{Err: errors.Join(kind, cause)})
	p.mu.Unlock()
	o := <-one.outcome // perhaps it was applied first
	return o.Result, o.Err
}

// failSent gives up what may have been applied in entries that the replica never
// sees, because a snapshot took their place.
func (p *proposer) failSent() {
	p.failPending(func(one *proposal) error {
		if one.inFlight || one.outcomeUnknown {
			return store.ErrUnknown
		}
		return nil
	})
}

// failPending gives up the proposals for which reason returns an error.
func (p *proposer) failPending(reason func(*proposal) error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, one := range p.pending {
		if err := reason(one); err != nil {
			p.resolveLocked(one, fsm.Outcome{Err: err})
		}
	}
}

func (p *proposer) close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.failPending(pendingError(store.ErrClosed))
}

// takeBatch takes from the queue what fits into one log entry, and at least one
// proposal.
func (p *proposer) takeBatch() []*proposal {
	p.mu.Lock()
	defer p.mu.Unlock()
	var batch []*proposal
	size, n := 0, 0
	for ; n < len(p.queue); n++ {
		one := p.queue[n]
		if one.resolved {
			continue
		}
		if len(batch) > 0 && size+len(one.request) > fsm.MaxBatch {
			break
		}
		size += len(one.request)
		one.inFlight = true
		batch = append(batch, one)
	}
	clear(p.queue[:n])
	p.queue = p.queue[n:]
	return batch
}

// requeueUnresolved takes note of how sending a batch has ended, and queues again
// what must be sent again. Without an error the batch is committed, and each
// proposal only waits until the local replica has applied it.
func (p *proposer) requeueUnresolved(batch []*proposal, err error) {
	notInLog := errors.Is(err, errNotLeader) || errors.Is(err, errUndelivered) || errors.Is(err, store.ErrOverloaded)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, one := range batch {
		if one.resolved {
			continue
		}
		if err == nil {
			one.outcomeUnknown = true // until the local replica shows it
			continue
		}
		one.inFlight = false
		sentBefore := one.outcomeUnknown // an earlier attempt may be in the log even if this one is not
		one.outcomeUnknown = sentBefore || !notInLog
		switch {
		case errors.Is(err, store.ErrNoSpace) && sentBefore:
			p.resolveLocked(one, fsm.Outcome{Err: errors.Join(store.ErrUnknown, err)})
		case errors.Is(err, store.ErrNoSpace):
			p.resolveLocked(one, fsm.Outcome{Err: err})
		case errors.Is(err, store.ErrOverloaded) && !one.outcomeUnknown:
			p.resolveLocked(one, fsm.Outcome{Err: store.ErrOverloaded})
		default:
			p.queue = append(p.queue, one)
		}
	}
	if len(p.queue) > 0 {
		p.wakeSender()
	}
}

func (p *proposer) hasPending() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.pending) > 0
}

// sendProposals sends what is proposed here to the leader until ctx ends, a few
// batches at a time, and fails what waits when no leader is in sight.
func (s *Store) sendProposals(ctx context.Context) {
	var batches sync.WaitGroup
	defer batches.Wait()
	slots := make(chan struct{}, maxBatchesInFlight)
	tick := time.NewTimer(s.cfg.Timing.LeaderlessTimeout / 10)
	defer tick.Stop()
	leaderless, waited := time.Now(), false
	for {
		changed := s.leader.changed.Next() // before leaderID, or a change between the two is missed
		leader := s.leader.leaderID()
		if (leader == "" || leader == s.cfg.ServerID) && s.disk.isFull() {
			s.proposer.failPending(pendingError(s.quorum.diskFullOutage(store.ErrNoSpace, s.cfg.ServerID))) // no other peer's disk can help
		}
		if leader != "" || !waited { // a new proposal has not waited yet, however long there has been no leader
			leaderless = time.Now()
		}
		if leader == "" && s.proposer.hasPending() && (s.quorum.knownOutage(leaderless) != nil || time.Since(leaderless) > s.cfg.Timing.LeaderlessTimeout) {
			s.proposer.failPending(pendingError(s.quorum.noQuorumError()))
		}
		if leader == s.cfg.ServerID {
			s.commitOwnProposals()
			leader = ""
		}
		for leader != "" && leader == s.leader.leaderID() {
			select {
			case slots <- struct{}{}:
			case <-ctx.Done():
				return
			}
			batch := s.proposer.takeBatch()
			if len(batch) == 0 {
				<-slots
				break
			}
			batches.Go(func() {
				s.sendBatch(ctx, leader, batch)
				<-slots
			})
		}
		if waited = s.proposer.hasPending(); waited {
			tick.Reset(s.cfg.Timing.LeaderlessTimeout / 10)
		} else {
			tick.Stop()
		}
		select {
		case <-ctx.Done():
			return
		case <-s.proposer.wake:
		case <-changed:
		case <-tick.C:
		}
	}
}

// pendingError returns the error of each pending proposal when all are given up
// for one reason.
func pendingError(reason error) func(*proposal) error {
	return func(one *proposal) error {
		if one.inFlight || one.outcomeUnknown {
			return errors.Join(store.ErrUnknown, reason)
		}
		return reason
	}
}

// commitOwnProposals puts what is proposed here into the log of this peer, which
// leads.
func (s *Store) commitOwnProposals() {
	batch := s.proposer.takeBatch()
	if len(batch) == 0 {
		return
	}
	s.committer.enqueueItems(requestsOf(batch), func(err error) {
		if err == nil {
			s.proposer.requeueUnresolved(batch, err)
			return
		}
		err = s.quorum.addFullDiskCause(err, s.cfg.ServerID)
		time.AfterFunc(pauseAfterFailure, func() { s.proposer.requeueUnresolved(batch, err) })
	})
}

func requestsOf(batch []*proposal) []fsm.Item {
	items := make([]fsm.Item, len(batch))
	for i, one := range batch {
		items[i] = one.request
	}
	return items
}

// pauseAfterFailure keeps a failure that repeats at once from using up a
// processor.
const pauseAfterFailure = 20 * time.Millisecond

// sendBatch sends one batch to the leader, and has what must be sent again queued
// after a pause. It does not wait for the reply of a peer that no longer leads:
// that may have lost its power, and the next leader knows by the request ids what
// the old one has committed.
func (s *Store) sendBatch(ctx context.Context, leader member.ServerID, batch []*proposal) {
	call, cancel := s.leader.whileLeading(ctx, leader)
	defer cancel()
	call, cancel = context.WithTimeout(call, s.disk.syncTimes.stretchTimeout(4*s.cfg.Timing.Election))
	defer cancel()
	changed := s.leader.changed.Next()
	err := s.quorum.addFullDiskCause(s.forwardToLeader(call, leader, requestsOf(batch)), leader)
	if err != nil {
		select {
		case <-changed:
		case <-time.After(pauseAfterFailure):
		case <-ctx.Done():
		}
	}
	s.proposer.requeueUnresolved(batch, err)
}

package raftstore

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
	"skein.dev/skein/raftstore/fsm"
)

// readIndexer finds the log index that this replica must have applied to answer a
// linearizable read: etcd's ReadIndex (Raft thesis, 6.4). A follower asks the
// leader for it; the leader takes its commit index and has a majority of the voters
// confirm that it still leads. Nothing is written for a read.
type readIndexer struct {
	self    member.ServerID
	raft    *raft.Raft
	members *membership
	peerRPC *peerRPC
	leader  *leaderTracker
	machine *fsm.Machine
	logs    *raft.LogCache
	term    *atomic.Pointer[leaderTerm]

	asLeader, asFollower *readRounds
}

func newReadIndexer(s *Store) *readIndexer {
	r := &readIndexer{
		self: s.cfg.ServerID, raft: s.raft, members: s.members, peerRPC: s.peerRPC, leader: s.leader,
		machine: s.machine, logs: s.disk.cache, term: &s.term,
	}
	timeout := 2 * s.cfg.Timing.Election
	r.asLeader = newReadRounds(timeout, s.closed, r.confirmCommitIndex)
	r.asFollower = newReadRounds(timeout, s.closed, r.askLeader)
	return r
}

// readRounds lets many reads share one confirmation. A read joins only a round that
// starts after it arrived: what an earlier one found may be older than a write that
// was acknowledged before the read began.
type readRounds struct {
	findIndex func(context.Context) (uint64, error)
	timeout   time.Duration
	closed    <-chan struct{}
	wake      chan struct{}

	mu   sync.Mutex // guards next
	next *readRound // the reads that wait for the next round to start
}

type readRound struct {
	done  chan struct{}
	index uint64
	err   error
}

func newReadRounds(timeout time.Duration, closed <-chan struct{}, findIndex func(context.Context) (uint64, error)) *readRounds {
	return &readRounds{findIndex: findIndex, timeout: timeout, closed: closed, wake: make(chan struct{}, 1)}
}

// joinNext waits for the next round to end and returns its index.
func (r *readRounds) joinNext(ctx context.Context) (uint64, error) {
	r.mu.Lock()
	if r.next == nil {
		r.next = &readRound{done: make(chan struct{})}
		select {
		case r.wake <- struct{}{}:
		default:
		}
	}
	one := r.next
	r.mu.Unlock()
	select {
	case <-one.done:
		return one.index, one.err
	case <-r.closed:
		return 0, store.ErrClosed
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// run holds one round after the other until ctx ends.
func (r *readRounds) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.wake:
		}
		r.mu.Lock()
		one := r.next
		r.next = nil
		r.mu.Unlock()
		if one == nil {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, r.timeout)
		one.index, one.err = r.findIndex(limited)
		cancel()
		close(one.done)
	}
}

// Current implements [store.Store].
func (s *Store) Current(ctx context.Context) (store.View, error) {
	ctx, cancel := context.WithTimeout(ctx, s.disk.syncTimes.stretchTimeout(s.cfg.Timing.LeaderlessTimeout))
	defer cancel()
	start := time.Now()
	for {
		changed := s.leader.changed.Next()
		index, err := s.reads.findIndex(ctx)
		if err == nil {
			err = s.applied.waitForIndex(ctx, index)
		}
		if err == nil && !s.diverged.Load() {
			s.verified.Store(true)
			return s.machine.State().View, nil
		}
		if s.isClosed() {
			return nil, store.ErrClosed
		}
		if s.diverged.Load() {
			return nil, fmt.Errorf("read: this peer's data is inconsistent: %w", store.ErrClosed)
		}
		if f := s.machine.State().Frozen; f != nil {
			return nil, fmt.Errorf("read: replica is frozen: %w", f)
		}
		if o := s.quorum.knownOutage(start); o != nil {
			return nil, fmt.Errorf("read: %w", o)
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("read: %w", s.quorum.noQuorumError())
		case <-s.closed:
			return nil, store.ErrClosed
		case <-changed:
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// findIndex returns the index for a read that has begun already.
func (r *readIndexer) findIndex(ctx context.Context) (uint64, error) {
	if r.leader.leaderID() == r.self {
		return r.asLeader.joinNext(ctx)
	}
	return r.asFollower.joinNext(ctx)
}

// askLeader is a follower's round. It does not wait for a peer that no longer leads: that may
// have lost its power.
func (r *readIndexer) askLeader(ctx context.Context) (uint64, error) {
	leader := r.leader.leaderID()
	if leader == "" {
		return 0, store.ErrNoQuorum
	}
	ctx, cancel := r.leader.whileLeading(ctx, leader)
	defer cancel()
	b, err := r.peerRPC.callPeer(ctx, leader, callReadIndex, nil)
	if err != nil {
		return 0, fmt.Errorf("ask %s for read index: %w", leader, err)
	}
	if len(b) != 8 {
		return 0, fmt.Errorf("ask %s for read index: %w", leader, errRefused)
	}
	return binary.BigEndian.Uint64(b), nil
}

// confirmCommitIndex is the leader's round. Raft's own VerifyLeader does not do: it
// counts non-voters, and replies that were under way before the round began.
func (r *readIndexer) confirmCommitIndex(ctx context.Context) (uint64, error) {
	t := r.term.Load()
	if t == nil {
		return 0, errNotLeader
	}
	select {
	case <-t.committed:
	case <-t.ended:
		return 0, errNotLeader
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	if !r.stillLeads(t) {
		return 0, errNotLeader
	}
	// The index first, the confirmation after: a write that was acknowledged before
	// the read is below it, whoever leads by the end of the round.
	index := r.lastCommandIndex(r.raft.CommitIndex())
	if err := r.confirmLeadership(ctx, t.number); err != nil {
		return 0, err
	}
	if !r.stillLeads(t) {
		return 0, errNotLeader
	}
	return index, nil
}

// stillLeads reports whether t is the present term and this peer leads it.
func (r *readIndexer) stillLeads(t *leaderTerm) bool {
	return r.raft.State() == raft.Leader && r.raft.CurrentTerm() == t.number
}

// lastCommandIndex returns the last entry up to commit that the machine sees. Raft's
// own entries never reach it, so a read that waited for one would wait for ever.
func (r *readIndexer) lastCommandIndex(commit uint64) uint64 {
	applied := r.machine.State().Index
	for i := commit; i > applied; i-- {
		var l raft.Log
		if r.logs.GetLog(i, &l) != nil {
			break // compacted, so applied
		}
		if l.Type == raft.LogCommand {
			return i
		}
	}
	return applied
}

// confirmLeadership has a majority of the voters confirm that they know of no later
// term. A later leader would have the votes of a majority, and any two majorities
// share a voter, which would know.
func (r *readIndexer) confirmLeadership(ctx context.Context, term uint64) error {
	voters := r.members.voterIDs()
	need := len(voters)/2 + 1
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	replies := make(chan bool, len(voters))
	for _, id := range voters {
		if id == r.self {
			replies <- true
			continue
		}
		go func() { replies <- r.confirmTerm(ctx, id, term) }()
	}
	for yes, no := 0, 0; ; {
		if yes >= need {
			return nil
		}
		if no > len(voters)-need {
			return fmt.Errorf("%d of %d voters unreachable: %w", no, len(voters), store.ErrNoQuorum)
		}
		select {
		case ok := <-replies:
			if ok {
				yes++
			} else {
				no++
			}
		case <-ctx.Done():
			return fmt.Errorf("confirm leadership: %w", errors.Join(store.ErrNoQuorum, ctx.Err()))
		}
	}
}

// confirmTerm reports whether a peer answers, and knows of no later term. The nonce
// proves that the reply is to this very question.
func (r *readIndexer) confirmTerm(ctx context.Context, id member.ServerID, term uint64) bool {
	nonce := rand.Uint64()
	ask := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, nonce), term)
	b, err := r.peerRPC.callPeer(ctx, id, callPing, ask)
	return err == nil && len(b) == 16 &&
		binary.BigEndian.Uint64(b) == nonce && binary.BigEndian.Uint64(b[8:]) <= term
}

// replyToPing returns the nonce of a ping and this peer's term.
func (r *readIndexer) replyToPing(ask []byte) ([]byte, error) {
	if len(ask) != 16 {
		return nil, errRefused
	}
	return binary.BigEndian.AppendUint64(append([]byte(nil), ask[:8]...), r.raft.CurrentTerm()), nil
}

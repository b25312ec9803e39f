package raftstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
)

// quorumCheck finds out, while requests wait for a leader, which voters keep the
// mesh from electing one: users are told by whose fault they wait, and once it is
// certain that they wait in vain, they are told at once.
type quorumCheck struct {
	self    member.ServerID
	members *membership
	leader  *leaderTracker
	disk    *disk
	timing  Timing
	// ask asks a peer for its condition; replied is false if there is no reply
	// before ctx ends.
	ask func(ctx context.Context, id member.ServerID) (c Condition, replied bool)

	requested chan struct{} // holds at most one

	mu        sync.Mutex // guards the fields below
	outage    store.Outage
	startedAt time.Time // of the check that found outage
}

func newQuorumCheck(s *Store) *quorumCheck {
	return &quorumCheck{
		self: s.cfg.ServerID, members: s.members, leader: s.leader, disk: s.disk, timing: s.cfg.Timing,
		ask: s.ConditionOf, requested: make(chan struct{}, 1),
	}
}

// run asks all voters for their condition each time a check is requested, until ctx
// ends.
func (q *quorumCheck) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-q.requested:
		}
		start := time.Now()
		call, cancel := context.WithTimeout(ctx, q.timing.ReportInterval)
		found := q.outageFrom(q.askVoters(call))
		cancel()
		q.mu.Lock()
		q.outage, q.startedAt = found, start
		q.mu.Unlock()
		select {
		case <-ctx.Done():
			return
		case <-time.After(dialPause):
		}
	}
}

func (q *quorumCheck) requestCheck() {
	select {
	case q.requested <- struct{}{}:
	default:
	}
}

// askVoters asks all voters at once, this one included. Those that have not answered
// when ctx ends are missing.
func (q *quorumCheck) askVoters(ctx context.Context) map[member.ServerID]Condition {
	return q.askAll(ctx, q.members.voterIDs())
}

func (q *quorumCheck) askAll(ctx context.Context, servers []member.ServerID) map[member.ServerID]Condition {
	var mu sync.Mutex
	out := map[member.ServerID]Condition{}
	var all sync.WaitGroup
	for _, id := range servers {
		all.Go(func() {
			if c, ok := q.ask(ctx, id); ok {
				mu.Lock()
				defer mu.Unlock()
				out[id] = c
			}
		})
	}
	all.Wait()
	return out
}

// outageFrom returns the outage that the conditions of the voters explain.
func (q *quorumCheck) outageFrom(conditions map[member.ServerID]Condition) store.Outage {
	voters := q.members.voterIDs()
	o := store.Outage{Kind: store.ErrNoQuorum, Voters: len(voters)}
	for _, id := range voters {
		switch c, ok := conditions[id]; {
		case !ok:
			o.Unreachable = append(o.Unreachable, q.members.nameOrID(id))
		case c.DiskError != "":
			o.DiskFailed = append(o.DiskFailed, q.members.nameOrID(id))
		case c.Full:
			o.DiskFull = append(o.DiskFull, q.members.nameOrID(id))
		}
	}
	return o
}

// noQuorumError is the error of a request that has waited for a quorum for long
// enough. It names the cause if a recent check has found one.
func (q *quorumCheck) noQuorumError() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if time.Since(q.startedAt) > q.timing.LeaderlessTimeout {
		return store.ErrNoQuorum
	}
	o := q.outage
	return &o
}

// knownOutage returns the reason for which a request that began to wait at start
// waits in vain, or nil if it may not. A voter that restarts is waited for. But when
// there has been no leader for the LeaderlessTimeout, and the voters that answer now
// are no majority, the request is refused at once.
func (q *quorumCheck) knownOutage(start time.Time) *store.Outage {
	if q.disk.isFull() {
		if v := q.members.voterIDs(); len(v) == 1 && v[0] == q.self {
			return q.diskFullOutage(store.ErrNoQuorum, q.self)
		}
	}
	q.requestCheck()
	if q.leader.leaderID() != "" {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	outdated := q.startedAt.Before(start) || time.Since(q.startedAt) > 4*q.timing.ReportInterval
	if outdated || q.leader.leaderlessFor() < q.timing.LeaderlessTimeout || !q.outage.LacksMajority() {
		return nil
	}
	o := q.outage
	return &o
}

func (q *quorumCheck) diskFullOutage(kind error, id member.ServerID) *store.Outage {
	return &store.Outage{Kind: kind, Voters: len(q.members.voterIDs()), DiskFull: []string{q.members.nameOrID(id)}}
}

// addFullDiskCause returns err, and if it says that the leader found no space for an
// entry, with the name of that peer.
func (q *quorumCheck) addFullDiskCause(err error, leader member.ServerID) error {
	if !errors.Is(err, store.ErrNoSpace) {
		return err
	}
	return fmt.Errorf("commit: %w", q.diskFullOutage(store.ErrNoSpace, leader))
}

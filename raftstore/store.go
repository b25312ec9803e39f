package raftstore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
	"skein.dev/skein/internal/lib/change"
	"skein.dev/skein/raftstore/decide"
	"skein.dev/skein/raftstore/fsm"
)

// Store is one peer's replica of the cluster's data. It implements
// [store.Store]. Open starts raft; Run does all else, and until it runs
// proposals and linearizable reads wait.
//
// With the server id of a witness it only votes and keeps the log (witness.go): its data stay
// empty, and it serves neither proposals nor reads.
type Store struct {
	cfg Config
	log *slog.Logger

	// The replica: raft writes to disk, and machine applies what is committed.
	disk       *disk
	machine    *fsm.Machine
	raft       *raft.Raft
	transport  raft.Transport
	applied    *appliedWaiters
	watches    *watchHub
	verified   atomic.Bool   // a linearizable read has succeeded since the start
	diverged   atomic.Bool   // the data are not the mesh's
	givenUp    chan struct{} // closed with it
	clockWrong atomic.Bool   // as the leader last said

	// The way of a write and of a linearizable read.
	proposer  *proposer
	committer *committer
	reads     *readIndexer
	quorum    *quorumCheck

	// The other peers.
	members      *membership
	peerRPC      *peerRPC
	calls        lastCalls
	leader       *leaderTracker
	roleProgress *roleProgress
	rolesChanged *change.Signal

	// The duties of the leader.
	term       atomic.Pointer[leaderTerm] // nil: this peer does not lead
	reports    *decide.Reports
	reported   *change.Signal // a report came, or a resignation
	expiries   *expiryQueue
	commitPush *commitIndexPush
	meshTime   *meshClock
	pushes     sync.WaitGroup // messages of pushCommitIndex in flight; only runLeadership adds to it and waits

	leadership         chan bool // from raft: this peer leads, or no longer
	leaderObservations chan raft.Observation
	reloadMu           sync.Mutex // one change of raft's own settings at a time
	closed             chan struct{}
	closeOnce          sync.Once
}

var _ store.Store = (*Store)(nil)

// Open opens a peer's storage, shows what it proves to be committed, and
// takes part in consensus from then on.
func Open(c Config) (*Store, error) {
	if c.ServerID == "" && c.Dir != "" {
		id, err := ServerID(c.Dir)
		if err != nil {
			return nil, err
		}
		c.ServerID = id
	}
	c, err := c.withDefaults()
	if err != nil {
		return nil, err
	}
	if c.Storage == nil {
		if c.Storage, err = openFiles(c.Dir, c.ServerID, c.Log); err != nil {
			return nil, err
		}
	}
	s := &Store{
		cfg: c, log: c.Log, closed: make(chan struct{}), givenUp: make(chan struct{}),
		leadership: make(chan bool, 256), leaderObservations: make(chan raft.Observation, 64),
		commitPush: &commitIndexPush{wake: make(chan struct{}, 1)}, meshTime: &meshClock{},
		reports: decide.NewReports(), reported: new(change.Signal),
		roleProgress: &roleProgress{}, rolesChanged: new(change.Signal),
		members: newMembership(Member{ServerID: c.ServerID, Name: c.Name, Address: c.Address, Declines: c.Declines}),
	}
	s.disk = &disk{storage: c.Storage, log: c.Log, closed: s.closed}
	if s.isWitness() {
		s.disk.keepFrom.Store(1) // until a leader says who needs what
		s.boundBacklog()
	}
	if err := s.startRaft(); err != nil {
		return nil, errors.Join(fmt.Errorf("open store: %w", err), c.Storage.Close())
	}
	return s, nil
}

// startRaft replays the log into the machine, builds the parts around it and starts
// raft.
func (s *Store) startRaft() error {
	boot, err := incrementBootCount(s.cfg.Storage.Stable)
	if err != nil {
		return err
	}
	s.machine = fsm.New(s.cfg.Limits)
	if err := s.replayLog(); err != nil {
		return err
	}
	s.meshTime.advanceTo(s.machine.State().Clock)
	s.expiries = newExpiryQueue(s.meshTime)
	s.watches = newWatchHub(s.machine)
	s.applied = newAppliedWaiters(s.machine, s.closed)
	s.proposer = newProposer(s.cfg.ServerID, boot, s.cfg.Queue)
	s.peerRPC = newPeerRPC(s.cfg.PeerRPC, s.members, s.handleCall, s.log)
	s.transport = s.newTransport()
	rc := s.cfg.raftConfig()
	rc.NotifyCh = s.leadership
	if err := s.bootstrapCluster(rc); err != nil {
		return err
	}
	transport := s.transport
	if t, ok := transport.(*peerTransport); ok {
		if err := s.skipElectionTimeout(rc, t); err != nil {
			return err
		}
		go t.passMessagesOn(s.closed)
		transport = &gatedTransport{
			raftTransport: t, replicatesTo: s.replicatesTo, closed: s.closed, pause: s.cfg.Timing.ReportInterval,
			unreachable: map[raft.ServerID]chan struct{}{},
		}
	}
	s.raft, err = raft.NewRaft(rc, s.newFSM(), s.disk.cache, s.disk, s.cfg.Storage.Snapshots, transport)
	if err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	s.disk.raft.Store(s.raft)
	s.members.setRaft(s.raft)
	s.committer = &committer{raftEnded: make(chan struct{}), raft: s.raft, state: s.machine.State, clock: s.meshTime}
	s.leader = &leaderTracker{raft: s.raft, changed: new(change.Signal)}
	s.leader.recordLeader()
	s.reads, s.quorum = newReadIndexer(s), newQuorumCheck(s)
	s.raft.RegisterObserver(raft.NewObserver(s.leaderObservations, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	}))
	return nil
}

// replayLog brings the machine to what the disk proves, and readies the disk for raft.
func (s *Store) replayLog() (err error) {
	var into stateMachine = s.machine
	if s.isWitness() {
		into = noState{}
	}
	if err := s.disk.replayLog(into, false); err != nil {
		return err
	}
	if s.disk.cache, err = raft.NewLogCache(64, s.disk); err != nil {
		return fmt.Errorf("make log cache: %w", err)
	}
	return s.disk.dropEntriesBeforeGap()
}

func (s *Store) newFSM() raft.FSM {
	if s.isWitness() {
		return witnessFSM{s.disk}
	}
	return &raftFSM{
		disk: s.disk, machine: s.machine, proposer: s.proposer, applied: s.applied, watches: s.watches,
		expiries: s.expiries, pusher: s.commitPush, meshTime: s.meshTime, rolesChanged: s.rolesChanged,
	}
}

// newTransport returns the transport for raft's messages; a store without a network
// has one that reaches no peer.
func (s *Store) newTransport() raft.Transport {
	if s.cfg.Raft.Listener == nil {
		_, t := raft.NewInmemTransport(raftAddress(s.cfg.ServerID, s.cfg.Address))
		return t
	}
	return newPeerTransport(s)
}

// bootstrapCluster founds a cluster of this one peer, if that was asked for and the
// storage is empty.
func (s *Store) bootstrapCluster(rc *raft.Config) error {
	used, err := raft.HasExistingState(s.disk, s.disk, s.cfg.Storage.Snapshots)
	if err != nil {
		return fmt.Errorf("look for existing state: %w", err)
	}
	if used || !s.cfg.Bootstrap {
		return nil
	}
	first := raft.Configuration{Servers: []raft.Server{{ID: rc.LocalID, Address: s.transport.LocalAddr()}}}
	if err := raft.BootstrapCluster(rc, s.disk, s.disk, s.cfg.Storage.Snapshots, s.transport, first); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	return nil
}

// Run serves proposals, reads and other peers until ctx ends; then it hands
// over the leadership, if it has it. It fails with ErrLost when the replica's data
// turn out to be others than the mesh's.
func (s *Store) Run(ctx context.Context) error {
	inner, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var all sync.WaitGroup
	defer all.Wait()
	parts := []func(context.Context){s.sendReports, s.watchLeader, s.replaceSilentLeader, s.takeSnapshots}
	if s.isWitness() {
		parts = append(parts, s.passLeadershipOn)
	} else {
		parts = append(parts, s.sendProposals, s.reads.asLeader.run, s.reads.asFollower.run, s.quorum.run, s.runLeadership, s.verifyReplica)
	}
	for _, part := range parts {
		all.Go(func() { part(inner) })
	}
	failed := make(chan error, 1)
	all.Go(func() { failed <- s.peerRPC.run(inner) })
	var err error
	select {
	case <-ctx.Done():
	case <-s.givenUp:
		err = fmt.Errorf("it differs from the cluster's: %w", ErrLost)
	case err = <-failed:
	}
	if terr := s.handOverLeadership(ctx); terr != nil {
		s.log.WarnContext(ctx, "cannot transfer leadership of the store", "err", terr)
	}
	cancel()
	return err
}

// watchLeader signals each change of the leader that raft observes.
func (s *Store) watchLeader(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.leaderObservations:
			s.leader.recordLeader()
			s.leader.changed.Notify()
		}
	}
}

// verifyReplica makes one linearizable read, so that Verified does not wait for a
// user's.
func (s *Store) verifyReplica(ctx context.Context) {
	for !s.verified.Load() && ctx.Err() == nil && !s.isClosed() {
		if _, err := s.Current(ctx); err != nil { // it may have failed at once
			select {
			case <-ctx.Done():
			case <-time.After(pauseAfterFailure):
			}
		}
	}
}

// handleCall answers the calls of other peers.
func (s *Store) handleCall(ctx context.Context, from member.ServerID, kind callKind, payload []byte) ([]byte, error) {
	if !isCallAllowed(kind, from, s.cfg.ServerID) {
		return nil, errRefused
	}
	s.calls.recordCall(from, kind)
	switch kind {
	case callPing:
		return s.reads.replyToPing(payload)
	case callPropose:
		return nil, s.commitForPeer(ctx, from, payload)
	case callReadIndex:
		index, err := s.reads.asLeader.joinNext(ctx)
		return encodeUint64(index), err
	case callReport:
		var rep decide.Report
		if json.Unmarshal(payload, &rep) != nil {
			return nil, errRefused
		}
		return s.handleReport(ctx, from, rep)
	case callCondition:
		c := s.localCondition()
		if from.IsWitness() { // it needs no more to choose a leader
			c = Condition{LogEnd: c.LogEnd, Leaderless: c.Leaderless, Electing: c.Electing, Full: c.cannotWrite()}
		}
		b, err := json.Marshal(c)
		if err != nil {
			return nil, fmt.Errorf("encode condition: %w", err)
		}
		return b, nil
	case callResign:
		return nil, s.handleResign(from, payload)
	default:
		return nil, errRefused
	}
}

// Close ends the peer's part in consensus and frees its storage. Run must
// have returned, or it fails with what it still does.
func (s *Store) Close() error {
	err := store.ErrClosed
	s.closeOnce.Do(func() {
		err = nil
		commit := s.disk.commitIndex()
		close(s.closed)
		s.committer.close()
		if t, ok := s.transport.(raft.WithClose); ok {
			err = t.Close()
		}
		err = errors.Join(err, s.raft.Shutdown().Error())
		close(s.committer.raftEnded)
		s.committer.running.Wait()
		err = errors.Join(err, s.disk.saveCommitIndex(commit), s.cfg.Storage.Close())
		s.proposer.close()
		s.watches.close()
	})
	return err
}

func (s *Store) isClosed() bool {
	select {
	case <-s.closed:
		return true
	default:
		return false
	}
}

// Local implements [store.Store].
func (s *Store) Local() store.View { return s.machine.State().View }

// At implements [store.Store]. A revision expires when the next one is as old as history is kept,
// though only a write frees it: where writes are rare, that may be minutes later.
func (s *Store) At(rev store.Revision) (store.View, error) {
	if oldest, err := s.machine.RevisionAt(s.meshTime.now() - int64(s.cfg.Limits.Age)); err == nil && rev < oldest {
		return nil, fmt.Errorf("revision %d, oldest %d: %w", rev, oldest, store.ErrCompacted)
	}
	return s.machine.At(rev)
}

// RevisionBefore returns the revision that the data had so long ago; [store.ErrCompacted] if it
// is no longer kept.
func (s *Store) RevisionBefore(ago time.Duration) (store.Revision, error) {
	rev, err := s.machine.RevisionAt(s.meshTime.now() - int64(ago))
	if err == nil {
		_, err = s.At(rev)
	}
	return rev, err
}

// Wait implements [store.Store].
func (s *Store) Wait(ctx context.Context, rev store.Revision) error {
	return s.applied.waitForRevision(ctx, rev)
}

// Verified implements [store.Store].
func (s *Store) Verified() bool { return s.verified.Load() && !s.diverged.Load() }

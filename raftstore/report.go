package raftstore

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/role"
	"skein.dev/skein/raftstore/decide"
)

// roleProgress collects the roles whose holders on this peer did their work since
// the last report.
type roleProgress struct {
	mu   sync.Mutex // guards made
	made map[role.Fence]struct{}
}

func (p *roleProgress) recordProgress(name role.Name, epoch uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.made == nil {
		p.made = map[role.Fence]struct{}{}
	}
	p.made[role.Fence{Role: name, Epoch: epoch}] = struct{}{}
}

func (p *roleProgress) takeProgress() []role.Fence {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := slices.Collect(maps.Keys(p.made))
	p.made = nil
	return out
}

// sendReports sends this peer's [decide.Report] to the leader every half second, and
// to each new leader at once, until ctx ends.
func (s *Store) sendReports(ctx context.Context) {
	tick := time.NewTicker(s.cfg.Timing.ReportInterval)
	defer tick.Stop()
	for {
		changed := s.leader.changed.Next()
		if leader := s.leader.leaderID(); leader != "" {
			s.sendReport(ctx, leader)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-changed:
		}
	}
}

func (s *Store) sendReport(ctx context.Context, leader member.ServerID) {
	st := s.machine.State()
	progress := s.roleProgress.takeProgress()
	latestSync, _ := s.disk.syncTimes.measureLatest()
	rep := decide.Report{
		Last: s.raft.LastIndex(), Applied: st.Index, Revision: st.Revision(), Hash: st.Hash,
		Incarnation: st.Incarnation, Progress: progress, Frozen: st.Frozen != nil, Full: s.disk.lastError() != nil,
		FeatureLevel: s.cfg.Limits.FeatureLevel,
		SyncTime:     s.disk.syncTimes.median(), LatestSync: latestSync, Clock: time.Now().Round(0), ClockWrong: s.clockWrong.Load(),
	}
	if s.cfg.OnTrial != nil && s.cfg.OnTrial() {
		rep.FeatureLevel = min(rep.FeatureLevel, max(st.Level, 1)) // every program knows the first
	}
	reply, err := s.deliverReport(ctx, leader, rep)
	switch {
	case err != nil: // the next report says it instead
		for _, f := range progress {
			s.roleProgress.recordProgress(f.Role, f.Epoch)
		}
	case s.isWitness():
		s.keepEntriesFrom(reply)
	case string(reply) == dataWrong:
		s.abandonReplica(ctx)
	default:
		s.clockWrong.Store(string(reply) == clockWrong)
	}
}

func (s *Store) deliverReport(ctx context.Context, leader member.ServerID, rep decide.Report) ([]byte, error) {
	if leader == s.cfg.ServerID {
		return s.handleReport(ctx, leader, rep)
	}
	b, err := json.Marshal(rep)
	if err != nil {
		return nil, fmt.Errorf("encode report: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timing.ReportInterval)
	defer cancel()
	return s.peerRPC.callPeer(ctx, leader, callReport, b)
}

// CheckClock fails while the store's leader says that this machine's clock is wrong. So long the peer
// holds no role that another can take.
func (s *Store) CheckClock() error {
	if s.clockWrong.Load() {
		return fmt.Errorf("this machine's clock differs from most peers' clocks by more than %v", member.MaxClockSkew)
	}
	return nil
}

// The replies to the report of a full peer; it is empty if all is well. A program that reports no
// clock takes any reply for the first, and is never sent the second.
const (
	dataWrong  = "\x01"
	clockWrong = "\x02"
)

// handleReport is the leader's side of a report.
func (s *Store) handleReport(ctx context.Context, from member.ServerID, rep decide.Report) ([]byte, error) {
	if s.term.Load() == nil {
		return nil, errNotLeader
	}
	if from.IsWitness() {
		return s.handleWitnessReport(from, rep), nil
	}
	s.reports.Add(from, rep, s.raft.CommitIndex(), time.Now(), 2*s.cfg.Timing.RoleTimeout)
	s.calls.recordFrozen(from, rep.Frozen)
	s.reported.Notify()
	switch {
	case s.hasWrongData(ctx, from, rep):
		return []byte(dataWrong), nil
	case s.reports.IsClockWrong(from, decide.CountFull(s.members.listMembers())):
		return []byte(clockWrong), nil
	}
	return nil, nil
}

// hasWrongData reports whether the peer is to give up its data. It may be the leader that has to.
func (s *Store) hasWrongData(ctx context.Context, from member.ServerID, rep decide.Report) bool {
	hash, ok := s.machine.HashAt(rep.Revision)
	if !ok || rep.Incarnation != s.machine.State().Incarnation {
		return false // there is nothing to compare with
	}
	if s.reports.Compare(from, rep.Revision, hash == rep.Hash) {
		s.log.ErrorContext(ctx, "a peer's data differs from the leader's",
			"server", string(from), "revision", int64(rep.Revision),
			"want", fmt.Sprintf("%016x", hash), "got", fmt.Sprintf("%016x", rep.Hash))
	}
	peerWrong, leaderWrong := s.reports.JudgeDivergence(from, s.cfg.ServerID, s.listJudges(), rep.Revision)
	if leaderWrong {
		s.abandonReplica(ctx)
	}
	return peerWrong
}

// abandonReplica ends this replica, whose data are wrong for whatever reason: Run
// returns ErrLost, and the peer comes back as a new server with the mesh's data.
func (s *Store) abandonReplica(ctx context.Context) {
	if !s.diverged.Swap(true) {
		s.log.ErrorContext(ctx, "this peer's data differs from the cluster's, discarding it")
		close(s.givenUp)
	}
}

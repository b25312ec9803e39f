package raftstore

import (
	"context"
	"encoding/binary"
	"io"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
	"skein.dev/skein/raftstore/decide"
	"skein.dev/skein/raftstore/fsm"
)

// A witness votes and keeps the end of the log, but has no state: with it two full peers bear
// the loss of either. Raft knows no such server, so to raft it is one like the others:
//
//   - its entries are encrypted and its snapshots empty (transport.go, witnessfilter.go);
//   - if it alone has the newest entries it wins the election, sends them to a full peer and
//     hands over the leadership (passLeadershipOn). Meanwhile the mesh counts as leaderless;
//   - it can send no snapshot, so it keeps every entry that a full peer lacks (keepEntriesFrom).
//
// See docs/decisions/0023-witness.md.

const (
	// witnessSnapshotBytes is Config.SnapshotBytes of a witness: its snapshots cost nothing.
	witnessSnapshotBytes = 8 << 20
	// witnessBacklog times SnapshotBytes is the most that a witness keeps for a peer that is
	// away. Its disk must not fill up: the other peer needs its vote for every write.
	witnessBacklog = 64
)

func (s *Store) isWitness() bool { return s.cfg.ServerID.IsWitness() }

// fullServers returns ids without witnesses.
func fullServers(ids []member.ServerID) []member.ServerID {
	return slices.DeleteFunc(slices.Clone(ids), member.ServerID.IsWitness)
}

// isCallAllowed reports whether a call may go from one server to another. Calls that carry or ask
// for data are among full peers only.
func isCallAllowed(kind callKind, from, to member.ServerID) bool {
	switch kind {
	case callPing, callCondition:
		return true
	case callReport:
		return !to.IsWitness()
	default:
		return !from.IsWitness() && !to.IsWitness()
	}
}

// passLeadershipOn has a witness hand over the leadership whenever it has it, until ctx ends.
func (s *Store) passLeadershipOn(ctx context.Context) {
	for patience := successionTimeout; ; {
		var again <-chan time.Time
		switch {
		case s.raft.State() != raft.Leader:
			patience = successionTimeout
		case s.callFullPeer(ctx, patience):
			again = time.After(s.cfg.Timing.Election / 2) // it has this time to be elected
		default:
			patience, again = min(2*patience, s.cfg.Timing.Election), time.After(patience/4)
		}
		select {
		case <-ctx.Done():
			return
		case <-s.leadership:
		case <-again:
		}
	}
}

// callFullPeer has a full voter stand for election that answers in time and has the witness's whole
// log, and reports whether there was one. That log does not grow while the witness leads.
//
// Raft's own transfer does not do: repeated towards a peer that takes long to catch up, it can stay
// "in progress" for as long as the process lives (v1.7.3, leadershipTransfer).
func (s *Store) callFullPeer(ctx context.Context, patience time.Duration) bool {
	ask, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	conditions := s.quorum.askAll(ask, fullServers(s.members.voterIDs()))
	able, own := rankByLog(conditions, 0), s.logEnd()
	if len(able) == 0 || conditions[able[0]].LogEnd != own || own.Term != s.raft.CurrentTerm() {
		return false
	}
	s.tellToStand(ctx, able[0])
	return true
}

// handleWitnessReport is the leader's side of a witness's report, of which only what concerns its
// log counts. The reply is the index of the oldest entry that a full peer may still need.
func (s *Store) handleWitnessReport(from member.ServerID, rep decide.Report) []byte {
	rep = decide.Report{Last: rep.Last, Applied: rep.Last, Full: rep.Full}
	s.reports.Add(from, rep, s.raft.CommitIndex(), time.Now(), 2*s.cfg.Timing.RoleTimeout)
	s.reported.Notify()
	needing := fullServers(s.members.voterIDs())
	for _, m := range s.members.listMembers() {
		if !m.Dead && !m.ServerID.IsWitness() { // it may vote soon
			needing = append(needing, m.ServerID)
		}
	}
	return encodeUint64(s.reports.LeastApplied(needing))
}

// keepEntriesFrom is the witness's side of the reply to its report.
func (s *Store) keepEntriesFrom(reply []byte) {
	if len(reply) == 8 {
		s.disk.keepFrom.Store(max(1, binary.BigEndian.Uint64(reply)))
	}
}

// isSnapshotDue reports whether the log has grown by enough to be cut. A witness waits for the
// peer that needs its entries: a snapshot would free nothing.
func (s *Store) isSnapshotDue() bool {
	if s.disk.bytesSinceSnapshot.Load() < int64(s.cfg.SnapshotBytes) {
		return false
	}
	s.boundBacklog()
	keep := s.disk.oldestNeeded()
	return keep == 0 || keep+decide.MaxLag >= s.raft.LastIndex()
}

// boundBacklog sets how much a witness keeps for a peer that is away: nothing on a disk that is
// nearly full, for cutting the log needs room, too.
func (s *Store) boundBacklog() {
	most := witnessBacklog * int64(s.cfg.SnapshotBytes)
	if free, size := s.diskSpace(); !s.isWitness() || size > 0 && int64(free) < most/4 {
		most = 0
	}
	s.disk.keepBytes.Store(most)
}

// listJudges returns the voters by whose data those of a peer are judged. Of two full peers with a
// witness the leader is right, as it is of two without one.
func (s *Store) listJudges() []member.ServerID {
	voters := s.members.voterIDs()
	if full := fullServers(voters); len(full) == len(voters) || len(full) > 2 {
		return full
	}
	return []member.ServerID{s.cfg.ServerID}
}

// noState takes the place of the machine when a witness reads its disk.
type noState struct{}

// Apply implements stateMachine.
func (noState) Apply(uint64, []byte) fsm.Applied { return fsm.Applied{} }

// Restore implements stateMachine.
func (noState) Restore(io.Reader) error { return nil }

// witnessFSM applies nothing. It implements [raft.FSM] and [raft.FSMSnapshot].
type witnessFSM struct{ disk *disk }

// Apply implements [raft.FSM].
func (witnessFSM) Apply(*raft.Log) any { return nil }

// Snapshot implements [raft.FSM].
func (w witnessFSM) Snapshot() (raft.FSMSnapshot, error) { return w, nil }

// Restore implements [raft.FSM].
func (w witnessFSM) Restore(in io.ReadCloser) error {
	defer func() { _ = in.Close() }()
	w.disk.recordWrite(nil) // the disk has taken the snapshot
	return w.disk.dropEntriesBeforeGap()
}

// Persist implements [raft.FSMSnapshot].
func (witnessFSM) Persist(sink raft.SnapshotSink) error { return sink.Close() }

// Release implements [raft.FSMSnapshot].
func (witnessFSM) Release() {}

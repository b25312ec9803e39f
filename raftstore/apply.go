package raftstore

import (
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"skein.dev/skein/internal/lib/change"
	"skein.dev/skein/raftstore/fsm"
)

// raftFSM is the machine as raft drives it: it applies an entry, then wakes
// everything that waits for it. It implements [raft.BatchingFSM].
type raftFSM struct {
	disk         *disk
	machine      *fsm.Machine
	proposer     *proposer
	applied      *appliedWaiters
	watches      *watchHub
	expiries     *expiryQueue
	pusher       *commitIndexPush
	meshTime     *meshClock
	rolesChanged *change.Signal
}

// Apply implements [raft.FSM].
func (r *raftFSM) Apply(l *raft.Log) any { return r.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch implements [raft.BatchingFSM]. After a start raft applies again what
// [disk.replayLog] has applied already; the machine skips it.
func (r *raftFSM) ApplyBatch(logs []*raft.Log) []any {
	out := make([]any, len(logs))
	for i, l := range logs {
		if l.Type != raft.LogCommand {
			continue
		}
		a := r.machine.Apply(l.Index, l.Data)
		out[i] = a
		r.watches.wakeWatches(a)
		r.expiries.scheduleEvents(a.Events)
		for _, o := range a.Outcomes {
			r.proposer.resolveApplied(o)
		}
		if a.Roles {
			r.rolesChanged.Notify()
		}
	}
	r.meshTime.advanceTo(r.machine.State().Clock)
	last := logs[len(logs)-1]
	r.pusher.recordApplied(last.Index, last.Term)
	r.applied.wakeReached(r.machine.State())
	return out
}

// Snapshot implements [raft.FSM].
func (r *raftFSM) Snapshot() (raft.FSMSnapshot, error) {
	s, err := r.machine.Snapshot()
	if err != nil {
		return nil, err
	}
	return raftSnapshot{s}, nil
}

// Restore implements [raft.FSM]: the leader sent a snapshot. The outcomes of
// proposals in the entries that it replaces can no longer be learned.
func (r *raftFSM) Restore(in io.ReadCloser) error {
	defer func() { _ = in.Close() }()
	before := r.machine.State()
	if err := r.machine.Restore(in); err != nil {
		return fmt.Errorf("restore snapshot: %w", err)
	}
	r.disk.recordWrite(nil) // the disk has taken the snapshot, and no entry may follow it
	if after := r.machine.State(); after != before {
		r.meshTime.advanceTo(after.Clock)
		r.proposer.failSent()
		r.watches.wakeWatches(fsm.Applied{Reset: true})
		r.rolesChanged.Notify()
		r.applied.wakeReached(after)
	}
	return r.disk.dropEntriesBeforeGap()
}

// raftSnapshot is a snapshot of the machine that raft writes to its storage.
type raftSnapshot struct{ *fsm.Snapshot }

// Persist implements [raft.FSMSnapshot].
func (p raftSnapshot) Persist(sink raft.SnapshotSink) error {
	if err := p.Write(sink); err != nil {
		_ = sink.Cancel()
		return err
	}
	return sink.Close()
}

// Release implements [raft.FSMSnapshot].
func (raftSnapshot) Release() {}

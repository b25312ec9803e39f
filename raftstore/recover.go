package raftstore

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
	"skein.dev/skein/raftstore/fsm"
)

// currentTermKey is the name under which raft keeps its term.
const currentTermKey = "CurrentTerm"

// Recover makes the server that c describes, which must not run, the only voter of a new
// incarnation of its cluster, after the loss of a quorum. It returns the revision at which
// that goes on, 2³⁰ above the last one, so that no client mistakes the new history for the
// old.
//
// Every entry of the server's log counts as committed: with the quorum went the knowledge
// which of the last ones were. Writes that only lost servers had are gone. The other
// servers of the old configuration must come back as new ones ([Create]). Until the new
// state is on disk as a whole the old one stands, and the call can be repeated.
func Recover(c Config, incarnation string) (store.Revision, error) {
	m := fsm.New(fsm.Limits{})
	return beginIncarnation(c, incarnation, m, func(d *disk) error { return d.replayLog(m, true) })
}

// Restore makes the unused server that c describes the only voter of a new incarnation,
// with the state that [Store.WriteSnapshot] wrote to in, less the keys that begin with one of
// drop. It returns the revision at which the cluster goes on.
func Restore(c Config, incarnation string, in io.Reader, drop ...string) (store.Revision, error) {
	m := fsm.New(fsm.Limits{})
	return beginIncarnation(c, incarnation, m, func(*disk) error {
		if err := m.Restore(in); err != nil {
			return err
		}
		return dropKeys(m, drop)
	})
}

// ReadState returns the state that [Store.WriteSnapshot] wrote to in.
func ReadState(in io.Reader) (store.View, error) {
	m := fsm.New(fsm.Limits{})
	if err := m.Restore(in); err != nil {
		return nil, err
	}
	return m.State().View, nil
}

// dropKeys deletes all keys that begin with one of prefixes, in as many transactions as that
// takes.
func dropKeys(m *fsm.Machine, prefixes []string) error {
	for _, prefix := range prefixes {
		for {
			st := m.State()
			var t store.Txn
			for kv := range st.Ascend(prefix, prefix) {
				if t.Ops = append(t.Ops, store.Op{Key: kv.Key, Delete: true}); len(t.Ops) == 1000 {
					break
				}
			}
			if len(t.Ops) == 0 {
				break
			}
			id := fsm.RequestID{Peer: "restore", Seq: st.Index + 1}
			if a := m.Apply(st.Index+1, fsm.Encode(st.Level, st.Clock, fsm.EncodeRequest(fsm.Request{ID: id, Txn: t}))); a.Err != nil {
				return fmt.Errorf("delete the keys below %s: %w", prefix, a.Err)
			}
		}
	}
	return nil
}

// beginIncarnation has load bring m to the state to go on with, and leaves in the storage
// nothing but a snapshot of that state in a new incarnation, with the server as its only
// voter.
func beginIncarnation(c Config, incarnation string, m *fsm.Machine, load func(*disk) error) (rev store.Revision, err error) {
	c, err = c.withDefaults()
	if err != nil {
		return 0, err
	}
	if c.Storage == nil {
		if c.Storage, err = openFiles(c.Dir, c.ServerID, c.Log); err != nil {
			return 0, err
		}
	}
	defer func() { err = errors.Join(err, c.Storage.Close()) }()
	d := &disk{storage: c.Storage, log: c.Log, closed: make(chan struct{})}
	if err := load(d); err != nil {
		return 0, err
	}
	first, err1 := d.FirstIndex()
	last, err2 := d.LastIndex()
	term, err3 := getUint64(d, []byte(currentTermKey))
	if err := errors.Join(err1, err2, err3); err != nil {
		return 0, fmt.Errorf("read bounds of the log: %w", err)
	}
	st := m.State()
	index := max(last, st.Index, d.provenCommit.Load()) + 1
	m.Apply(index, fsm.Encode(st.Level, st.Clock, fsm.EncodeCommand(fsm.Command{Recover: &fsm.Recover{Incarnation: incarnation, Jump: true}})))
	if err := writeFirstSnapshot(c.Storage.Snapshots, m, c.ServerID, index, max(term, 1)); err != nil {
		return 0, err
	}
	if term == 0 {
		if err := d.SetUint64([]byte(currentTermKey), 1); err != nil {
			return 0, fmt.Errorf("write term: %w", err)
		}
	}
	if last > 0 {
		if err := d.DeleteRange(first, last); err != nil {
			return 0, fmt.Errorf("remove the log before the snapshot: %w", err)
		}
	}
	return m.State().Revision(), nil
}

// writeFirstSnapshot writes the state of m as that of a cluster whose only voter is id.
func writeFirstSnapshot(to raft.SnapshotStore, m *fsm.Machine, id member.ServerID, index, term uint64) error {
	state, err := m.Snapshot()
	if err != nil {
		return err
	}
	address := raftAddress(id, "none")
	_, transport := raft.NewInmemTransport(address) // encodes addresses for versions of raft that nobody runs
	only := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(id), Address: address}}}
	sink, err := to.Create(raft.SnapshotVersionMax, index, term, only, index, transport)
	if err == nil {
		err = raftSnapshot{state}.Persist(sink)
	}
	if err != nil {
		return fmt.Errorf("write the recovered state: %w", err)
	}
	return nil
}

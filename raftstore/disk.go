package raftstore

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"skein.dev/skein/api/member"
	"skein.dev/skein/raftstore/fsm"
)

const logFile = "raft.db"

// openLog opens the bbolt file for log and votes. Its free list is kept in memory
// only; else each commit would write it.
func openLog(dir string) (*raftboltdb.BoltStore, error) {
	db, err := raftboltdb.New(raftboltdb.Options{
		Path: filepath.Join(dir, logFile),
		BoltOptions: &bbolt.Options{
			Timeout:        5 * time.Second, // another daemon on this directory
			NoFreelistSync: true,
			FreelistType:   bbolt.FreelistMapType,
		},
	})
	if err != nil {
		return nil, fmt.Errorf("open log in %s: %w", dir, markDataLost(err))
	}
	return db, nil
}

// markDataLost joins ErrLost to an error that means damage. It is left out where
// another version of the program can read the data, and where the operating system
// reported the error: that may pass.
func markDataLost(err error) error {
	if isVersionError(err) {
		return errors.Join(ErrOtherVersion, err)
	}
	if _, system := errors.AsType[syscall.Errno](err); system || errors.Is(err, berrors.ErrTimeout) {
		return err
	}
	return errors.Join(ErrLost, err)
}

func isVersionError(err error) bool {
	return errors.Is(err, fsm.ErrTooNew) || errors.Is(err, berrors.ErrVersionMismatch)
}

// openFiles opens the storage of a server in dir: one bbolt file for log and
// votes, the file of the newest entries, and a directory of snapshots.
func openFiles(dir string, id member.ServerID, log *slog.Logger) (*Storage, error) {
	if err := checkServerDir(dir, id); err != nil {
		return nil, err
	}
	db, err := openLog(dir)
	if err != nil {
		return nil, err
	}
	if err := removeSnapshotParts(dir); err != nil { // the log's lock keeps out whoever might be writing one
		log.Warn("cannot remove incomplete snapshots", "err", err)
	}
	snaps, err := raft.NewFileSnapshotStoreWithLogger(dir, 2, newRaftLogger(log))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open snapshots in %s: %w", dir, err), db.Close())
	}
	logs, err := openTail(dir, db)
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return &Storage{
		Logs: logs, Stable: db, Snapshots: snaps,
		Close: func() error { return errors.Join(logs.close(), db.Close()) },
	}, nil
}

// removeSnapshotParts removes the snapshots whose writing was cut off. Raft only passes over them.
func removeSnapshotParts(dir string) error {
	dir = filepath.Join(dir, snapshotsDir)
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if filepath.Ext(e.Name()) == ".tmp" {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	return err
}

// disk is raft's log and votes, on a [Storage]. It counts what is written, and
// writes beside each entry the commit index known then: a peer that starts without
// a quorum may apply at least so much. (Later versions of raft can do so
// themselves, but not this one nor raft-boltdb.)
type disk struct {
	storage *Storage
	log     *slog.Logger
	closed  chan struct{}
	raft    atomic.Pointer[raft.Raft]
	cache   *raft.LogCache // in front of this disk: raft reads and writes through it

	// A witness keeps the entries from keepFrom on, unless the log has grown by keepBytes.
	keepFrom  atomic.Uint64
	keepBytes atomic.Int64

	provenCommit atomic.Uint64 // what was known to be committed when the peer started
	truncated    atomic.Bool   // the log's end was deleted, and nothing stored since

	appendCount, entryCount, byteCount atomic.Uint64
	bytesSinceSnapshot                 atomic.Int64          // bytes of log behind the last snapshot
	writeError                         atomic.Pointer[error] // of the last write to the log; nil if it succeeded
	syncTimes                          syncTimes
	voteWrites                         voteWrites
}

// recordWrite notes how a write has ended.
func (d *disk) recordWrite(err error) {
	if err == nil {
		d.writeError.Store(nil)
	} else {
		d.writeError.Store(new(err))
	}
}

// lastError returns the error of the last write, nil if that succeeded.
func (d *disk) lastError() error {
	if err := d.writeError.Load(); err != nil {
		return *err
	}
	return nil
}

// isFull reports whether the last write found no space.
func (d *disk) isFull() bool { return isNoSpace(d.lastError()) }

func isNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

var commitKey = []byte("skein-commit") //nolint:gochecknoglobals // a constant; Go has none of this type

// FirstIndex implements [raft.LogStore].
func (d *disk) FirstIndex() (uint64, error) { return d.storage.Logs.FirstIndex() }

// LastIndex implements [raft.LogStore].
func (d *disk) LastIndex() (uint64, error) { return d.storage.Logs.LastIndex() }

// GetLog implements [raft.LogStore].
func (d *disk) GetLog(i uint64, l *raft.Log) error { return d.storage.Logs.GetLog(i, l) }

// DeleteRange implements [raft.LogStore].
func (d *disk) DeleteRange(from, to uint64) error {
	last, err := d.LastIndex()
	if keep := d.oldestNeeded(); keep > 0 && to < last { // raft cuts behind a snapshot
		to = min(to, keep-1)
	}
	if err != nil || last == 0 || to < from {
		return err
	}
	err = d.storage.Logs.DeleteRange(from, to)
	if err == nil && to >= last {
		d.truncated.Store(true)
	}
	return err
}

// oldestNeeded returns the index of the oldest entry that is kept for other peers, 0 if none is.
func (d *disk) oldestNeeded() uint64 {
	if d.bytesSinceSnapshot.Load() >= d.keepBytes.Load() {
		return 0
	}
	return d.keepFrom.Load()
}

// dropEntriesBeforeGap deletes the whole log if it ends before the newest snapshot, which then came
// from a leader. Raft would keep it, though its end may never have been committed, and as a leader
// send it to peers that lag, as if it were.
func (d *disk) dropEntriesBeforeGap() error {
	snaps, err := d.storage.Snapshots.List()
	first, err1 := d.FirstIndex()
	last, err2 := d.LastIndex()
	if err = errors.Join(err, err1, err2); err == nil && len(snaps) > 0 && last > 0 && last < snaps[0].Index {
		err = d.cache.DeleteRange(first, last)
		d.truncated.Store(false) // raft goes on from the snapshot
	}
	if err != nil {
		return fmt.Errorf("remove the log before the leader's snapshot: %w", err)
	}
	return nil
}

// StoreLog implements [raft.LogStore].
func (d *disk) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

// commitIndex returns the highest index that this peer knows to be committed. Raft
// itself knows of none after a start, until a leader tells it.
func (d *disk) commitIndex() uint64 {
	if r := d.raft.Load(); r != nil {
		return max(r.CommitIndex(), d.provenCommit.Load())
	}
	return d.provenCommit.Load()
}

// currentTerm returns raft's term, 0 while it starts.
func (d *disk) currentTerm() uint64 {
	if r := d.raft.Load(); r != nil {
		return r.CurrentTerm()
	}
	return 0
}

// StoreLogs implements [raft.LogStore]. The entries are copied, because raft is
// already sending the originals to followers.
//
// A leader may replace the end of a follower's log: raft deletes it, then stores
// the new one. If that failed, raft would go on to count the deleted entries as
// present and refuse everything from the leader. So after a deletion the write is
// repeated until it succeeds.
func (d *disk) StoreLogs(logs []*raft.Log) error {
	mark := binary.AppendUvarint(nil, d.commitIndex())
	marked := make([]*raft.Log, len(logs))
	size := 0
	for i, l := range logs {
		c := *l
		c.Extensions = mark
		marked[i] = &c
		size += len(l.Data)
	}
	begin := time.Now()
	err := d.storage.Logs.StoreLogs(marked)
	d.syncTimes.record(time.Since(begin))
	if err != nil && d.truncated.Load() {
		_ = d.retryUntilWritten("new end of the log", func() error { // its error is ours
			err = d.storage.Logs.StoreLogs(marked)
			return err
		})
	}
	d.recordWrite(err)
	if err != nil {
		return fmt.Errorf("store log: %w", err)
	}
	d.truncated.Store(false)
	d.appendCount.Add(1)
	d.entryCount.Add(uint64(len(logs)))
	d.byteCount.Add(uint64(size))
	d.bytesSinceSnapshot.Add(int64(size))
	return nil
}

// Set implements [raft.StableStore].
func (d *disk) Set(key, val []byte) error {
	return d.writeVote(func() error { return d.storage.Stable.Set(key, val) })
}

// Get implements [raft.StableStore].
func (d *disk) Get(key []byte) ([]byte, error) { return d.storage.Stable.Get(key) }

// SetUint64 implements [raft.StableStore].
func (d *disk) SetUint64(key []byte, val uint64) error {
	return d.writeVote(func() error { return d.storage.Stable.SetUint64(key, val) })
}

// GetUint64 implements [raft.StableStore].
func (d *disk) GetUint64(key []byte) (uint64, error) { return d.storage.Stable.GetUint64(key) }

func (d *disk) writeVote(write func() error) error {
	return d.retryUntilWritten("vote", func() error { return d.voteWrites.measure(write) })
}

// retryUntilWritten repeats a write until it succeeds. Raft panics when it cannot
// record its term or vote; a peer with a full disk must only fall silent. After
// Close it gives up: nothing that rests on the write can leave the machine any
// more ([mutedConn]).
func (d *disk) retryUntilWritten(what string, write func() error) error {
	for warned := false; ; warned = true {
		err := write()
		if err == nil {
			if warned {
				d.recordWrite(nil)
			}
			return nil
		}
		d.recordWrite(err)
		if !warned {
			ctx := context.Background() //nolint:forbidigo // raft's StableStore has no context
			d.log.ErrorContext(ctx, "cannot write to disk, peer will not respond until it can", "what", what, "err", err)
		}
		select {
		case <-d.closed:
			return nil
		case <-time.After(time.Second):
		}
	}
}

// readCommitIndex returns the highest index that this storage knows to be
// committed.
func (d *disk) readCommitIndex() (uint64, error) {
	saved, err := getUint64(d.storage.Stable, commitKey)
	if err != nil {
		return 0, fmt.Errorf("read commit index: %w", err)
	}
	last, err := d.LastIndex()
	if err != nil || last == 0 {
		return 0, err
	}
	var l raft.Log
	if err := d.GetLog(last, &l); err != nil {
		return 0, fmt.Errorf("read log entry %d: %w", last, err)
	}
	marked, _ := binary.Uvarint(l.Extensions)
	return min(max(saved, marked), last), nil
}

// stateMachine is what a disk is read into.
type stateMachine interface {
	Apply(index uint64, entry []byte) fsm.Applied
	Restore(snapshot io.Reader) error
}

// replayLog brings m to the newest state that the storage alone can prove: the newest
// readable snapshot and the committed entries after it; or with all entries, committed
// or not.
func (d *disk) replayLog(m stateMachine, all bool) error {
	snaps, err := d.storage.Snapshots.List()
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	restored, unread := d.restoreNewestSnapshot(m, snaps)
	if len(snaps) > 0 && restored == 0 {
		return fmt.Errorf("none of the snapshots can be read: %w", markDataLost(unread))
	}
	commit, err := d.readCommitIndex()
	if err != nil {
		return err
	}
	newest := uint64(0)
	if len(snaps) > 0 {
		newest = snaps[0].Index
		commit = max(commit, newest) // raft counts those as applied
	}
	d.provenCommit.Store(commit)
	first, err1 := d.FirstIndex()
	last, err2 := d.LastIndex()
	if err := errors.Join(err1, err2); err != nil {
		return fmt.Errorf("read bounds of the log: %w", err)
	}
	if restored < newest && (first > restored+1 || last < newest) {
		why := ErrLost
		if isVersionError(unread) {
			why = ErrOtherVersion
		}
		return fmt.Errorf("%w: the newest snapshot cannot be read, and the log does not cover the gap from the previous one: it has %d to %d, need %d to %d",
			why, first, last, restored+1, newest)
	}
	size := 0
	for i := max(first, 1, restored+1); i <= last; i++ {
		var l raft.Log
		if err := d.GetLog(i, &l); err != nil {
			return fmt.Errorf("read log entry %d: %w", i, markDataLost(err))
		}
		if l.Type == raft.LogCommand && (all || i <= commit) {
			if err := m.Apply(i, l.Data).Err; errors.Is(err, fsm.ErrMalformed) && i <= commit { // bbolt has no checksums
				return fmt.Errorf("read log entry %d: %w", i, errors.Join(ErrDamaged, err))
			}
		}
		if i > newest {
			size += len(l.Data)
		}
	}
	d.bytesSinceSnapshot.Store(int64(size))
	return nil
}

// voidDamagedEntries makes an empty entry of each that the machine cannot read.
func voidDamagedEntries(logs raft.LogStore) error {
	first, err1 := logs.FirstIndex()
	last, err2 := logs.LastIndex()
	err := errors.Join(err1, err2)
	for i := max(first, 1); i <= last && err == nil; i++ {
		var l raft.Log
		if logs.GetLog(i, &l) == nil && l.Type == raft.LogCommand && fsm.IsMalformed(l.Data) {
			l.Type, l.Data = raft.LogNoop, nil
			err = logs.StoreLog(&l)
		}
	}
	return err
}

// restoreNewestSnapshot brings m to the newest snapshot that can be read. It
// returns the index of that snapshot, 0 if there is none, and the errors of newer
// ones. The log may have a gap before that index, where the snapshot came from a
// leader; the machine's own index is that of a command, which may lie in the gap.
func (d *disk) restoreNewestSnapshot(m stateMachine, snaps []*raft.SnapshotMeta) (uint64, error) {
	var why error
	for _, meta := range snaps {
		_, r, err := d.storage.Snapshots.Open(meta.ID)
		if err == nil {
			err = errors.Join(m.Restore(r), r.Close())
		}
		if err == nil {
			return meta.Index, why
		}
		why = errors.Join(why, err)
		ctx := context.Background() //nolint:forbidigo // opening cannot be cancelled
		d.log.WarnContext(ctx, "snapshot cannot be read, trying an older one", "snapshot", meta.ID, "err", err)
	}
	return 0, why
}

// saveCommitIndex records the commit index when the peer stops in order.
func (d *disk) saveCommitIndex(index uint64) error {
	return d.storage.Stable.SetUint64(commitKey, index)
}

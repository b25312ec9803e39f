package sim_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/raftstore"
)

// diskContents is the part of a peer's disk that survives a crash.
type diskContents struct {
	store *raft.InmemStore

	mu       sync.Mutex // guards the fields below
	snapshot *snapshot  // nil: none was completed
	// tail is the file of the log's newest entries as it was last synced, and written as it
	// is for those that read it now. Both are nil if all entries are in store.
	tail, written []byte
}

func newDiskContents() *diskContents { return &diskContents{store: raft.NewInmemStore()} }

// simDisk is the disk as one start of a peer writes it. A write takes the time of
// an fsync, during which it is neither there nor lost; at a crash chance decides.
// A disk that loses unsynced writes reports them as done while they are still in
// its cache, which a crash empties.
type simDisk struct {
	*diskContents

	gate *processGate

	mu            sync.Mutex // guards the fields below
	rng           *rand.Rand
	sync          time.Duration
	crashed       bool
	pending       []*func() error // writes that are neither there nor lost
	losesUnsynced bool
	syncsTwice    bool   // for a term or a vote, as bbolt does
	full          bool   // takes no entry
	broken        error  // of every write
	dirty         uint64 // first log entry that was reported as synced and is not; 0: none
}

var errCrashed = errors.New("the machine has crashed")

func (d *simDisk) storage() (*raftstore.Storage, error) {
	s := &raftstore.Storage{Logs: d, Stable: d, Snapshots: snapshots{d}, Close: func() error { return nil }}
	if d.tail == nil {
		return s, nil
	}
	logs, err := raftstore.NewTail(tailFile{d}, slices.Clone(d.tail), d)
	s.Logs = &oneByOne{LogStore: logs, turn: make(chan struct{}, 1)}
	return s, err
}

// oneByOne lets one change of a log begin when the last has ended. The tail does so too, by a
// mutex; but the time of a bubble stands still while a goroutine waits for one.
type oneByOne struct {
	raft.LogStore

	turn chan struct{}
}

// StoreLogs implements [raft.LogStore].
func (o *oneByOne) StoreLogs(l []*raft.Log) error {
	o.turn <- struct{}{}
	defer func() { <-o.turn }()
	return o.LogStore.StoreLogs(l)
}

// DeleteRange implements [raft.LogStore].
func (o *oneByOne) DeleteRange(from, to uint64) error {
	o.turn <- struct{}{}
	defer func() { <-o.turn }()
	return o.LogStore.DeleteRange(from, to)
}

// tailFile is the file of the log's newest entries. A crash leaves each sector that was
// written and not synced as it was before or after.
type tailFile struct{ disk *simDisk }

const sectorSize = 512

// WriteAt implements [raftstore.FixedFile].
func (f tailFile) WriteAt(b []byte, at int64) (int, error) {
	f.disk.gate.waitOpen()
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if f.disk.crashed {
		return 0, errCrashed
	}
	return copy(f.disk.written[at:], b), nil
}

// Sync implements [raftstore.FixedFile].
func (f tailFile) Sync() error {
	return f.disk.write(func() error {
		copy(f.disk.tail, f.disk.written)
		return nil
	})
}

// Close implements [raftstore.FixedFile].
func (tailFile) Close() error { return nil }

// loseSectors leaves the tail's file as a crash does.
func (d *simDisk) loseSectors() {
	for n := 0; n < len(d.written); n += sectorSize {
		if d.rng.IntN(2) == 0 {
			copy(d.tail[n:n+sectorSize], d.written[n:])
		}
	}
	copy(d.written, d.tail)
}

func (d *simDisk) write(do func() error) error {
	d.gate.waitOpen()
	defer d.gate.waitOpen()
	d.mu.Lock()
	if d.crashed {
		d.mu.Unlock()
		return errCrashed
	}
	w := &do
	d.pending = append(d.pending, w)
	pause := d.sync/2 + time.Duration(d.rng.Int64N(int64(d.sync)))
	d.mu.Unlock()
	time.Sleep(pause)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.crashed {
		return errCrashed // even if it is on the disk
	}
	d.pending = slices.DeleteFunc(d.pending, func(other *func() error) bool { return other == w })
	if d.broken != nil && d.rng.IntN(2) == 0 { // else it is on the disk all the same
		return d.broken
	}
	return errors.Join(do(), d.broken)
}

// failWith has all writes fail from now on; nil ends that.
func (d *simDisk) failWith(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.broken = err
}

func (d *simDisk) crash() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.crashed {
		return
	}
	d.crashed = true
	for _, do := range d.pending {
		if d.rng.IntN(2) == 0 {
			_ = (*do)() // it is on the disk, though the write is not acknowledged
		}
	}
	d.loseSectors()
	if last, _ := d.store.LastIndex(); d.dirty > 0 && d.dirty <= last {
		_ = d.store.DeleteRange(d.dirty, last)
	}
}

func (d *simDisk) loseUnsynced() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.losesUnsynced = true
}

func (d *simDisk) fill(full bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.full = full
}

// syncPages takes the time of the first of the two syncs of a commit in bbolt.
func (d *simDisk) syncPages() {
	d.mu.Lock()
	twice := d.syncsTwice
	d.mu.Unlock()
	if twice {
		_ = d.write(func() error { return nil }) // the write that follows fails, too
	}
}

func (d *simDisk) setSync(pause time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sync = pause
}

func (d *simDisk) FirstIndex() (uint64, error)          { return d.store.FirstIndex() }
func (d *simDisk) LastIndex() (uint64, error)           { return d.store.LastIndex() }
func (d *simDisk) GetLog(i uint64, l *raft.Log) error   { return d.store.GetLog(i, l) }
func (d *simDisk) Get(key []byte) ([]byte, error)       { return d.store.Get(key) }
func (d *simDisk) GetUint64(key []byte) (uint64, error) { return d.store.GetUint64(key) }
func (d *simDisk) StoreLog(l *raft.Log) error           { return d.StoreLogs([]*raft.Log{l}) }
func (d *simDisk) DeleteRange(a, b uint64) error {
	return d.write(func() error { return d.store.DeleteRange(a, b) })
}

func (d *simDisk) Set(key, val []byte) error {
	d.syncPages()
	return d.write(func() error { return d.store.Set(key, val) })
}

func (d *simDisk) SetUint64(key []byte, val uint64) error {
	d.syncPages()
	return d.write(func() error { return d.store.SetUint64(key, val) })
}

func (d *simDisk) StoreLogs(l []*raft.Log) error {
	return d.write(func() error {
		if d.full {
			return syscall.ENOSPC
		}
		if d.losesUnsynced && d.dirty == 0 {
			d.dirty = l[0].Index
		}
		return d.store.StoreLogs(l)
	})
}

// snapshots keeps the newest complete snapshot of a disk. The in-memory store of raft
// does not do here: it shows a snapshot from its first byte on, also to the next start of
// a peer that crashed while it was written.
type snapshots struct{ disk *simDisk }

type snapshot struct {
	meta raft.SnapshotMeta
	data []byte
}

func (s snapshots) List() ([]*raft.SnapshotMeta, error) {
	s.disk.diskContents.mu.Lock()
	defer s.disk.diskContents.mu.Unlock()
	if s.disk.snapshot == nil {
		return nil, nil
	}
	meta := s.disk.snapshot.meta
	return []*raft.SnapshotMeta{&meta}, nil
}

func (s snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.disk.diskContents.mu.Lock()
	defer s.disk.diskContents.mu.Unlock()
	if s.disk.snapshot == nil || s.disk.snapshot.meta.ID != id {
		return nil, nil, fmt.Errorf("open snapshot %s: it is gone", id)
	}
	meta := s.disk.snapshot.meta
	return &meta, io.NopCloser(bytes.NewReader(s.disk.snapshot.data)), nil
}

func (s snapshots) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	return &snapshotSink{disk: s.disk, snapshot: snapshot{meta: raft.SnapshotMeta{
		Version: version, ID: fmt.Sprintf("%d-%d-%d", term, index, time.Now().UnixNano()),
		Index: index, Term: term, Configuration: c, ConfigurationIndex: at,
	}}}, nil
}

// snapshotSink is a snapshot that is being written.
type snapshotSink struct {
	snapshot

	disk *simDisk
}

func (s *snapshotSink) Write(b []byte) (int, error) {
	s.data = append(s.data, b...)
	return len(b), nil
}

func (s *snapshotSink) ID() string    { return s.meta.ID }
func (s *snapshotSink) Cancel() error { return nil }

// Close puts the snapshot in place, unless a later one is there: one of the peer's own may end after
// one from the leader. Raft's store of files, which peers use, goes by the index, too.
func (s *snapshotSink) Close() error {
	return s.disk.write(func() error {
		s.meta.Size = int64(len(s.data))
		s.disk.diskContents.mu.Lock()
		defer s.disk.diskContents.mu.Unlock()
		if have := s.disk.snapshot; have == nil || have.meta.Index <= s.meta.Index {
			s.disk.snapshot = &s.snapshot
		}
		return nil
	})
}

package raftstore

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/atomicfile"
)

// logTail keeps the newest entries of the log in a file of fixed size and moves
// them to bbolt, the backing store, many at a time. bbolt flushes the disk twice
// for a commit and writes some seven pages for the smallest entry, most of them
// new to the file; here an entry costs its own bytes and one flush, on blocks that
// were written before, so that the file system has nothing to add.
//
//	tail.log: │ header │ header │ half 0: records │ half 1: records │
//
// Records fill the halves in turn. Each filling is a generation, and its number
// says which half it uses:
//
//	half 0 fills ── full ──→ half 1 fills ─────────── full ──→ half 0 fills ...
//	                         half 0 moves to bbolt             half 1 moves
//	                         the header names half 1's generation
//
// The header in force names the oldest generation that is not in bbolt yet. It is
// written into the other of the two slots, so that one of them is always whole.
//
// After a failed write or move the file may hold more than was acknowledged, or
// has no half to spare. Then mustMoveAll is set: the next call first moves
// everything to bbolt and begins a generation, and fails if it cannot.
//
// A record's checksum covers its generation, so that what is left of an earlier
// one behind the last record is never taken for more; and the place where the
// write began that brought it, which tells the torn end of a last write, of which
// nobody was told, from damage to acknowledged entries ([readRecords]).
//
// It implements [raft.LogStore].
type logTail struct {
	backing  raft.LogStore
	records  fixedFile
	headers  fixedFile // another opening of the same file
	halfSize int64

	writeMu     sync.Mutex // held while storing and deleting; guards the fields below
	generation  uint64     // the one being filled
	offset      int64      // of the next record in its half
	mustMoveAll bool
	buffer      []byte
	moving      *move // nil: there is no move to wait for
	headerSlot  int64 // of the header in force; belongs to the move while there is one

	mu   sync.RWMutex // guards logs
	logs []*raft.Log  // the entries that are not in backing yet, without a gap
}

// move is the transfer of one generation to the backing store.
type move struct {
	done chan struct{}
	err  error // to be read after done
}

// fixedFile is a file whose size never changes. Sync returns when all that was
// written is on disk. If some of it was lost, Linux says so once to each opening of
// the file; so two goroutines that sync need an opening each, or one could take the
// error that concerns the other.
type fixedFile interface {
	io.WriterAt
	Sync() error
	Close() error
}

const (
	tailFile   = "tail.log"
	tailHalf   = 1 << 20
	keptBuffer = 64 << 10 // a buffer that a large entry has made longer is not kept
)

// dataSyncFile is a file whose Sync leaves out what no reader needs, such as times.
type dataSyncFile struct{ *os.File }

// Sync implements fixedFile.
func (f dataSyncFile) Sync() error {
	return runWithIOPriority(func() error {
		for {
			if err := syscall.Fdatasync(int(f.Fd())); !errors.Is(err, syscall.EINTR) {
				return err
			}
		}
	})
}

// ErrDamaged is an ErrLost that concerns only entries since the last snapshot; [Salvage] lets the
// server go on without them.
var ErrDamaged = fmt.Errorf("the newest part of the log is damaged: %w", ErrLost)

// openTail opens the tail in dir.
func openTail(dir string, inner raft.LogStore) (*logTail, error) {
	path := filepath.Join(dir, tailFile)
	image, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("read %s: %w", path, errors.Join(ErrDamaged, err))
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	if layoutOf(image).magic != tailMagic {
		if image, err = convertTail(path, image, inner); err != nil {
			return nil, fmt.Errorf("open %s: %w", path, err)
		}
	}
	if err := newestLayout().checkSize(image); err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("open log's tail: %w", err)
	}
	head, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open log's tail: %w", err), file.Close())
	}
	t, err := newTail(dataSyncFile{file}, dataSyncFile{head}, image, inner)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", path, err), file.Close(), head.Close())
	}
	return t, nil
}

// makeTail makes the file of an empty tail.
func makeTail(path string) error {
	return atomicfile.WriteSynced(path, EmptyTail(tailHalf), 0o600)
}

// Salvage ends the log of the server in dir at the first damaged entry of its tail, and voids
// older ones that are damaged: acknowledged writes are lost. Only the cluster's only server may go on so; any
// other is replaced by a new one ([Create]).
func Salvage(dir string) error {
	db, err := openLog(dir)
	if err != nil {
		return err
	}
	path := filepath.Join(dir, tailFile)
	image, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return errors.Join(fmt.Errorf("read %s: %w", path, err), db.Close())
	}
	logs, err := readTail(image)
	if errors.Is(err, ErrDamaged) {
		err = nil // the reason for this call
	}
	if err == nil && len(logs) > 0 {
		err = db.StoreLogs(logs)
	}
	if err == nil {
		err = errors.Join(voidDamagedEntries(db), makeTail(path))
	}
	if err = errors.Join(err, db.Close()); err != nil {
		return fmt.Errorf("salvage %s: %w", path, err)
	}
	return nil
}

// newTail goes on from image, the present contents of the file. It writes nothing,
// for the disk may be full; the first change moves all entries and begins a
// generation.
func newTail(file, head fixedFile, image []byte, inner raft.LogStore) (*logTail, error) {
	gen, slot, ok := newestLayout().newestGeneration(image)
	if !ok {
		return nil, fmt.Errorf("%w: it has no header", ErrDamaged)
	}
	t := &logTail{
		backing: inner, records: file, headers: head, halfSize: int64(len(image)-recordsBegin) / 2,
		generation: gen + 1, headerSlot: slot, mustMoveAll: true,
	}
	var err error
	if t.logs, err = newestLayout().readGenerations(image, gen); err != nil {
		return nil, err
	}
	return t, nil
}

// halfOffset returns where in the file a generation's half begins.
func (t *logTail) halfOffset(gen uint64) int64 { return recordsBegin + int64(gen%2)*t.halfSize }

// moveAllToBacking moves all entries to the backing store and begins the next generation.
func (t *logTail) moveAllToBacking() error {
	t.waitForMoveToBacking()
	if t.offset == 0 && len(t.logs) == 0 && !t.mustMoveAll {
		return nil
	}
	if len(t.logs) > 0 {
		if err := t.backing.StoreLogs(t.logs); err != nil {
			return fmt.Errorf("move newest entries: %w", err)
		}
	}
	t.mustMoveAll = true // until the header is written, the file still holds them
	if err := t.writeHeader(t.generation + 1); err != nil {
		return err
	}
	t.generation, t.offset, t.mustMoveAll = t.generation+1, 0, false
	t.dropMovedEntries(len(t.logs))
	return nil
}

// waitForMoveToBacking waits for the move under way, if there is one. After a failed one
// both halves are in use: nothing more may be written before all of it is in the
// backing store, however often that has to be tried.
func (t *logTail) waitForMoveToBacking() {
	if t.moving == nil {
		return
	}
	<-t.moving.done
	t.mustMoveAll = t.mustMoveAll || t.moving.err != nil
	t.moving = nil
}

// switchHalves begins a generation in the other half while the entries of this one
// move to the backing store.
func (t *logTail) switchHalves() error {
	if t.waitForMoveToBacking(); t.mustMoveAll {
		return t.moveAllToBacking()
	}
	logs, m := t.logs, &move{done: make(chan struct{})}
	t.generation, t.offset, t.moving = t.generation+1, 0, m
	go func(gen uint64) {
		defer close(m.done)
		// All entries are in the backing store before any leaves the file: else a
		// crash would leave a gap in the log.
		if m.err = t.backing.StoreLogs(logs); m.err == nil {
			m.err = t.writeHeader(gen)
		}
		if m.err == nil {
			t.dropMovedEntries(len(logs))
		}
	}(t.generation)
	return nil
}

// writeHeader makes gen the oldest generation that is not in the backing store.
func (t *logTail) writeHeader(gen uint64) error {
	slot := 1 - t.headerSlot
	_, err := t.headers.WriteAt(encodeHeader(gen), slot*slotSize)
	if err == nil {
		err = t.headers.Sync()
	}
	if err != nil {
		return fmt.Errorf("write header of the log's tail: %w", err)
	}
	t.headerSlot = slot
	return nil
}

// dropMovedEntries forgets the oldest n entries, which are in the backing store.
func (t *logTail) dropMovedEntries(n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.logs = append([]*raft.Log(nil), t.logs[n:]...)
}

// StoreLogs implements [raft.LogStore]. It returns when the entries would survive
// a power cut.
func (t *logTail) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	t.writeMu.Lock()
	defer t.writeMu.Unlock()
	t.mu.RLock()
	gap := !isNextEntry(t.logs, logs[0])
	t.mu.RUnlock()
	if t.mustMoveAll || gap {
		if err := t.moveAllToBacking(); err != nil {
			return err
		}
	}
	// Each write begins in a sector of its own: a drive that loses power may
	// destroy the sector that it was writing, and with it earlier records there.
	begin := nextSector(t.offset)
	b := t.encodeRecords(logs, begin)
	switch n := int64(len(b)); {
	case n > t.halfSize:
		if err := t.moveAllToBacking(); err != nil {
			return err
		}
		return t.backing.StoreLogs(logs)
	case begin+n > t.halfSize:
		if err := t.switchHalves(); err != nil {
			return err
		}
		begin = 0
		b = t.encodeRecords(logs, begin)
	}
	t.mustMoveAll = true // unless both of the following succeed
	if _, err := t.records.WriteAt(b, t.halfOffset(t.generation)+begin); err != nil {
		return fmt.Errorf("write log's tail: %w", err)
	}
	if err := t.records.Sync(); err != nil {
		return fmt.Errorf("flush log's tail: %w", err)
	}
	t.offset = begin + int64(len(b))
	t.mustMoveAll = false
	t.mu.Lock()
	defer t.mu.Unlock()
	t.logs = append(t.logs, logs...)
	return nil
}

func (t *logTail) encodeRecords(logs []*raft.Log, begin int64) []byte {
	b := t.buffer[:0]
	for _, l := range logs {
		b = appendRecord(b, t.generation, begin, l)
	}
	if t.buffer = nil; cap(b) <= keptBuffer {
		t.buffer = b
	}
	return b
}

// StoreLog implements [raft.LogStore].
func (t *logTail) StoreLog(l *raft.Log) error { return t.StoreLogs([]*raft.Log{l}) }

// DeleteRange implements [raft.LogStore]. The file has no way to delete a record,
// so everything moves first. That is seldom: raft deletes after a snapshot, and
// when a new leader has other entries.
func (t *logTail) DeleteRange(from, to uint64) error {
	t.writeMu.Lock()
	defer t.writeMu.Unlock()
	if err := t.moveAllToBacking(); err != nil {
		return err
	}
	return t.backing.DeleteRange(from, to)
}

// GetLog implements [raft.LogStore].
func (t *logTail) GetLog(i uint64, l *raft.Log) error {
	t.mu.RLock()
	if n := len(t.logs); n > 0 && i >= t.logs[0].Index && i <= t.logs[n-1].Index {
		*l = *t.logs[i-t.logs[0].Index]
		t.mu.RUnlock()
		return nil
	}
	t.mu.RUnlock()
	return t.backing.GetLog(i, l)
}

// FirstIndex implements [raft.LogStore].
func (t *logTail) FirstIndex() (uint64, error) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	i, err := t.backing.FirstIndex()
	if err == nil && len(t.logs) > 0 && (i == 0 || t.logs[0].Index < i) {
		i = t.logs[0].Index
	}
	return i, err
}

// LastIndex implements [raft.LogStore].
func (t *logTail) LastIndex() (uint64, error) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	i, err := t.backing.LastIndex()
	if n := len(t.logs); err == nil && n > 0 {
		i = max(i, t.logs[n-1].Index)
	}
	return i, err
}

// close moves everything to the backing store, where an earlier version of the
// program would look for it.
func (t *logTail) close() error {
	t.writeMu.Lock()
	defer t.writeMu.Unlock()
	return errors.Join(t.moveAllToBacking(), t.records.Close(), t.headers.Close())
}

package raftstore

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/raftstore/fsm"
)

// The file of a tail: two slots for its header, then records. The slots are in
// blocks of their own, as the records of each write are in sectors of their
// own: a drive that loses power in a write may lose all of what it was writing.
const (
	slotSize     = 4096
	recordsBegin = 2 * slotSize // the first half
	sectorSize   = 512
	recordHeader = 8
	tailFamily   = "skeintl" // and one more byte for the version, at the file's very beginning
	tailMagic    = tailFamily + "2"
)

// layout is the arrangement of the file in one version of this program.
type layout struct {
	magic       string
	slotSize    int
	firstHalf   int // of the first half
	readRecords func(half []byte, gen uint64) ([]*raft.Log, error)
}

// Formats returns the newest formats of its files that this program reads, by their names. A file
// may be written in its newest as soon as the program has run.
func Formats() map[string]int {
	return map[string]int{"log": int(tailMagic[len(tailFamily)] - '0'), "log entries": fsm.Format, "snapshots": fsm.SnapshotFormat}
}

func newestLayout() layout { return layout{tailMagic, slotSize, recordsBegin, readRecords} }

// nextSector returns the first byte of a sector at or after at.
func nextSector(at int64) int64 { return (at + sectorSize - 1) / sectorSize * sectorSize }

func crcTable() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) } // made once by the library

// isNextEntry reports whether l may follow logs.
func isNextEntry(logs []*raft.Log, l *raft.Log) bool {
	return len(logs) == 0 || logs[len(logs)-1].Index+1 == l.Index
}

func encodeHeader(gen uint64) []byte { return newestLayout().encodeHeader(gen) }

func (l layout) encodeHeader(gen uint64) []byte {
	b := binary.LittleEndian.AppendUint64([]byte(l.magic), gen)
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, crcTable()))
}

// newestGeneration returns the generation in the newest header, and the slot of
// that.
func (l layout) newestGeneration(image []byte) (gen uint64, at int64, ok bool) {
	if len(image) < l.firstHalf {
		return 0, 0, false
	}
	for slot := range int64(2) {
		b := image[slot*int64(l.slotSize):]
		n := binary.LittleEndian.Uint64(b[len(l.magic):])
		if h := l.encodeHeader(n); string(b[:len(h)]) == string(h) && (!ok || n > gen) {
			gen, at, ok = n, slot, true
		}
	}
	return gen, at, ok
}

// readGenerations reads the entries of gen and of the generation after it. With an
// error it returns those before the damage.
func (l layout) readGenerations(image []byte, gen uint64) ([]*raft.Log, error) {
	half := (len(image) - l.firstHalf) / 2
	of := func(gen uint64) []byte { return image[l.firstHalf+int(gen%2)*half:][:half] }
	logs, err := l.readRecords(of(gen), gen)
	if err != nil {
		return logs, err
	}
	next, err := l.readRecords(of(gen+1), gen+1)
	if len(next) > 0 && (len(logs) == 0 || !isNextEntry(logs, next[0])) {
		return logs, fmt.Errorf("%w: no entry before %d", ErrDamaged, next[0].Index)
	}
	return append(logs, next...), err
}

// readRecords reads the entries of a generation from its half of the file, up to
// the first that is not whole. That one is the torn end of the last write, of
// which no caller was told that it is safe, or it is damaged. In the second case
// records of a later write may follow, which was begun only when this one was
// complete: that is the difference.
func readRecords(half []byte, gen uint64) ([]*raft.Log, error) {
	var logs []*raft.Log
	at, write := int64(0), int64(0)
	for {
		l, size := readRecord(half, at, write, gen)
		if l == nil {
			at, write = nextSector(at), nextSector(at)
			l, size = readRecord(half, at, write, gen)
		}
		if l == nil || !isNextEntry(logs, l) {
			break
		}
		logs = append(logs, l)
		at += size
	}
	for later := at; later < int64(len(half)); later += sectorSize {
		if l, _ := readRecord(half, later, later, gen); l != nil {
			return logs, fmt.Errorf("%w: entry %d is intact, but earlier data is not", ErrDamaged, l.Index)
		}
	}
	return logs, nil
}

// readRecord reads the record at at, which belongs to the write that began at
// write. It returns nil if there is none.
func readRecord(half []byte, at, write int64, gen uint64) (*raft.Log, int64) {
	if at+recordHeader >= int64(len(half)) {
		return nil, 0
	}
	rest := half[at:]
	n := int64(binary.LittleEndian.Uint32(rest))
	if n == 0 || n > int64(len(rest)-recordHeader) {
		return nil, 0
	}
	body := rest[recordHeader : recordHeader+n]
	if binary.LittleEndian.Uint32(rest[4:]) != recordChecksum(gen, write, body) {
		return nil, 0
	}
	return decodeLog(body), recordHeader + n
}

func recordChecksum(gen uint64, write int64, body []byte) uint32 {
	var g [16]byte
	binary.LittleEndian.PutUint64(g[:], gen)
	binary.LittleEndian.PutUint64(g[8:], uint64(write))
	return crc32.Update(crc32.Checksum(g[:], crcTable()), crcTable(), body)
}

func appendRecord(b []byte, gen uint64, write int64, l *raft.Log) []byte {
	start := len(b)
	b = append(b, make([]byte, recordHeader)...)
	b = binary.AppendUvarint(b, l.Index)
	b = binary.AppendUvarint(b, l.Term)
	b = append(b, byte(l.Type))
	at := int64(0)
	if !l.AppendedAt.IsZero() {
		at = l.AppendedAt.UnixNano()
	}
	b = binary.AppendVarint(b, at)
	b = binary.AppendUvarint(b, uint64(len(l.Extensions)))
	b = append(append(b, l.Extensions...), l.Data...)
	body := b[start+recordHeader:]
	binary.LittleEndian.PutUint32(b[start:], uint32(len(body)))
	binary.LittleEndian.PutUint32(b[start+4:], recordChecksum(gen, write, body))
	return b
}

// decodeLog returns nil if b is not an entry.
func decodeLog(b []byte) *raft.Log {
	l := &raft.Log{}
	take := func(n int) {
		if n <= 0 || n > len(b) {
			b = nil
			return
		}
		b = b[n:]
	}
	var n int
	l.Index, n = binary.Uvarint(b)
	take(n)
	l.Term, n = binary.Uvarint(b)
	take(n)
	if len(b) == 0 {
		return nil
	}
	l.Type = raft.LogType(b[0])
	take(1)
	at, n := binary.Varint(b)
	take(n)
	if at != 0 {
		l.AppendedAt = time.Unix(0, at)
	}
	size, n := binary.Uvarint(b)
	if take(n); n <= 0 || size > uint64(len(b)) {
		return nil
	}
	if size > 0 {
		l.Extensions = append([]byte(nil), b[:size]...)
	}
	l.Data = append([]byte(nil), b[size:]...)
	return l
}

package fsm

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"skein.dev/skein/api/role"
	"skein.dev/skein/api/store"
)

const (
	snapshotMagic = "skeinsnp"
	// SnapshotFormat is that of the snapshots which this program writes.
	SnapshotFormat = 2
	snapshotNoDue  = 1          // the format before: without the time at which an entry is due
	maxFrame       = MaxTxn * 2 // no field of a snapshot is longer
)

func isTooNew(err error) bool { return errors.Is(err, ErrTooNew) }

// Snapshot is a machine's whole state, which can be written while the machine goes
// on.
type Snapshot struct {
	state    *State
	dataHash uint64
	sessions sessions
}

// Snapshot captures the machine; it is the applying goroutine's to call. It
// fails on a frozen machine, whose state is older than its log.
func (m *Machine) Snapshot() (*Snapshot, error) {
	s := m.state.Load()
	if s.Frozen != nil {
		return nil, fmt.Errorf("snapshot of a frozen machine: %w", s.Frozen)
	}
	return &Snapshot{state: s, dataHash: m.dataHash, sessions: m.sessions.clone()}, nil
}

// Index returns the log index of the last entry in the snapshot.
func (s *Snapshot) Index() uint64 { return s.state.Index }

// Write writes the snapshot: magic, format, a header, the keys and values in key
// order, and the xxhash of all that.
func (s *Snapshot) Write(w io.Writer) error {
	sum := xxhash.New()
	out := bufio.NewWriterSize(io.MultiWriter(w, sum), 1<<16)
	head := append([]byte(snapshotMagic), SnapshotFormat)
	head = appendString(head, string(s.encodeHeader()))
	if _, err := out.Write(head); err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}
	var buf []byte
	var err error
	s.state.root.ascendFrom("", func(e *store.KeyValue) bool {
		buf = appendString(buf[:0], e.Key)
		buf = binary.AppendUvarint(buf, uint64(e.CreateRevision))
		buf = binary.AppendUvarint(buf, uint64(e.ModRevision))
		buf = binary.AppendUvarint(buf, uint64(e.TTL))
		buf = binary.AppendUvarint(buf, uint64(e.ExpiresAt))
		buf = appendString(buf, string(e.Value))
		_, err = out.Write(buf)
		return err == nil
	})
	if err == nil {
		err = out.Flush()
	}
	if err == nil {
		_, err = w.Write(binary.BigEndian.AppendUint64(nil, sum.Sum64()))
	}
	if err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}
	return nil
}

func (s *Snapshot) encodeHeader() []byte {
	st := s.state
	var b []byte
	for _, v := range []uint64{st.Index, uint64(st.rev), st.Hash, s.dataHash, uint64(st.Level), uint64(st.Clock), uint64(st.Compacted)} {
		b = binary.AppendUvarint(b, v)
	}
	b = appendString(b, st.Incarnation)
	b = binary.AppendUvarint(b, uint64(len(st.roles)))
	for _, r := range st.roles {
		b = appendString(appendString(b, string(r.Role)), r.Holder)
		b = binary.AppendUvarint(binary.AppendUvarint(b, r.Epoch), uint64(r.Revision))
	}
	b = binary.AppendUvarint(b, s.sessions.clock)
	b = binary.AppendUvarint(b, uint64(len(s.sessions.peers)))
	for _, name := range slices.Sorted(maps.Keys(s.sessions.peers)) {
		p := s.sessions.peers[name]
		b = appendString(b, name)
		b = binary.AppendUvarint(b, p.boot)
		b = binary.AppendUvarint(b, p.floor)
		b = binary.AppendUvarint(b, p.lastUsed)
		b = binary.AppendUvarint(b, uint64(len(p.done)))
		for _, seq := range slices.Sorted(maps.Keys(p.done)) {
			b = binary.AppendUvarint(b, seq)
		}
	}
	return binary.AppendUvarint(b, uint64(st.root.keyCount()))
}

// Restore replaces the machine's state by a snapshot, unless the machine has
// applied as much already: then it would only lose data that are known to be
// committed. After an error the machine is as before.
func (m *Machine) Restore(r io.Reader) error {
	in := &hashedReader{r: bufio.NewReaderSize(r, 1<<16), sum: xxhash.New()}
	magic := make([]byte, len(snapshotMagic)+1)
	if _, err := io.ReadFull(in, magic); err != nil {
		return fmt.Errorf("read snapshot: %w", err)
	}
	if string(magic[:len(snapshotMagic)]) != snapshotMagic {
		return fmt.Errorf("%w: not a snapshot", ErrMalformed)
	}
	f := magic[len(snapshotMagic)]
	if f != SnapshotFormat && f != snapshotNoDue {
		return fmt.Errorf("%w: snapshot format %d, have %d", ErrTooNew, f, SnapshotFormat)
	}
	head, err := in.readBytes()
	if err != nil {
		return fmt.Errorf("read snapshot header: %w", err)
	}
	st, seen, sum, count, err := readHeader(head, m.history.limits.FeatureLevel)
	if err != nil {
		return err
	}
	keyValues, got, err := readKeyValues(in, count, f)
	if err != nil {
		return err
	}
	if f == snapshotNoDue {
		for _, e := range keyValues {
			if e.TTL > 0 {
				e.ExpiresAt = st.Clock + e.TTL*int64(time.Second) // begins anew, as it did at each start then
			}
		}
	}
	want := in.sum.Sum64()
	var tail [8]byte
	if _, err := io.ReadFull(in.r, tail[:]); err != nil {
		return fmt.Errorf("read snapshot checksum: %w", err)
	}
	if binary.BigEndian.Uint64(tail[:]) != want || got != sum {
		return fmt.Errorf("%w: snapshot checksum", ErrMalformed)
	}
	if st.Index <= m.state.Load().Index {
		return nil
	}
	st.root = buildTree(keyValues)
	m.sessions = seen
	m.installState(st, sum)
	return nil
}

func readHeader(head []byte, newest uint32) (st *State, seen sessions, sum uint64, count int, err error) {
	d := reader{b: head}
	st = &State{Index: d.readUvarint()}
	st.rev, st.Hash, sum = store.Revision(d.readUvarint()), d.readUvarint(), d.readUvarint()
	level := d.readUvarint()
	st.Level, st.Clock, st.Compacted = uint32(level), int64(d.readUvarint()), store.Revision(d.readUvarint())
	st.Incarnation = string(d.readBytes())
	for range d.readCount(4) {
		st.roles = append(st.roles, Assigned{
			Assignment: role.Assignment{Role: role.Name(d.readBytes()), Holder: string(d.readBytes()), Epoch: d.readUvarint()},
			Revision:   store.Revision(d.readUvarint()),
		})
	}
	seen = newSessions()
	seen.clock = d.readUvarint()
	for range d.readCount(5) {
		name := string(d.readBytes())
		p := &session{boot: d.readUvarint(), floor: d.readUvarint(), lastUsed: d.readUvarint(), done: map[uint64]struct{}{}}
		for range d.readCount(1) {
			p.done[d.readUvarint()] = struct{}{}
		}
		seen.peers[name] = p
	}
	n := d.readUvarint()
	switch {
	case d.bad || len(d.b) > 0 || n > 1<<31-1 || st.rev < 1:
		return nil, seen, 0, 0, fmt.Errorf("%w: snapshot header", ErrMalformed)
	case level > uint64(newest):
		return nil, seen, 0, 0, fmt.Errorf("%w: feature level %d, have %d", ErrTooNew, level, newest)
	}
	return st, seen, sum, int(n), nil
}

func readKeyValues(in *hashedReader, count int, format byte) (keyValues []*store.KeyValue, sum uint64, err error) {
	keyValues = make([]*store.KeyValue, 0, min(count, 1<<16))
	last := ""
	for range count {
		key, kerr := in.readBytes()
		var n [4]uint64
		for i := range n {
			if i == 3 && format == snapshotNoDue {
				break
			}
			v, verr := binary.ReadUvarint(in)
			n[i], kerr = v, errors.Join(kerr, verr)
		}
		value, verr := in.readBytes()
		if err := errors.Join(kerr, verr); err != nil {
			return nil, 0, fmt.Errorf("read key of snapshot: %w", err)
		}
		e := &store.KeyValue{
			Key: string(key), Value: value,
			CreateRevision: store.Revision(n[0]), ModRevision: store.Revision(n[1]), TTL: int64(n[2]), ExpiresAt: int64(n[3]),
		}
		if e.Key <= last {
			return nil, 0, fmt.Errorf("%w: snapshot keys out of order", ErrMalformed)
		}
		last = e.Key
		sum += keyValueHash(e)
		keyValues = append(keyValues, e)
	}
	return keyValues, sum, nil
}

// hashedReader hashes the bytes that it reads.
type hashedReader struct {
	r   *bufio.Reader
	sum *xxhash.Digest
	one [1]byte
}

func (h *hashedReader) Read(p []byte) (int, error) {
	n, err := h.r.Read(p)
	_, _ = h.sum.Write(p[:n]) // never fails
	return n, err
}

func (h *hashedReader) ReadByte() (byte, error) {
	c, err := h.r.ReadByte()
	if err == nil {
		h.one[0] = c
		_, _ = h.sum.Write(h.one[:]) // never fails
	}
	return c, err
}

func (h *hashedReader) readBytes() ([]byte, error) {
	n, err := binary.ReadUvarint(h)
	if err != nil {
		return nil, err
	}
	if n > maxFrame {
		return nil, fmt.Errorf("%w: field of %d bytes", ErrMalformed, n)
	}
	b := make([]byte, n)
	_, err = io.ReadFull(h, b)
	return b, err
}

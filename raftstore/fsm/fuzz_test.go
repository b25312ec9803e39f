package fsm_test

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/cespare/xxhash/v2"

	"skein.dev/skein/api/store"
	"skein.dev/skein/raftstore/fsm"
)

// FuzzRestore reads any state of a backup, with a checksum that fits: it is refused and changes
// nothing, or it can be written and read again.
func FuzzRestore(f *testing.F) {
	write := func(tb testing.TB, m *fsm.Machine) []byte {
		tb.Helper()
		var out bytes.Buffer
		s, err := m.Snapshot()
		if err == nil {
			err = s.Write(&out)
		}
		if err != nil {
			tb.Fatal(err)
		}
		return out.Bytes()
	}
	m := fsm.New(fsm.Limits{})
	m.Apply(1, fsm.Encode(1, 1, fsm.EncodeCommand(fsm.Command{Assign: &fsm.Assign{Role: "r", Holder: "h"}}), fsm.EncodeRequest(fsm.Request{
		ID: fsm.RequestID{Peer: "x", Boot: 1, Seq: 3}, Txn: store.Txn{Ops: []store.Op{{Key: "/a", Value: []byte("v"), TTL: 3}, {Key: "/b", Value: []byte("w")}}},
	})))
	good := write(f, m)
	f.Add(good[:len(good)-8])
	f.Fuzz(func(t *testing.T, data []byte) {
		m := fsm.New(fsm.Limits{})
		before := m.State()
		if err := m.Restore(bytes.NewReader(binary.BigEndian.AppendUint64(bytes.Clone(data), xxhash.Sum64(data)))); err != nil {
			if m.State() != before {
				t.Fatalf("refused with %v, but changed", err)
			}
			return
		}
		first, again := write(t, m), fsm.New(fsm.Limits{})
		if err := again.Restore(bytes.NewReader(first)); err != nil || !bytes.Equal(write(t, again), first) {
			t.Fatalf("what was accepted does not read back: %v", err)
		}
	})
}

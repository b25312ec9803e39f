package raftstore

import (
	"bytes"
	"math"
	"testing"

	"github.com/hashicorp/raft"
)

// fiveEntries is a log of five entries of term 2, of which four are committed; the first is behind a snapshot.
type fiveEntries struct{}

func (fiveEntries) commitIndex() uint64 { return 4 }
func (fiveEntries) currentTerm() uint64 { return 2 }
func (fiveEntries) GetLog(index uint64, l *raft.Log) error {
	if index < 2 || index > 5 {
		return raft.ErrLogNotFound
	}
	*l = raft.Log{Index: index, Term: 2}
	return nil
}

func keysOf(seeds ...byte) entryKeys {
	return func() (keys [][]byte) {
		for _, s := range seeds {
			keys = append(keys, bytes.Repeat([]byte{s}, 32))
		}
		return keys
	}
}

func TestAWitnessCanOnlyPassOnWhatItWasGiven(t *testing.T) {
	const data = "what a client has written, long enough to hold a seal"
	sealed := func(by byte, index uint64, kind raft.LogType, edit func(*raft.Log)) *raft.Log {
		l, err := keysOf(by).sealEntry(&raft.Log{Index: index, Term: 2, Type: kind, Data: []byte(data)})
		if err != nil {
			t.Fatal(err)
		}
		if readable := bytes.Contains(l.Data, []byte(data)); readable != (kind == raft.LogConfiguration) {
			t.Errorf("an entry of type %v is readable: %t", kind, readable)
		}
		if edit != nil {
			edit(l)
		}
		return l
	}
	empty := func(index, term uint64) *raft.Log { return &raft.Log{Index: index, Term: term, Type: raft.LogNoop} }
	witness := raft.RPCHeader{ID: []byte("witness-1")}
	after := func(index uint64, entries ...*raft.Log) *raft.AppendEntriesRequest {
		return &raft.AppendEntriesRequest{RPCHeader: witness, Term: 3, PrevLogEntry: index, PrevLogTerm: 2, Entries: entries}
	}
	for _, row := range []struct {
		rule    string
		message any
		passes  bool
	}{
		{"entries, and the beginning of its term", after(5, sealed(1, 6, raft.LogCommand, nil), sealed(1, 7, raft.LogConfiguration, nil), empty(8, 3)), true},
		{"an entry under an older key", after(5, sealed(2, 6, raft.LogCommand, nil)), true},
		{"an entry that is committed already", after(2, sealed(1, 3, raft.LogCommand, nil)), true},
		{"its term in the place of what is not committed", after(4, empty(5, 3)), true},
		{"a request for a vote", &raft.RequestVoteRequest{RPCHeader: witness, Term: 3}, true},
		{"an entry of its own", after(5, &raft.Log{Index: 6, Term: 3, Data: []byte(data)}), false},
		{"a configuration of its own", after(5, &raft.Log{Index: 6, Term: 3, Type: raft.LogConfiguration, Data: []byte(data)}), false},
		{"a configuration that it has changed", after(5, sealed(1, 6, raft.LogConfiguration, func(l *raft.Log) { l.Data[0]++ })), false},
		{"an entry under another mesh's key", after(5, sealed(3, 6, raft.LogCommand, nil)), false},
		{"an entry at another index", after(5, sealed(1, 3, raft.LogCommand, func(l *raft.Log) { l.Index = 6 })), false},
		{"an entry in another term", after(5, sealed(1, 6, raft.LogCommand, func(l *raft.Log) { l.Term = 3 })), false},
		{"an entry as another type", after(5, sealed(1, 6, raft.LogCommand, func(l *raft.Log) { l.Type = raft.LogBarrier })), false},
		{"nothing in the place of a write", after(5, empty(6, 2), sealed(1, 7, raft.LogCommand, nil)), false},
		{"a write behind its own term", after(5, empty(6, 3), sealed(1, 7, raft.LogCommand, nil)), false},
		{"its term in the place of what is committed", after(3, empty(4, 3)), false},
		{"its term in the place of a snapshot", after(0, empty(1, 3)), false},
		{"a gap", after(5, empty(1005, 3)), false},
		{"the end of the indexes", after(math.MaxUint64, empty(0, 3)), false},
		{"no entry", after(5, nil), false},
		{"a snapshot", &raft.InstallSnapshotRequest{RPCHeader: witness, Term: 3}, false},
		{"another's name", &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ID: []byte("s1")}, Term: 3}, false},
		{"the end of the terms in a heartbeat", &raft.AppendEntriesRequest{RPCHeader: witness, Term: math.MaxUint64}, false},
		{"the end of the terms in an election", &raft.RequestVoteRequest{RPCHeader: witness, Term: math.MaxUint64}, false},
	} {
		err := witnessFilter{keysOf(1, 2), fiveEntries{}}.openMessage(row.message)
		if (err == nil) != row.passes {
			t.Errorf("%s: %v", row.rule, err)
		}
		if m, ok := row.message.(*raft.AppendEntriesRequest); ok && err == nil {
			for _, l := range m.Entries {
				if l.Type != raft.LogNoop && string(l.Data) != data {
					t.Errorf("%s: entry %d has %q", row.rule, l.Index, l.Data)
				}
			}
		}
	}
	term := uint64(math.MaxUint64)
	if err := (witnessFilter{log: fiveEntries{}}).checkReply("witness-1", nil, &term); err == nil || term != 0 {
		t.Errorf("the end of the terms in a reply: %v, term %d", err, term)
	}
}

func TestAWitnessMakesAndGetsNoCallWithData(t *testing.T) {
	for _, kind := range []callKind{callPropose, callReadIndex, callResign} {
		if isCallAllowed(kind, "witness-1", "s1") || isCallAllowed(kind, "s1", "witness-1") || !isCallAllowed(kind, "s1", "s2") {
			t.Errorf("call %d", kind)
		}
	}
}

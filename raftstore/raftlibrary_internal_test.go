package raftstore

// Each test here pins one behaviour of hashicorp/raft that the store relies on and the library does
// not promise. Decision 16 says what to do when one fails after an update.

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// discardingFSM accepts every command.
type discardingFSM struct{}

func (discardingFSM) Apply(*raft.Log) any                 { return nil }
func (discardingFSM) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.ErrUnsupported }
func (discardingFSM) Restore(io.ReadCloser) error         { return errors.ErrUnsupported }

// startPlainRaft starts the library alone, as voter "a" beside other. It holds no election by itself
// within an hour. The transport that it returns is other's, and is connected to "a".
func startPlainRaft(t *testing.T, other raft.ServerSuffrage, wrap func(raft.Transport) raft.Transport) (*raft.Raft, *raft.InmemTransport) {
	t.Helper()
	_, own := raft.NewInmemTransport("a")
	_, others := raft.NewInmemTransport("b")
	others.Connect("a", own)
	cfg := raft.DefaultConfig()
	cfg.LocalID, cfg.Logger = "a", newRaftLogger(slog.New(slog.DiscardHandler))
	cfg.HeartbeatTimeout, cfg.ElectionTimeout = time.Hour, time.Hour
	log, snapshots := raft.NewInmemStore(), raft.NewInmemSnapshotStore()
	servers := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}, {ID: "b", Address: "b", Suffrage: other}}}
	if err := raft.BootstrapCluster(cfg, log, log, snapshots, own, servers); err != nil {
		t.Fatal(err)
	}
	var transport raft.Transport = own
	if wrap != nil {
		transport = wrap(own)
	}
	r, err := raft.NewRaft(cfg, discardingFSM{}, log, log, snapshots, transport)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := r.Shutdown().Error(); err != nil {
			t.Error(err)
		}
		time.Sleep(time.Minute) // for raft's own timers
	})
	return r, others
}

// sendTimeoutNow sends "a" the message of a leader that hands over, without naming a sender.
func sendTimeoutNow(t *testing.T, from *raft.InmemTransport) {
	t.Helper()
	req := raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
	if err := from.TimeoutNow("a", "a", &req, &raft.TimeoutNowResponse{}); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
}

func TestRaftTakesTimeoutNowFromAnySender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, b := startPlainRaft(t, raft.Nonvoter, nil)
		sendTimeoutNow(t, b)
		if got := r.State(); got != raft.Leader {
			t.Errorf("the only voter is a %v", got)
		}
	})
}

func TestRaftCommitsByARequestWithoutEntriesOnlyWhatItHas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, b := startPlainRaft(t, raft.Voter, nil)
		send := func(req raft.AppendEntriesRequest) bool {
			req.RPCHeader, req.Term = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("b"), Addr: []byte("b")}, 2
			var resp raft.AppendEntriesResponse
			if err := b.AppendEntries("a", "a", &req, &resp); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			return resp.Success
		}
		send(raft.AppendEntriesRequest{PrevLogEntry: 1, PrevLogTerm: 1, Entries: []*raft.Log{{Index: 2, Term: 2}, {Index: 3, Term: 2}}})
		if send(raft.AppendEntriesRequest{PrevLogEntry: 4, PrevLogTerm: 2, LeaderCommitIndex: 4}) || r.CommitIndex() != 0 {
			t.Errorf("the push of an entry that it lacks was accepted: commit index %d", r.CommitIndex())
		}
		if !send(raft.AppendEntriesRequest{PrevLogEntry: 2, PrevLogTerm: 2, LeaderCommitIndex: 2}) || r.CommitIndex() != 2 {
			t.Errorf("after the push of entry 2 the commit index is %d", r.CommitIndex())
		}
		if got := r.LastIndex(); got != 3 {
			t.Errorf("the push cut the log at %d", got)
		}
	})
}

// failingTransport fails every AppendEntries request, and counts them as gatedTransport tells them apart.
type failingTransport struct {
	raft.Transport

	heartbeats, others atomic.Int64
}

func (f *failingTransport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (f *failingTransport) AppendEntries(_ raft.ServerID, _ raft.ServerAddress, req *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
	if req.PrevLogEntry == 0 && len(req.Entries) == 0 {
		f.heartbeats.Add(1)
	} else {
		f.others.Add(1)
	}
	return io.ErrUnexpectedEOF
}

func TestRaftPausesForSecondsAfterFailuresAndSendsEmptyHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &failingTransport{}
		_, b := startPlainRaft(t, raft.Nonvoter, func(own raft.Transport) raft.Transport { f.Transport = own; return f })
		sendTimeoutNow(t, b)
		time.Sleep(time.Hour)
		before := f.others.Load()
		time.Sleep(time.Minute)
		if got := f.others.Load() - before; got < 1 || got > 12 {
			t.Errorf("%d attempts in a minute, want one every 5 to 60 s: is gatedTransport still needed?", got)
		}
		if f.heartbeats.Load() == 0 {
			t.Error("no request looked like a heartbeat")
		}
	})
}

func TestRaftsFuturesHaveAShutdownChannel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := startPlainRaft(t, raft.Voter, nil)
		for _, f := range []raft.Future{
			r.Apply(nil, 0), r.Barrier(0), r.VerifyLeader(), r.AddVoter("c", "c", 0, 0), r.LeadershipTransfer(), r.Snapshot(),
		} {
			field := reflect.ValueOf(f).Elem().FieldByName("ShutdownCh")
			if !field.CanSet() || field.Type() != reflect.TypeFor[chan struct{}]() {
				t.Errorf("%T has no field ShutdownCh that can be set", f)
			}
		}
	})
}

func TestRaftIgnoresBytesAfterAConfiguration(t *testing.T) {
	want := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}, {ID: "b", Address: "b", Suffrage: raft.Nonvoter}}}
	keys := entryKeys(func() [][]byte { return [][]byte{make([]byte, 32)} })
	sealed, err := keys.sealEntry(&raft.Log{Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(want)})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, raft.DecodeConfiguration(sealed.Data)); diff != "" {
		t.Error(diff)
	}
}

func TestRaftsStoreSaysNotFoundOfAMissingKey(t *testing.T) {
	db, err := raftboltdb.NewBoltStore(filepath.Join(t.TempDir(), "raft.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if got, err := getUint64(db, []byte("missing")); got != 0 || err != nil {
		t.Errorf("got %d, %v", got, err)
	}
}

func TestRaftStillLogsTheMessagesThatAreSilenced(t *testing.T) {
	dir, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", "github.com/hashicorp/raft").Output()
	if err != nil {
		t.Fatalf("find raft's source: %v", err)
	}
	var source []byte
	for _, name := range []string{"raft.go", "replication.go"} {
		data, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), name))
		if err != nil {
			t.Fatal(err)
		}
		source = append(source, data...)
	}
	for _, start := range listRepeated() {
		if !bytes.Contains(source, []byte(`("`+start)) {
			t.Errorf("raft has no message that begins with %q", start)
		}
	}
}

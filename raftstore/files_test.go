package raftstore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
	"skein.dev/skein/raftstore"
	"skein.dev/skein/raftstore/storetest"
)

// run runs a store until the returned stop is called, which also closes it.
func run(t *testing.T, s *raftstore.Store) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := s.Run(ctx); err != nil {
			t.Errorf("run: %v", err)
		}
	})
	return sync.OnceFunc(func() {
		cancel()
		running.Wait()
		if err := s.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
}

func onFiles(t *testing.T, dir string) (*raftstore.Store, func()) {
	t.Helper()
	m := &loopback{ports: map[string]string{}}
	id, err := raftstore.ServerID(dir)
	if err != nil {
		t.Fatal(err)
	}
	s, err := raftstore.Open(raftstore.Config{
		Dir: dir, Name: "p", Address: "loopback", Bootstrap: true,
		Raft: m.network(t, "raft", id), PeerRPC: m.network(t, "link", id),
	})
	if err != nil {
		t.Fatal(err)
	}
	stop := run(t, s)
	t.Cleanup(stop)
	return s, stop
}

func TestRestartKeepsEverything(t *testing.T) {
	dir := t.TempDir()
	var last store.Revision
	var incarnation string
	var id member.ServerID
	for boot := range 4 {
		s, stop := onFiles(t, dir)
		if boot > 0 {
			if s.Local().Count("/k/", "") != boot*20 || s.Local().Revision() < last {
				t.Fatalf("boot %d: %d keys at %d before any quorum", boot, s.Local().Count("/k/", ""), s.Local().Revision())
			}
			if s.Incarnation() != incarnation || s.ServerID() != id {
				t.Fatalf("boot %d: another incarnation or server", boot)
			}
		}
		for i := range 20 {
			last = put(t, s, fmt.Sprintf("/k/%d-%d", boot, i), "v").Revision
		}
		id, incarnation = s.ServerID(), s.Incarnation()
		if boot == 1 { // the rest is restored from a snapshot and the log after it
			if err := s.Snapshot(); err != nil {
				t.Fatal(err)
			}
		}
		stop()
	}
}

func TestOnlyVoterLeadsAtOnce(t *testing.T) {
	s, err := raftstore.Open(raftstore.Config{
		Dir: t.TempDir(), Name: "p", Address: "loopback", Bootstrap: true,
		Raft:    (&loopback{ports: map[string]string{}}).network(t, "raft", "x"),
		PeerRPC: (&loopback{ports: map[string]string{}}).network(t, "link", "x"),
		// An election would outlast the test.
		Timing: raftstore.Timing{Heartbeat: time.Hour, Election: time.Hour, LeaderlessTimeout: time.Minute},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer run(t, s)()
	put(t, s, "/k", "v")
}

func TestDataDirectoryIsOnePeers(t *testing.T) {
	dir := t.TempDir()
	a, err := raftstore.ServerID(dir)
	if err != nil {
		t.Fatal(err)
	}
	if b, err := raftstore.ServerID(dir); err != nil || a != b {
		t.Errorf("id %s, then %s: %v", a, b, err)
	}
	s, stop := onFiles(t, dir)
	if s.ServerID() != a {
		t.Errorf("store has id %s, directory %s", s.ServerID(), a)
	}
	stop()
	if err := os.Remove(filepath.Join(dir, "server-id")); err != nil {
		t.Fatal(err)
	}
	if _, err := raftstore.ServerID(dir); err == nil || !strings.Contains(err.Error(), "server-id") {
		t.Errorf("a log without its id: %v", err)
	}
}

// fullDisk is a storage whose log takes nothing while full is set.
type fullDisk struct {
	raft.LogStore
	mu   sync.Mutex
	full bool
}

func (d *fullDisk) set(full bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.full = full
}

func (d *fullDisk) StoreLogs(l []*raft.Log) error {
	d.mu.Lock()
	full := d.full
	d.mu.Unlock()
	if full {
		return fmt.Errorf("write log: %w", syscall.ENOSPC)
	}
	return d.LogStore.StoreLogs(l)
}

func TestFullDiskIsAnErrorAndPasses(t *testing.T) {
	storage := storetest.Memory()
	disk := &fullDisk{LogStore: storage.Logs}
	storage.Logs = disk
	s := storetest.Open(t, storage)
	put(t, s, "/before", "v")
	disk.set(true)
	_, err := s.Propose(t.Context(), store.Txn{Ops: []store.Op{{Key: "/full", Value: []byte("v")}}})
	if !errors.Is(err, store.ErrNoSpace) {
		t.Errorf("write on a full disk: %v", err)
	}
	_, err = s.Current(t.Context())
	if o, ok := errors.AsType[*store.Outage](err); !ok || len(o.DiskFull) != 1 {
		t.Errorf("read on a full disk, which is the only voter's: %v", err)
	}
	if s.Local().Get("/before") == nil || s.Local().Get("/full") != nil {
		t.Error("local reads are wrong on a full disk")
	}
	disk.set(false)
	for errors.Is(err, store.ErrNoSpace) || errors.Is(err, store.ErrNoQuorum) { // until raft's next write has found space
		_, err = s.Propose(t.Context(), store.Txn{Ops: []store.Op{{Key: "/after", Value: []byte("v")}}})
	}
	if err != nil || s.Local().Get("/after") == nil {
		t.Errorf("write when there is space again: %v", err)
	}
}

// brokenSnapshots counts the snapshots that were begun, and takes none while it is broken.
type brokenSnapshots struct {
	raft.SnapshotStore

	broken atomic.Bool
	begun  atomic.Int32
}

func (b *brokenSnapshots) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, ci uint64, t raft.Transport) (raft.SnapshotSink, error) {
	b.begun.Add(1)
	if b.broken.Load() {
		return nil, syscall.ENOSPC
	}
	return b.SnapshotStore.Create(v, index, term, c, ci, t)
}

func TestASnapshotThatFailsIsTriedMoreAndMoreSeldom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		storage := storetest.Memory()
		snaps := &brokenSnapshots{SnapshotStore: storage.Snapshots}
		snaps.broken.Store(true)
		storage.Snapshots = snaps
		s, err := raftstore.Open(raftstore.Config{ServerID: "x", Name: "x", Bootstrap: true, Storage: storage, SnapshotBytes: 10})
		if err != nil {
			t.Fatal(err)
		}
		defer run(t, s)()
		put(t, s, "/k", "more than ten bytes")
		time.Sleep(10 * time.Minute)
		if n := snaps.begun.Load(); n < 5 || n > 15 {
			t.Errorf("begun %d times in ten minutes, want about nine", n)
		}
		snaps.broken.Store(false)
		time.Sleep(6 * time.Minute)
		if all, err := snaps.List(); err != nil || len(all) == 0 {
			t.Errorf("none was taken when there was room again: %v", err)
		}
	})
}

func TestClosedStoreSaysSo(t *testing.T) {
	s, err := raftstore.Open(raftstore.Config{ServerID: "x", Name: "x", Bootstrap: true, Storage: storetest.Memory()})
	if err != nil {
		t.Fatal(err)
	}
	stop := run(t, s)
	put(t, s, "/k", "v")
	w, err := s.Watch("/", false, s.Local().Revision())
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() {
		for {
			if _, _, err := w.Next(context.Background(), true); err != nil {
				ended <- err
				return
			}
		}
	}()
	stop()
	if err := <-ended; !errors.Is(err, store.ErrClosed) {
		t.Errorf("watch: %v", err)
	}
	if _, err := s.Propose(t.Context(), store.Txn{Ops: []store.Op{{Key: "/k"}}}); !errors.Is(err, store.ErrClosed) {
		t.Errorf("propose: %v", err)
	}
	if _, err := s.Current(t.Context()); !errors.Is(err, store.ErrClosed) {
		t.Errorf("read: %v", err)
	}
	if err := s.Wait(t.Context(), 1<<40); !errors.Is(err, store.ErrClosed) {
		t.Errorf("wait: %v", err)
	}
}

func TestQueueIsBounded(t *testing.T) {
	// Nobody leads: without Bootstrap an empty peer waits to be added.
	s, err := raftstore.Open(raftstore.Config{ServerID: "x", Name: "x", Storage: storetest.Memory(), Queue: 8})
	if err != nil {
		t.Fatal(err)
	}
	stop := run(t, s)
	var all sync.WaitGroup
	var mu sync.Mutex
	got := map[string]int{}
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	for range 20 {
		all.Go(func() {
			_, err := s.Propose(ctx, store.Txn{Ops: []store.Op{{Key: "/k"}}})
			mu.Lock()
			defer mu.Unlock()
			switch {
			case errors.Is(err, store.ErrOverloaded):
				got["overloaded"]++
			case errors.Is(err, store.ErrNoQuorum) && !errors.Is(err, store.ErrUnknown):
				got["no quorum"]++
			default:
				t.Errorf("got %v", err)
			}
		})
	}
	all.Wait()
	if got["overloaded"] != 12 || got["no quorum"] != 8 {
		t.Errorf("got %v", got)
	}
	stop()
}

// The machine would skip such an entry, and the write with it.
func TestAnOlderEntryThatIsDamagedIsNotSkipped(t *testing.T) {
	dir := t.TempDir()
	s, stop := onFiles(t, dir)
	put(t, s, "/k", "as it was written")
	put(t, s, "/later", "v")
	stop()
	path := filepath.Join(dir, "raft.db")
	image, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, bytes.ReplaceAll(image, []byte("as it was written"), []byte("as it has rotted.")), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	s, err = raftstore.Open(raftstore.Config{Dir: dir, Name: "p"})
	if !errors.Is(err, raftstore.ErrDamaged) {
		t.Fatalf("open: %v, and the key is %v", errors.Join(err, s.Close()), s.Local().Get("/k"))
	}
	if err := raftstore.Salvage(dir); err != nil { // the operator accepts the loss
		t.Fatal(err)
	}
	if s, _ = onFiles(t, dir); s.Local().Get("/k") != nil || s.Local().Get("/later") == nil {
		t.Errorf("afterwards: %v, %v", s.Local().Get("/k"), s.Local().Get("/later"))
	}
}

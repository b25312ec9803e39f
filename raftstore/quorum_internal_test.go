package raftstore

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
)

// openWithoutQuorum returns the store of peer a, one of three voters, which reaches neither
// of the others.
func openWithoutQuorum(t *testing.T) *Store {
	t.Helper()
	logs, snaps := raft.NewInmemStore(), raft.NewInmemSnapshotStore()
	c, err := Config{
		ServerID: "a", Name: "peer-a", Log: slog.New(slog.DiscardHandler),
		Storage: &Storage{Logs: logs, Stable: logs, Snapshots: snaps, Close: func() error { return nil }},
	}.withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	_, trans := raft.NewInmemTransport(raftAddress("a", "there"))
	var servers []raft.Server
	for _, id := range []member.ServerID{"a", "b", "c"} {
		servers = append(servers, raft.Server{ID: raft.ServerID(id), Address: raftAddress(id, "there")})
	}
	if err := raft.BootstrapCluster(c.raftConfig(), logs, logs, snaps, trans, raft.Configuration{Servers: servers}); err != nil {
		t.Fatal(err)
	}
	s, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	s.SetMembers([]Member{{ServerID: "a", Name: "peer-a"}, {ServerID: "b", Name: "peer-b"}, {ServerID: "c", Name: "peer-c"}})
	return s
}

func TestAVoterWithoutARecordIsNamedByItsServerID(t *testing.T) {
	m := newMembership(Member{ServerID: "a", Name: "peer-a"})
	m.known["b"] = Member{ServerID: "b", Dead: true, Leaving: true}
	if got := m.nameOrID("b"); got != "b" {
		t.Errorf("got %q, want b", got)
	}
}

func TestUsersLearnWhichPeersKeepThemWaiting(t *testing.T) {
	for _, c := range []struct {
		rule   string
		others map[member.ServerID]Condition // those that answer
		want   string
		inVain bool
	}{
		{
			"two voters are away", nil,
			"no quorum: peer-b and peer-c do not answer (2 of 3 voters are needed)", true,
		},
		{
			"one is away and one has a full disk",
			map[member.ServerID]Condition{"c": {Full: true}},
			"no quorum: peer-b does not answer, and the disk of peer-c is full (2 of 3 voters are needed)", true,
		},
		{
			"a majority answers and will elect a leader",
			map[member.ServerID]Condition{"b": {}},
			"no quorum: the voters have not elected a leader yet", false,
		},
	} {
		t.Run(c.rule, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := openWithoutQuorum(t)
				defer func() {
					if err := s.Close(); err != nil {
						t.Error(err)
					}
				}()
				q := s.quorum
				q.ask = func(_ context.Context, id member.ServerID) (Condition, bool) {
					one, answers := c.others[id]
					return one, answers || id == "a"
				}
				ctx, cancel := context.WithCancel(t.Context())
				var checks sync.WaitGroup
				defer checks.Wait()
				defer cancel()
				checks.Go(func() { q.run(ctx) })

				start := time.Now()
				if o := q.knownOutage(start); o != nil {
					t.Errorf("refused at once: %v; a voter that restarts is waited for", o)
				}
				time.Sleep(time.Second)
				if err := q.noQuorumError(); err.Error() != c.want || !errors.Is(err, store.ErrNoQuorum) {
					t.Errorf("got %q, want %q", err, c.want)
				}
				time.Sleep(10 * time.Second)
				_ = q.knownOutage(start) // asks the voters again
				time.Sleep(time.Second)
				if o := q.knownOutage(start); (o != nil) != c.inVain {
					t.Errorf("after eleven seconds: %v, want refusal %v", o, c.inVain)
				}
				// What was found out for this request may be over for the next one.
				if o := q.knownOutage(time.Now()); o != nil {
					t.Errorf("a later request is refused by an older check: %v", o)
				}
			})
		})
	}
}

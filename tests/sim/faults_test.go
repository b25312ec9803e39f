package sim_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
	"skein.dev/skein/raftstore/fsm"
)

// A leader that loses its power closes no connection: requests that were sent to it get no
// reply. They must not wait for longer than it takes to elect another.
func TestLeaderWithoutPowerHoldsUpNobody(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		for round := range 50 {
			time.Sleep(5 * time.Second)
			l := m.leader()
			m.fabric.setLatency(5 * time.Millisecond) // many messages are in flight
			var writers sync.WaitGroup
			var off atomic.Int64 // when the power went, as Unix nanoseconds
			for w := range 8 {
				writers.Go(func() {
					for n := 0; off.Load() == 0; n++ {
						if _, err := m.peers[(l+1+w%2)%3].running().Current(t.Context()); err != nil {
							t.Errorf("read: %v", err)
						}
						m.put(t, (l+1+w%2)%3, fmt.Sprintf("/k/%d", w), fmt.Sprint(round, n))
					}
					if took := time.Since(time.Unix(0, off.Load())); took > 2*time.Second {
						t.Errorf("round %d: a read and a write took %v", round, took)
					}
				})
			}
			time.Sleep(time.Second)
			m.cutPower(l)
			off.Store(time.Now().UnixNano())
			writers.Wait()
			m.startPeer(l)
			m.fabric.setLatency(200 * time.Microsecond)
			m.waitForAgreement()
		}
	})
}

// A follower that hangs holds up the messages that a leader still has for it. A peer that
// loses the leadership and gets it back meanwhile answers reads at once.
func TestLeaderThatComesBackAnswersThoughAPeerHangs(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		time.Sleep(3 * time.Second)
		a := m.leader()
		b, hung := (a+1)%3, (a+2)%3
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		m.fabric.split([]member.ServerID{m.peers[hung].id}, withoutID(m.ids(), m.peers[hung].id), false)
		var writer sync.WaitGroup
		writer.Go(func() {
			for ctx.Err() == nil {
				_, _ = m.peers[a].running().Propose(ctx, store.Txn{Ops: []store.Op{{Key: "/k", Value: []byte("v")}}})
			}
		})
		time.Sleep(2 * time.Second) // it has missed too much to be the next leader
		for _, from := range []int{a, b} {
			if err := m.peers[from].running().TransferLeadership(); err != nil {
				t.Fatal(err)
			}
			for m.leader() == from || m.leader() < 0 {
				time.Sleep(time.Millisecond)
			}
		}
		if m.leader() != a {
			t.Fatalf("peer %d leads, want %d", m.leader(), a)
		}
		read, stop := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer stop()
		if _, err := m.peers[a].running().Current(read); err != nil {
			t.Errorf("read of the leader that came back: %v", err)
		}
		cancel()
		writer.Wait()
	})
}

func TestTTLGoesOnUnderANewLeader(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		_, err := m.peers[0].running().Propose(t.Context(), store.Txn{Ops: []store.Op{{Key: "/event", Value: []byte("x"), TTL: 300}}})
		if err != nil {
			t.Fatal(err)
		}
		for range 4 {
			if m.peers[0].running().Local().Get("/event") == nil {
				t.Fatal("gone before its time")
			}
			time.Sleep(70 * time.Second)
			l := m.leader()
			if err := m.peers[l].running().TransferLeadership(); err != nil {
				t.Fatal(err)
			}
			m.waitUntil("another leader", func() bool { return m.leader() >= 0 && m.leader() != l })
		}
		time.Sleep(30 * time.Second)
		if m.peers[0].running().Local().Get("/event") != nil {
			t.Error("still there after its time")
		}
	})
}

// Two machines die within a second: one voter, whose death is known first, and
// the spare that would take its place. The majority of the voters lives.
func TestSpareThatDiesWithAVoterTakesNoQuorum(t *testing.T) {
	scenario(t, 5, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		time.Sleep(3 * time.Second)
		l := m.leader()
		voter, spares := -1, []int(nil)
		voters := m.peers[l].running().Status().Voters
		for i, p := range m.peers {
			switch {
			case !slices.Contains(voters, p.id):
				spares = append(spares, i)
			case i != l:
				voter = i
			}
		}
		m.killPeer(voter)
		m.killPeer(spares[0])
		m.peers[voter].dead = true
		m.sendMembers()
		time.Sleep(10 * time.Second)
		m.put(t, l, "/k", "v")
		m.waitUntil("the other spare votes", func() bool {
			now := m.peers[l].running().Status().Voters
			return len(now) == 3 && slices.Contains(now, m.peers[spares[1]].id)
		})
	})
}

// A voter whose machine lives, but whose daemon says nothing, holds its place
// for longer than a planned stop may take, and for less than a minute.
func TestSilentVoterIsReplacedAfterAMinute(t *testing.T) {
	scenario(t, 4, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		time.Sleep(3 * time.Second)
		l := m.leader()
		voters := m.peers[l].running().Status().Voters
		silent := slices.IndexFunc(m.peers, func(p *peer) bool { return p != m.peers[l] && slices.Contains(voters, p.id) })
		m.fabric.split([]member.ServerID{m.peers[silent].id}, withoutID(m.ids(), m.peers[silent].id), false)
		time.Sleep(45 * time.Second)
		if now := m.peers[l].running().Status().Voters; !slices.Contains(now, m.peers[silent].id) {
			t.Errorf("after 45 s the voters are %v", now)
		}
		time.Sleep(15 * time.Second)
		if now := m.peers[l].running().Status().Voters; len(now) != 3 || slices.Contains(now, m.peers[silent].id) {
			t.Errorf("after a minute the voters are %v", now)
		}
		m.fabric.heal()
		m.waitForAgreement()
	})
}

// A disk that is not mounted, and one that is empty: the founder's and another
// voter's. Neither founds a cluster of its own, nor votes with its old id.
func TestLostDataAreTheMeshsNoMore(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		for i := range m.peers {
			for n := range 20 {
				m.put(t, n%3, fmt.Sprintf("/k/%d/%d", i, n), "v")
			}
			m.replaceServer(i)
			m.waitUntil("it votes as a new server", func() bool {
				now := m.peers[i].running().Status().Voters
				return len(now) == 3 && slices.Contains(now, m.peers[i].id)
			})
			m.waitForAgreement()
			if got := m.peers[i].running().Local().Count("/k/", ""); got != 20*(i+1) {
				t.Errorf("%d keys on %s, want %d", got, m.peers[i].id, 20*(i+1))
			}
			m.put(t, i, "/through", "it") // its requests are no duplicates of its former self
		}
	})
}

// A peer whose data differ is found out, ends, and comes back with the mesh's.
func TestPeerWithWrongDataIsGivenUp(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		for n := range 10 {
			m.put(t, 0, "/k", fmt.Sprint(n))
		}
		m.waitForAgreement()
		i := (m.leader() + 1) % 3
		m.stopPeer(i)
		logs := m.peers[i].platter.store
		last, _ := logs.LastIndex()
		var l raft.Log
		for ; l.Type != raft.LogCommand || l.Data == nil; last-- {
			if err := logs.GetLog(last, &l); err != nil {
				t.Fatal(err)
			}
		}
		l.Data = fsm.Encode(1, 0, fsm.EncodeRequest(fsm.Request{
			ID: fsm.RequestID{Peer: "nobody", Boot: 1}, Txn: store.Txn{Ops: []store.Op{{Key: "/k", Value: []byte("wrong")}}},
		}))
		if err := logs.StoreLog(&l); err != nil {
			t.Fatal(err)
		}
		m.startPeer(i)
		p := m.peers[i]
		m.waitUntil("the store has ended", func() bool {
			p.mu.Lock()
			defer p.mu.Unlock()
			return p.dataLost
		})
		if p.running().Verified() {
			t.Error("its wrong data count as verified")
		}
		m.replaceServer(i)
		m.waitForAgreement()
		if e := p.running().Local().Get("/k"); string(e.Value) != "9" {
			t.Errorf("it shows %s, want 9", e.Value)
		}
	})
}

// A peer that was away for long gets a snapshot while it runs, and watches on it
// end: they would miss what lies between.
func TestSnapshotIsInstalledOnALivePeer(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		i := (m.leader() + 1) % 3
		away := m.peers[i].running()
		w, err := away.Watch("/k/", false, away.Local().Revision())
		if err != nil {
			t.Fatal(err)
		}
		m.fabric.split([]member.ServerID{m.peers[i].id}, withoutID(m.ids(), m.peers[i].id), false)
		for n := range 300 {
			m.put(t, (i+1)%3, fmt.Sprintf("/k/%d", n), "v")
			time.Sleep(50 * time.Millisecond)
		}
		m.fabric.heal()
		m.waitForAgreement()
		if got := away.Local().Count("/k/", ""); got != 300 {
			t.Errorf("%d keys, want 300", got)
		}
		if _, _, err := w.Next(t.Context(), true); !errors.Is(err, store.ErrCompacted) {
			t.Errorf("watch over the snapshot: %v, want that history is gone", err)
		}
		m.put(t, i, "/through", "it")
	})
}

// The first write after a long cut waits for the leader as any other does.
func TestWriteRightAfterACutWaitsForTheLeader(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		for n := range 10 {
			i := (m.leader() + 1) % 3
			m.fabric.split([]member.ServerID{m.peers[i].id}, withoutID(m.ids(), m.peers[i].id), false)
			time.Sleep(20 * time.Second)
			m.fabric.heal()
			m.put(t, i, "/k", fmt.Sprint(n))
			m.waitForAgreement()
		}
	})
}

// An upgrade goes from peer to peer: what only the new program knows is used when the last has
// it, and a peer that comes back with the old one then keeps what it has.
func TestNewFeaturesWaitForTheLastPeerWithAnOldProgram(t *testing.T) {
	const before, after = fsm.MaxLevel, fsm.MaxLevel + 1
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		levels := func() (all []uint32) {
			for _, p := range m.peers {
				all = append(all, p.running().Status().FeatureLevel)
			}
			return all
		}
		m.waitUntil("all use what all know", func() bool { return slices.Equal(levels(), []uint32{before, before, before}) })
		for i, p := range m.peers {
			time.Sleep(time.Minute)
			if got := levels(); slices.Max(got) != before {
				t.Errorf("%d of 3 peers have the new program, and the mesh uses feature level %v", i, got)
			}
			m.stopPeer(i)
			p.featureLevel = after
			p.onTrial.Store(i == 2)
			m.startPeer(i)
			m.put(t, i, "/k", fmt.Sprint(i))
			m.waitForAgreement()
		}
		time.Sleep(time.Minute)
		if got := levels(); slices.Max(got) != before {
			t.Errorf("the last peer may still go back, and the mesh uses feature level %v", got)
		}
		m.peers[2].onTrial.Store(false)
		m.waitUntil("all use what is new", func() bool { return slices.Equal(levels(), []uint32{after, after, after}) })
		m.stopPeer(2)
		m.peers[2].featureLevel = before
		m.put(t, 0, "/k", "new")
		m.startPeer(2)
		old := m.peers[2].running()
		m.waitUntil("the old program knows that it is too old", func() bool { return old.Status().Frozen != "" })
		if len(m.peers[0].running().Status().Diverged) > 0 {
			t.Error("its data count as wrong")
		}
		m.stopPeer(2)
		m.peers[2].featureLevel = after
		m.startPeer(2)
		m.waitForAgreement()
	})
}

// A program that is older than its log, after a step back in versions, shows
// what it can and else keeps still: it must not fill its disk with commands that
// it does not apply, nor its processor with reads that fail.
func TestFrozenPeerKeepsStill(t *testing.T) {
	scenario(t, 1, 1, func(t *testing.T, m *mesh) {
		t.Helper()
		m.put(t, 0, "/k", "v")
		m.stopPeer(0)
		logs := m.peers[0].platter.store
		last, _ := logs.LastIndex()
		var l raft.Log
		if err := logs.GetLog(last, &l); err != nil {
			t.Fatal(err)
		}
		l.Index, l.Type = last+1, raft.LogCommand
		l.Data = fsm.Encode(fsm.MaxLevel+1, 0)
		if err := logs.StoreLog(&l); err != nil {
			t.Fatal(err)
		}
		m.startPeer(0)
		s := m.peers[0].running()
		m.waitUntil("it knows that it is too old", func() bool { return s.Status().Frozen != "" })
		time.Sleep(time.Hour)
		if st := s.Status(); st.Entries > 10 || st.Verified {
			t.Errorf("%d entries in an idle hour, verified %v", st.Entries, st.Verified)
		}
		if s.Local().Get("/k") == nil {
			t.Error("it shows nothing")
		}
	})
}

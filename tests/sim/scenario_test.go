package sim_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/store"
	"skein.dev/skein/raftstore"
)

// scenario starts n peers in a bubble, waits for their voters, and runs do.
func scenario(t *testing.T, n, voters int, do func(t *testing.T, m *mesh)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t, 7, n)
		defer m.stopAll()
		for i := range m.peers {
			m.startPeer(i)
		}
		if voters != m.votersOf(n) {
			m.changeMostVoters(voters)
		}
		m.waitForVoters(voters, n)
		do(t, m)
	})
}

func (m *mesh) put(t *testing.T, i int, key, value string) store.Result {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	res, err := m.peers[i].running().Propose(ctx, store.Txn{Ops: []store.Op{{Key: key, Value: []byte(value)}}})
	if err != nil || !res.Succeeded {
		t.Fatalf("put %s on %s: held %v, %v", key, m.peers[i].id, res.Succeeded, err)
	}
	return res
}

func TestTwoPeersKeepOneVoter(t *testing.T) {
	scenario(t, 2, 1, func(_ *testing.T, m *mesh) {
		time.Sleep(10 * time.Second)
		m.waitForVoters(1, 2)
	})
}

func TestFivePeersHaveAsManyVotersAsIsSet(t *testing.T) {
	scenario(t, 5, 5, func(t *testing.T, m *mesh) {
		t.Helper()
		for _, most := range []int{3, 1, 5, 0} {
			m.changeMostVoters(most)
			m.waitForVoters(m.votersOf(5), 5)
			m.put(t, most%5, "/k", "v")
		}
	})
}

// Of five voters any two may be lost at once; then the others are three voters, and may
// lose one more.
func TestThreeOfFivePeersMayBeLostOneAfterTheOther(t *testing.T) {
	scenario(t, 5, 5, func(t *testing.T, m *mesh) {
		t.Helper()
		time.Sleep(3 * time.Second)
		lost := 0
		for _, together := range []int{2, 1} {
			for range together {
				m.cutPower(m.leader())
				m.waitUntil("another leader", func() bool { return m.leader() >= 0 })
			}
			for _, p := range m.peers {
				p.mu.Lock()
				p.dead = p.store == nil
				p.mu.Unlock()
			}
			m.sendMembers()
			lost += together
			m.put(t, m.leader(), "/k", fmt.Sprint(lost))
			m.waitForVoters(3, 5)
		}
	})
}

// A follower shows a lone write within a round trip or two; raft alone would
// let it wait for 50 to 100 ms.
func TestLoneWriteIsPushedToFollowers(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		m.put(t, 0, "/warm", "x")
		time.Sleep(3 * time.Second)
		l := m.leader()
		for n := range 20 {
			time.Sleep(time.Second)
			rev := m.put(t, l, "/k", fmt.Sprint(n)).Revision
			begin := time.Now()
			for i, p := range m.peers {
				if err := p.running().Wait(t.Context(), rev); err != nil {
					t.Fatal(err)
				}
				if took := time.Since(begin); took > 10*time.Millisecond {
					t.Errorf("write %d: peer %d shows it %v after the leader", n, i, took)
				}
			}
		}
	})
}

func TestDeadLeaderIsReplacedWithinTwoSeconds(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		for round := range 10 {
			time.Sleep(5 * time.Second)
			l := m.leader()
			other := (l + 1) % 3
			w, err := m.peers[other].running().Watch("/k", false, m.peers[other].running().Local().Revision())
			if err != nil {
				t.Fatal(err)
			}
			m.killPeer(l)
			died := time.Now()
			m.put(t, other, "/k", fmt.Sprint(round))
			if took := time.Since(died); took > 2*time.Second {
				t.Errorf("round %d: the next write took %v", round, took)
			}
			events, _, err := w.Next(t.Context(), true)
			if err != nil || len(events) != 1 {
				t.Errorf("watch over the change of leader: %v, %v", events, err)
			}
			m.startPeer(l)
			m.waitForAgreement()
		}
	})
}

// A second election deposes the winner of the first, with the writes that it has taken. Raft's own
// timers may cause one now and then.
func TestADeadLeaderCostsOneElection(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		const rounds = 8
		readTerm := func() uint64 { return m.peers[m.leader()].running().Status().Term }
		first := readTerm()
		m.fabric.setLatency(5 * time.Millisecond) // slower than the disks: a second TimeoutNow comes after the vote
		for range rounds {
			for _, p := range m.peers {
				p.drive.setSync(time.Millisecond)
			}
			l := m.leader()
			m.killPeer(l)
			time.Sleep(3 * time.Second) // simulated: for the election, and for a second one if there is any
			m.startPeer(l)
			m.waitForAgreement()
		}
		if got := readTerm() - first; got > rounds+3 {
			t.Errorf("%d deaths cost %d terms", rounds, got)
		}
	})
}

func TestPlannedRestartHandsOver(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		time.Sleep(3 * time.Second)
		l := m.leader()
		begun := time.Now()
		m.stopPeer(l)
		m.put(t, (l+1)%3, "/k", "x")
		if took := time.Since(begun); took > 500*time.Millisecond {
			t.Errorf("the write after a planned stop took %v", took)
		}
	})
}

func TestCutOffPeerRefusesButShowsWhatItHas(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		rev := m.put(t, 0, "/k", "old").Revision
		m.waitForAgreement()
		l := m.leader()
		cut := m.peers[l]
		m.fabric.split([]member.ServerID{cut.id}, withoutID(m.ids(), cut.id), false)
		other := m.peers[(l+1)%3].running()
		if err := other.Wait(t.Context(), rev); err != nil {
			t.Fatal(err)
		}
		m.put(t, (l+1)%3, "/k", "new")
		if _, err := cut.running().Current(t.Context()); !errors.Is(err, store.ErrNoQuorum) {
			t.Errorf("linearizable read: %v", err)
		}
		_, err := cut.running().Propose(t.Context(), store.Txn{Ops: []store.Op{{Key: "/k", Value: []byte("lost")}}})
		if !errors.Is(err, store.ErrNoQuorum) {
			t.Errorf("write: %v", err)
		}
		if e := cut.running().Local().Get("/k"); string(e.Value) != "old" {
			t.Errorf("local read: %s", e.Value)
		}
		m.fabric.heal()
		m.waitForAgreement()
		if v, err := cut.running().Current(t.Context()); err != nil || string(v.Get("/k").Value) != "new" {
			t.Errorf("healed: %v", err)
		}
	})
}

// Raft's own VerifyLeader would count the two non-voters for a majority.
func TestLeaderCutFromTheVotersCannotRead(t *testing.T) {
	scenario(t, 5, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		m.put(t, 0, "/k", "old")
		m.waitForAgreement()
		l := m.leader()
		leader := m.peers[l].running()
		var others []member.ServerID
		for _, id := range leader.Status().Voters {
			if id != m.peers[l].id {
				others = append(others, id)
			}
		}
		m.fabric.split([]member.ServerID{m.peers[l].id}, others, false)
		for range 10 {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			_, err := leader.Current(ctx)
			cancel()
			if !errors.Is(err, store.ErrNoQuorum) {
				t.Fatalf("read of a leader that reaches no other voter: %v", err)
			}
		}
	})
}

// One peer of three, restarted alone, shows what it knew to be committed, and
// that it has not verified it.
func TestPeerRestartedAloneHasItsState(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		for n := range 50 {
			m.put(t, n%3, fmt.Sprintf("/k/%d", n), "v")
		}
		m.waitForAgreement()
		for i := range m.peers {
			m.killPeer(i)
		}
		for i := range m.peers { // the power returns, and fails as soon as one leads
			m.startPeer(i)
		}
		m.waitUntil("a leader", func() bool { return m.leader() >= 0 })
		time.Sleep(10 * time.Millisecond)
		for i := range m.peers {
			m.killPeer(i)
		}
		m.startPeer(1)
		time.Sleep(20 * time.Second)
		s := m.peers[1].running()
		if got := s.Local().Count("/k/", ""); got < 49 { // the last commit index is written with the next entry
			t.Errorf("%d of 50 keys after a restart without quorum", got)
		}
		if s.Verified() {
			t.Error("verified without quorum")
		}
		m.startPeer(0)
		m.put(t, 1, "/after", "v") // two replicas can agree before the new leader has committed anything
		if got := s.Local().Count("/k/", ""); got != 50 {
			t.Errorf("%d of 50 keys with quorum", got)
		}
	})
}

func TestDeadVoterIsReplacedByASpare(t *testing.T) {
	scenario(t, 4, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		time.Sleep(3 * time.Second)
		l := m.leader()
		voters := m.peers[l].running().Status().Voters
		for i, p := range m.peers {
			if i != l && p.id == voters[2] || (voters[2] == m.peers[l].id && p.id == voters[1]) {
				m.killPeer(i)
				p.dead = true
				m.sendMembers()
				m.waitUntil("the dead peer votes no more", func() bool {
					st := m.peers[l].running().Status()
					return len(st.Voters) == 3 && len(st.Nonvoters) == 1 && st.Nonvoters[0] == p.id
				})
				return
			}
		}
		t.Fatal("no voter to kill")
	})
}

func TestLeavingPeerIsRemovedAndNoLongerHeard(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		l := m.leader()
		var all []raftstore.Member
		for i, p := range m.peers {
			all = append(all, raftstore.Member{ServerID: p.id, Name: p.name, Address: p.address, Leaving: i == l})
		}
		for _, p := range m.peers {
			p.running().SetMembers(all)
		}
		m.waitUntil("the leader that leaves is gone", func() bool {
			now := m.leader()
			if now < 0 || now == l {
				return false
			}
			st := m.peers[now].running().Status()
			return len(st.Voters) == 1 && len(st.Nonvoters) == 1
		})
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, err := m.peers[l].running().Propose(ctx, store.Txn{Ops: []store.Op{{Key: "/k", Value: []byte("x")}}})
		if err == nil {
			t.Error("a removed peer could write")
		}
		m.put(t, (l+1)%3, "/k", "y")
	})
}

// Roles are spread, move when their holder dies or hangs, and the old
// holder's fence is worth nothing then.
func TestRolesMoveFromTheDeadAndTheHung(t *testing.T) {
	for _, loss := range []string{"hangs", "loses its power", "leads the store and loses its power"} {
		t.Run("the holder "+loss, func(t *testing.T) {
			scenario(t, 3, 3, func(t *testing.T, m *mesh) {
				t.Helper()
				var hung atomic.Value // the name of the peer that hangs
				hung.Store("")
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				for _, p := range m.peers {
					go p.reportProgress(ctx, func() bool { return hung.Load() == string(p.name) })
				}
				var worst time.Duration
				for range 5 {
					time.Sleep(45 * time.Second) // until all may have roles again
					i := m.moveScheduler(loss == "leads the store and loses its power", &hung)
					was := m.schedulerAssignment()
					if loss == "hangs" {
						hung.Store(was.Holder)
					} else {
						m.cutPower(i)
					}
					begun := time.Now()
					m.waitUntil("another has the role", func() bool { return m.schedulerAssignment().Epoch > was.Epoch })
					worst = max(worst, time.Since(begun))
					_, err := m.peers[(i+1)%3].running().Propose(t.Context(), store.Txn{
						Ops: []store.Op{{Key: "/bind", Value: []byte("x")}}, Fence: &role.Fence{Role: role.Scheduler, Epoch: was.Epoch},
					})
					if !errors.Is(err, store.ErrFenced) {
						t.Errorf("write of the old holder: %v", err)
					}
					if hung.Store(""); m.peers[i].running() == nil {
						m.startPeer(i)
					}
				}
				if t.Logf("at worst after %v", worst); worst > 3*time.Second {
					t.Errorf("the role moved after %v, want 3 s at most", worst)
				}
			})
		})
	}
}

// moveScheduler has holders of the scheduler hang until it is with the store's leader, or is
// not, and returns who has it then.
func (m *mesh) moveScheduler(toLeader bool, hung *atomic.Value) int {
	for {
		m.sleepRandom(2*time.Second, time.Second) // to any moment between two reports
		was := m.schedulerAssignment()
		if i := slices.IndexFunc(m.peers, func(p *peer) bool { return string(p.name) == was.Holder }); toLeader == (i == m.leader()) {
			return i
		}
		hung.Store(was.Holder)
		m.waitUntil("another has the role", func() bool { return m.schedulerAssignment().Epoch > was.Epoch })
		hung.Store("")
	}
}

// schedulerAssignment returns the assignment that the store's leader knows, none without a leader.
func (m *mesh) schedulerAssignment() role.Assignment {
	if l := m.leader(); l >= 0 {
		for _, a := range m.peers[l].running().Assignments() {
			if a.Role == role.Scheduler {
				return a
			}
		}
	}
	return role.Assignment{}
}

// reportProgress does what a daemon does while its components hold roles.
func (p *peer) reportProgress(ctx context.Context, hung func() bool) {
	for ctx.Err() == nil {
		if s := p.running(); s != nil && !hung() {
			for _, a := range s.Assignments() {
				if a.Holder == string(p.name) {
					s.ReportProgress(a.Role, a.Epoch)
				}
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(500 * time.Millisecond):
		}
	}
}

func TestIdleMeshWritesNothing(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for _, p := range m.peers {
			go p.reportProgress(ctx, func() bool { return false })
		}
		m.put(t, 0, "/k", "v")
		time.Sleep(6 * time.Minute) // the compaction entry comes after five
		var before []raftstore.Status
		for _, p := range m.peers {
			before = append(before, p.running().Status())
		}
		time.Sleep(time.Hour)
		for i, p := range m.peers {
			after := p.running().Status()
			if after.Appends != before[i].Appends || after.Term != before[i].Term {
				t.Errorf("%s: appends %d → %d, term %d → %d", p.id, before[i].Appends, after.Appends, before[i].Term, after.Term)
			}
		}
	})
}

// The leader's disk becomes slow. Another peer leads then, and a spare votes in its place;
// writes take as long as before.
func TestALeaderWithASlowDiskGivesWay(t *testing.T) {
	scenario(t, 4, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		l := m.leader()
		m.peers[l].drive.setSync(300 * time.Millisecond)
		for n := range 40 {
			m.put(t, (l+1)%4, "/k", fmt.Sprint(n))
			time.Sleep(100 * time.Millisecond)
		}
		m.waitUntil("another leads, and the slow one has no vote", func() bool {
			now := m.leader()
			return now >= 0 && now != l && !slices.Contains(m.peers[now].running().Status().Voters, m.peers[l].id)
		})
		begun := time.Now()
		m.put(t, (l+1)%4, "/k", "v")
		if took := time.Since(begun); took > 50*time.Millisecond {
			t.Errorf("a write took %v", took)
		}
	})
}

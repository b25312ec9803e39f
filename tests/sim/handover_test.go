package sim_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"skein.dev/skein/api/role"
	"skein.dev/skein/api/store"
)

// Two peers have one voter. Whichever stops in order, the other goes on alone.
func TestTheOnlyVoterHandsOverBeforeItStops(t *testing.T) {
	scenario(t, 2, 1, func(t *testing.T, m *mesh) {
		t.Helper()
		for round := range 6 {
			l := m.leader()
			m.stopPeer(l)
			m.put(t, 1-l, "/k", fmt.Sprint(round))
			m.startPeer(l)
			m.waitForVoters(1, 2)
			m.waitForAgreement()
			time.Sleep(5 * time.Second)
		}
	})
}

func TestTheLastPeerThatStopsWaitsForNobody(t *testing.T) {
	scenario(t, 2, 1, func(t *testing.T, m *mesh) {
		t.Helper()
		l := m.leader()
		m.killPeer(1 - l)
		m.peers[1-l].dead = true
		m.sendMembers()
		begun := time.Now()
		m.stopPeer(l)
		if took := time.Since(begun); took > time.Second {
			t.Errorf("it stopped after %v", took)
		}
		m.startPeer(l) // it has kept its vote
		m.put(t, l, "/k", "x")
	})
}

// A peer with a full disk answers, and acknowledges no entry.
func TestAVoterWithAFullDiskGivesWayToASpare(t *testing.T) {
	scenario(t, 4, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		l := m.leader()
		votes := func(i int) bool {
			at := m.leader()
			return at >= 0 && slices.Contains(m.peers[at].running().Status().Voters, m.peers[i].id)
		}
		full := slices.IndexFunc(m.peers, func(p *peer) bool { return p != m.peers[l] && votes(int(p.name[1]-'0')) })
		m.peers[full].drive.fill(true)
		m.put(t, l, "/k", "v") // it finds out by this
		m.waitUntil("the spare votes in its place", func() bool { return !votes(full) })
		m.waitForVoters(3, 4)
		m.peers[full].drive.fill(false)
		m.put(t, l, "/k", "w")
		m.waitForAgreement()
	})
}

func TestAVoterWhoseDiskFailsGivesWayToASpare(t *testing.T) {
	for _, leads := range []bool{false, true} {
		scenario(t, 4, 3, func(t *testing.T, m *mesh) {
			t.Helper()
			l := m.leader()
			voters := m.peers[l].running().Status().Voters
			i := slices.IndexFunc(m.peers, func(p *peer) bool { return (p == m.peers[l]) == leads && slices.Contains(voters, p.id) })
			ill, other := m.peers[i], (i+1)%4
			ill.drive.failWith(syscall.EIO)
			begun := time.Now()
			m.put(t, other, "/k", "v")
			wrote := time.Since(begun)
			m.waitUntil("the spare votes in its place", func() bool {
				now := m.peers[other].running().Status().Voters
				return len(now) == 3 && !slices.Contains(now, ill.id)
			})
			if took := time.Since(begun); wrote > 2*time.Second || took > time.Minute {
				t.Errorf("leader %t: a write took %v, and it had its vote for %v", leads, wrote, took)
			}
			if got := m.peers[m.leader()].running().FailingDisks(t.Context()); !got[ill.name] || got[m.peers[other].name] {
				t.Errorf("leader %t: failing disks %v, want that of %s", leads, got, ill.name)
			}
			ill.drive.failWith(nil)
			m.put(t, other, "/k", "w")
			m.waitForAgreement()
			m.waitUntil("the leader knows that the disk works", func() bool {
				fails, known := m.peers[m.leader()].running().FailingDisks(t.Context())[ill.name]
				return known && !fails
			})
		})
	}
}

// Its replica stands still, so it would decide by what is long past.
func TestAPeerWhoseDiskFailsLosesItsRoles(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		for _, p := range m.peers {
			go p.reportProgress(t.Context(), func() bool { return false })
		}
		time.Sleep(30 * time.Second)
		l := m.leader()
		holds := func(p *peer) bool {
			return p != m.peers[l] && slices.ContainsFunc(m.peers[l].running().Assignments(), func(a role.Assignment) bool { return a.Holder == string(p.name) })
		}
		ill := m.peers[slices.IndexFunc(m.peers, holds)]
		ill.drive.failWith(syscall.EROFS)
		m.put(t, l, "/k", "v")
		time.Sleep(5 * time.Second)
		for range 60 {
			if holds(ill) {
				t.Fatal("it has a role")
			}
			time.Sleep(time.Second)
		}
	})
}

func TestDisksThatFailAreNamedWhenNothingCanBeWritten(t *testing.T) {
	scenario(t, 1, 1, func(t *testing.T, m *mesh) {
		t.Helper()
		m.put(t, 0, "/k", "v")
		s := m.peers[0].running()
		m.peers[0].drive.failWith(syscall.EIO)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := s.Propose(ctx, store.Txn{Ops: []store.Op{{Key: "/k", Value: []byte("w")}}})
		if !errors.Is(err, store.ErrUnknown) || !strings.Contains(err.Error(), "the disk of p0 is failing") || !errors.Is(s.CheckDisk(), syscall.EIO) {
			t.Errorf("write: %v; check: %v", err, s.CheckDisk())
		}
		m.peers[0].drive.failWith(nil)
		time.Sleep(10 * time.Second)
		if m.put(t, 0, "/k", "x"); s.CheckDisk() != nil {
			t.Errorf("afterwards: %v", s.CheckDisk())
		}
	})
}

func TestADiskThatTakesASnapshotWorksAgain(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		for _, p := range m.peers {
			go p.reportProgress(t.Context(), func() bool { return false })
		}
		l := m.leader()
		ill := m.peers[(l+1)%3]
		ill.drive.failWith(syscall.EIO)
		for n := range 1500 {
			m.put(t, l, "/k", strconv.Itoa(n))
		}
		time.Sleep(time.Minute)
		if err := m.peers[l].running().Snapshot(); err != nil {
			t.Fatal(err)
		}
		ill.drive.failWith(nil)
		m.waitForAgreement()
		if err := ill.running().CheckDisk(); err != nil {
			t.Errorf("it has caught up, and says %v", err)
		}
	})
}

// Raft answers nobody while it cannot write down a new term, such as that of the leader's own
// successor: not who waits for a change of the servers either.
func TestALeaderWhoseDiskFailsCanBeStopped(t *testing.T) {
	scenario(t, 5, 5, func(t *testing.T, m *mesh) {
		t.Helper()
		l := m.leader()
		followers := withoutID(m.peers[l].running().Status().Voters, m.peers[l].id)
		for _, p := range m.peers {
			if slices.Contains(followers[:3], p.id) { // the last one is the successor
				p.drive.setSync(10 * time.Second)
			}
		}
		m.addPeer()
		m.startPeer(5)
		time.Sleep(time.Second)
		drive := m.peers[l].drive
		drive.failWith(syscall.EIO)
		repair := time.AfterFunc(time.Minute, func() { drive.failWith(nil) })
		if m.stopPeer(l); !repair.Stop() {
			t.Error("it stops only when its disk works again")
		}
	})
}

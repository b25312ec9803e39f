package sim_test

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
)

// addWitness makes a witness, empty and not running, and returns its index.
func (m *mesh) addWitness() int {
	p := m.addPeer()
	p.id = member.WitnessPrefix + p.id
	return len(m.peers) - 1
}

// witnessScenario starts the full peers 0 and 1 and the witness 2 in a bubble, and runs do when
// all of them vote.
func witnessScenario(t *testing.T, do func(t *testing.T, m *mesh)) {
	t.Helper()
	scenario(t, 2, 1, func(t *testing.T, m *mesh) {
		t.Helper()
		m.startPeer(m.addWitness())
		m.waitForVoters(3, 3)
		do(t, m)
	})
}

// cutOff takes peer i from the network.
func (m *mesh) cutOff(i int) {
	m.fabric.split([]member.ServerID{m.peers[i].id}, withoutID(m.ids(), m.peers[i].id), false)
}

// putMany writes n values of so many bytes through peer i, ten a second.
func (m *mesh) putMany(t *testing.T, i, n, size int) {
	t.Helper()
	for k := range n {
		m.put(t, i, fmt.Sprintf("%s/%d", mirror, k), strings.Repeat("v", size))
		time.Sleep(100 * time.Millisecond)
	}
}

func (p *peer) countEntries() uint64 {
	first, _ := p.platter.store.FirstIndex()
	last, _ := p.platter.store.LastIndex()
	return last - first + 1
}

func TestHistoriesWithAWitnessAreLinearizable(t *testing.T) {
	forEachSeed(t, func(t *testing.T, seed uint64) {
		t.Helper()
		m := newMesh(t, seed, []int{2, 2, 2, 3, 4}[seed%5])
		m.addWitness()
		runHistory(t, m, seed)
	})
}

func TestTwoPeersWithAWitnessBearTheLossOfAnyOne(t *testing.T) {
	witnessScenario(t, func(t *testing.T, m *mesh) {
		t.Helper()
		var longest time.Duration
		for round := range 51 {
			lost := []int{m.leader(), 1 - m.leader(), 2}[round%3]
			left := max(0, 1-lost)
			m.cutPower(lost)
			begun := time.Now()
			m.put(t, left, "/k", fmt.Sprint(round))
			longest = max(longest, time.Since(begun))
			m.startPeer(lost)
			m.waitUntilHealthy()
			m.waitForAgreement()
		}
		if t.Logf("longest time without a write: %v", longest); longest > 2*time.Second {
			t.Errorf("a write took %v", longest)
		}
	})
}

// The witness alone has what was acknowledged while one peer was away and before the other died.
// It has taken in many times as much as makes a snapshot meanwhile.
func TestAWitnessHandsOverWhatOnlyItHas(t *testing.T) {
	witnessScenario(t, func(t *testing.T, m *mesh) {
		t.Helper()
		l := m.leader()
		m.cutOff(1 - l)
		m.putMany(t, l, 600, 200)
		m.cutPower(l)
		m.fabric.heal()
		m.put(t, 1-l, "/after", "v")
		if got := m.peers[1-l].running().Local().Count(mirror+"/", ""); got != 600 {
			t.Errorf("%d of 600 acknowledged writes are there", got)
		}
		m.startPeer(l)
		m.waitForAgreement()
		m.waitUntil("the witness cuts its log when both have it", func() bool { return m.peers[2].countEntries() < 200 })
	})
}

// Beyond its bound the witness gives up the oldest entries. The peer that lacks them waits for the
// other one, and takes nothing from the witness in their place.
func TestAWitnessKeepsNoLogWithoutEnd(t *testing.T) {
	witnessScenario(t, func(t *testing.T, m *mesh) {
		t.Helper()
		l := m.leader()
		m.put(t, l, "/before", "v")
		m.waitForAgreement()
		m.cutOff(1 - l)
		m.putMany(t, l, 600, 2000)
		if n := m.peers[2].countEntries(); n > 400 {
			t.Errorf("the witness has %d entries", n)
		}
		m.cutPower(l)
		m.fabric.heal()
		time.Sleep(time.Minute)
		behind := m.peers[1-l].running()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := behind.Propose(ctx, store.Txn{Ops: []store.Op{{Key: "/after"}}}); err == nil || behind.Local().Get("/before") == nil {
			t.Errorf("the peer that lacks writes: %v, and it has %v", err, behind.Local().Get("/before"))
		}
		m.startPeer(l)
		m.waitForAgreement()
		if got := behind.Local().Count(mirror+"/", ""); got != 600 {
			t.Errorf("%d of 600 acknowledged writes are there", got)
		}
	})
}

func TestAWitnessGetsNoStateWithASnapshot(t *testing.T) {
	witnessScenario(t, func(t *testing.T, m *mesh) {
		t.Helper()
		m.killPeer(2)
		m.putMany(t, 0, 300, 200)
		m.startPeer(2)
		m.waitUntilHealthy()
		l := m.leader()
		m.cutPower(l)
		m.put(t, 1-l, "/k", "v")
		if s := m.peers[2].platter.snapshot; s == nil || len(s.data) > 0 {
			t.Errorf("the witness has the snapshot %+v", s)
		}
	})
}

func TestAWitnessGivesItsVoteToAThirdPeerAndIsItsSpare(t *testing.T) {
	witnessScenario(t, func(t *testing.T, m *mesh) {
		t.Helper()
		votes := func() bool { return slices.Contains(m.peers[0].running().Status().Voters, m.peers[2].id) }
		third := m.addPeer()
		m.startPeer(3)
		m.waitUntil("the witness does not vote", func() bool { return !votes() })
		m.waitForVoters(3, 4)
		m.killPeer(3)
		third.dead = true
		m.sendMembers()
		m.waitUntil("the witness votes", votes)
	})
}

// The witness has tried for minutes to hand over to a peer that it cannot bring up to date. Then that
// one is lost, and the other comes back.
func TestAWitnessHandsOverAfterAnyNumberOfAttempts(t *testing.T) {
	for wait := range 8 {
		witnessScenario(t, func(t *testing.T, m *mesh) {
			t.Helper()
			l := m.leader()
			m.cutOff(1 - l)
			m.putMany(t, l, 300, 4000)
			m.cutPower(l)
			m.fabric.heal()
			time.Sleep(time.Minute + time.Duration(wait)*1300*time.Millisecond)
			m.cutPower(1 - l)
			time.Sleep(time.Duration(wait%2) * 3 * time.Second)
			m.startPeer(l)
			m.waitUntil("a full peer leads", func() bool { return m.leader() == l })
		})
	}
}

// A leader that is cut off has entries that are never committed. They must not stay behind the
// snapshot that it gets later: as a leader it would send them to a peer that lags.
func TestNoEntryStaysBeforeASnapshotFromTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t, 7, 3)
		defer m.stopAll()
		for i := range m.peers {
			m.startPeer(i)
		}
		m.waitForVoters(3, 3)
		l := m.leader()
		m.cutOff(l)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := m.peers[l].running().Propose(ctx, store.Txn{Ops: []store.Op{{Key: "/never"}}}); err == nil {
			t.Fatal("a leader that is cut off has committed")
		}
		stale := m.peers[l].running().Status().Last
		m.putMany(t, (l+1)%3, 300, 200)
		m.fabric.heal()
		m.waitForAgreement()
		if first, _ := m.peers[l].platter.store.FirstIndex(); first > 0 && first <= stale {
			t.Errorf("its log begins at %d; entry %d was never committed", first, stale)
		}
	})
}

// checkSecret panics if bytes on their way to a witness show what clients have written.
func (w *simConn) checkSecret(b []byte) {
	if w.far.IsWitness() && bytes.Contains(b, []byte(mirror+"/")) {
		panic(fmt.Sprintf("%s sends %s data that are not encrypted: %q", w.self, w.far, b))
	}
}

package sim_test

import (
	"context"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
	"skein.dev/skein/tests/linear"
)

// seeds returns how many histories a run tries: SKEIN_SIM_SEEDS, else 100, or 10
// in a short run.
func seeds(t *testing.T) int {
	t.Helper()
	if s := os.Getenv("SKEIN_SIM_SEEDS"); s != "" {
		n, err := strconv.Atoi(s)
		if err != nil {
			t.Fatalf("SKEIN_SIM_SEEDS: %v", err)
		}
		return n
	}
	if testing.Short() || raceEnabled {
		return 10
	}
	return 100
}

func TestHistoriesAreLinearizable(t *testing.T) {
	forEachSeed(t, func(t *testing.T, seed uint64) {
		t.Helper()
		runHistory(t, newMesh(t, seed, 3+int(seed%3)), seed)
	})
}

// forEachSeed runs do in a bubble for each seed, from SKEIN_SIM_SEED on.
func forEachSeed(t *testing.T, do func(t *testing.T, seed uint64)) {
	t.Helper()
	name, first := t.Name(), 0
	if s := os.Getenv("SKEIN_SIM_SEED"); s != "" {
		n, err := strconv.Atoi(s)
		if err != nil {
			t.Fatalf("SKEIN_SIM_SEED: %v", err)
		}
		first = n
	}
	for seed := first; seed < first+seeds(t); seed++ {
		t.Run("seed "+strconv.Itoa(seed), func(t *testing.T) {
			t.Cleanup(func() {
				if t.Failed() {
					t.Logf("again: SKEIN_SIM_SEED=%d SKEIN_SIM_SEEDS=1 go test ./tests/sim -run %s -count 20", seed, name)
				}
			})
			synctest.Test(t, func(t *testing.T) { do(t, uint64(seed)) })
		})
	}
}

// runHistory has clients use every peer of a mesh for a minute while faults are
// injected, and checks that all they saw fits one order.
func runHistory(t *testing.T, m *mesh, seed uint64) {
	t.Helper()
	m.hasSlowDisk, m.hasTails = seed%4 == 3, seed%2 == 0
	m.limits.Events = 150 // a watch that lags for some seconds must list anew
	defer m.stopAll()
	for i := range m.peers {
		m.startPeer(i)
	}
	m.waitForVoters(m.votersOf(len(m.peers)), len(m.peers))

	h := &history{revs: map[store.Revision]string{}}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var clients sync.WaitGroup
	for i, p := range m.peers {
		for c := range 2 {
			id := 2*i + c
			rng := rand.New(rand.NewPCG(seed, uint64(100+id)))
			clients.Go(func() { m.runClient(ctx, h, id, p, rng, 6) })
		}
		clients.Go(func() { h.writeAsHolder(ctx, p) })
	}
	var watchers []*watcher
	for i, prefix := range []string{"/", "/r/", "/mirror/r/1", "/role/"} {
		w := &watcher{t: t, prefix: prefix}
		watchers = append(watchers, w)
		peers, rng := slices.Clone(m.peers), rand.New(rand.NewPCG(seed, uint64(200+i)))
		clients.Go(func() { w.run(ctx, peers, rng) })
	}
	for end := time.Now().Add(45 * time.Second); time.Now().Before(end); {
		m.injectFault()
		m.checkInvariants()
	}
	m.fabric.heal()
	time.Sleep(5 * time.Second)
	cancel()
	clients.Wait()
	m.waitUntil("what has lived for its time is gone", func() bool {
		l := m.leader()
		return l >= 0 && m.peers[l].running().Local().Count("/ttl/", "") == 0
	})
	m.waitForAgreement()
	last := len(m.peers) * 2
	for _, p := range m.peers {
		if p.leaving || p.id.IsWitness() {
			continue
		}
		for _, w := range watchers {
			w.catchUp(t.Context(), p.running())
		}
		for k := range 6 {
			if _, ok := h.get(t.Context(), p.running(), last, "/r/"+strconv.Itoa(k)); !ok {
				t.Fatalf("seed %d: %s cannot be read after all is healed", seed, p.id)
			}
		}
	}
	if h.checkFences(m.epochStarts); len(h.violations) > 0 {
		t.Errorf("seed %d: %s", seed, strings.Join(h.violations, "\n"))
	}
	if err := h.Check(0); err != nil {
		t.Errorf("seed %d: %v", seed, err)
	}
	all, unknown := h.Count()
	t.Logf("%d peers, %d operations, %d unknown, %d fenced", len(m.peers), all, unknown, len(h.fenced))
	for _, w := range watchers {
		t.Logf("watch %s: %d events, %d lists", w.prefix, w.events, w.lists)
	}
}

// injectFault does one thing to the mesh and lets it live with that for a while.
func (m *mesh) injectFault() {
	ids := m.ids()
	m.rng.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	members := m.memberIndexes()
	victim := members[m.rng.IntN(len(members))]
	if l := m.leader(); l >= 0 && m.rng.IntN(2) == 0 {
		victim = l
	}
	if m.rng.IntN(2) == 0 { // many messages are in flight when it happens
		m.setDelays(30*time.Millisecond, 20*time.Millisecond)
		m.sleepRandom(time.Second, time.Second)
	}
	if m.rng.IntN(4) == 0 { // and another peer is stopped, until it is over
		m.suspend(members[m.rng.IntN(len(members))])
	}
	switch m.rng.IntN(22) {
	case 0, 1: // one is cut off
		m.fabric.split([]member.ServerID{m.peers[victim].id}, withoutID(ids, m.peers[victim].id), false)
	case 2: // halves
		m.fabric.split(ids[:len(ids)/2], ids[len(ids)/2:], false)
	case 3: // one hears but is not heard, or the other way round
		m.fabric.split(ids[:1], ids[1:], true)
	case 4: // one dies and is told to be dead after a while
		m.killPeer(victim)
		m.sleepRandom(time.Second, 4*time.Second)
		if m.rng.IntN(2) == 0 {
			m.peers[victim].mu.Lock()
			m.peers[victim].dead = true
			m.peers[victim].mu.Unlock()
			m.sendMembers()
			m.sleepRandom(time.Second, 4*time.Second)
		}
		m.startPeer(victim)
	case 5, 8: // all lose power at once, and perhaps again when it has just come back
		for range 1 + m.rng.IntN(2) {
			for _, i := range members {
				m.cutPower(i)
			}
			m.sleepRandom(0, time.Second)
			for _, i := range members {
				m.startPeer(i)
			}
			m.sleepRandom(0, 3*time.Second)
		}
	case 9: // one loses power, and no peer is told
		m.cutPower(victim)
		m.sleepRandom(time.Second, 6*time.Second)
		m.startPeer(victim)
	case 10: // one loses its data
		m.waitUntilHealthy()
		m.replaceServer(victim)
	case 11: // some come back at other addresses
		moved := members[:1+m.rng.IntN(len(members))]
		for _, i := range moved {
			m.killPeer(i)
			m.peers[i].address += "+"
		}
		for _, i := range moved {
			m.startPeer(i)
		}
	case 12: // one more joins, or two at once
		for range 1 + m.rng.IntN(2) {
			if len(m.memberIndexes()) < 6 {
				m.addPeer()
				m.startPeer(len(m.peers) - 1)
			}
		}
	case 13: // one leaves for good
		if len(members) > 3 {
			m.waitUntilHealthy()
			m.removePeer(victim)
		}
	case 14: // one is stopped
		m.suspend(victim)
		m.sleepRandom(0, 6*time.Second)
	case 15: // the leader is stopped, and so is the next one
		for range 2 {
			if l := m.leader(); l >= 0 {
				m.suspend(l)
			}
			m.sleepRandom(time.Second, 4*time.Second)
			m.resume(members[m.rng.IntN(len(members))], time.Second)
		}
	case 16: // all are stopped, as with the machine they are guests of
		for _, i := range members {
			m.suspend(i)
		}
		m.sleepRandom(0, 6*time.Second)
		for _, i := range members {
			m.resume(i, 0)
		}
	case 17: // two no longer reach each other, and all others reach both
		m.fabric.split(ids[:1], ids[1:2], false)
	case 18: // the same in one direction
		m.fabric.split(ids[:1], ids[1:2], true)
	case 19: // one half is not heard by the other
		m.fabric.split(ids[:len(ids)/2], ids[len(ids)/2:], true)
	case 20: // an operator wants another number of voters
		m.changeMostVoters(3 * m.rng.IntN(2))
	case 21: // a disk fails for a while
		m.peers[victim].drive.failWith(syscall.EIO)
		m.sleepRandom(0, 6*time.Second)
		m.peers[victim].drive.failWith(nil)
	case 6: // a planned restart
		m.stopPeer(victim)
		m.startPeer(victim)
	case 7: // a slow disk and a slow network
		if p := m.peers[victim]; p.running() != nil {
			p.drive.setSync(200 * time.Millisecond)
		}
		m.fabric.setLatency(60 * time.Millisecond)
	}
	m.sleepRandom(500*time.Millisecond, 4*time.Second)
	m.checkInvariants()
	m.fabric.heal()
	m.resumeAll(time.Duration(m.rng.IntN(3)) * 300 * time.Millisecond)
	m.setDelays(200*time.Microsecond, 500*time.Microsecond)
	m.sleepRandom(0, 3*time.Second)
}

// setDelays sets the delay of the network and the time of a disk's fsync. In some meshes
// the disk of one peer is always twenty times slower.
func (m *mesh) setDelays(wire, sync time.Duration) {
	m.fabric.setLatency(wire)
	for i, p := range m.peers {
		if p.running() == nil {
			continue
		}
		if p.drive.setSync(sync); m.hasSlowDisk && i == 1 {
			p.drive.setSync(20 * sync)
		}
	}
}

// memberIndexes returns the peers that have not left.
func (m *mesh) memberIndexes() []int {
	var out []int
	for i, p := range m.peers {
		if !p.leaving {
			out = append(out, i)
		}
	}
	return out
}

// waitUntilHealthy ends all faults and waits until the mesh can bear the loss of a
// peer.
func (m *mesh) waitUntilHealthy() {
	m.t.Helper()
	m.fabric.heal()
	m.resumeAll(0)
	m.setDelays(200*time.Microsecond, 500*time.Microsecond)
	voters := m.votersOf(len(m.memberIndexes()))
	m.waitForVoters(voters, len(m.memberIndexes()))
	m.waitUntil("all follow one leader, and know all voters", func() bool {
		for _, i := range m.memberIndexes() {
			st := m.peers[i].running().Status()
			if st.ServerID.IsWitness() {
				st.Applied = st.Last
			}
			if !st.Quorum || st.Applied+64 < st.Committed || len(st.Voters) != voters {
				return false
			}
		}
		return true
	})
}

// removePeer has a peer leave the mesh in order, as its operator does.
func (m *mesh) removePeer(i int) {
	m.t.Helper()
	m.peers[i].mu.Lock()
	m.peers[i].leaving = true
	m.peers[i].mu.Unlock()
	m.sendMembers()
	m.waitUntil("the peer that leaves is no server any more", func() bool {
		l := m.leader()
		if l < 0 || l == i {
			return false
		}
		st := m.peers[l].running().Status()
		return !slices.Contains(slices.Concat(st.Voters, st.Nonvoters), m.peers[i].id)
	})
	m.stopPeer(i)
}

func (m *mesh) sleepRandom(least, more time.Duration) {
	time.Sleep(least + time.Duration(m.rng.Int64N(int64(more))))
}

func withoutID(ids []member.ServerID, id member.ServerID) []member.ServerID {
	var out []member.ServerID
	for _, one := range ids {
		if one != id {
			out = append(out, one)
		}
	}
	return out
}

// The check must be able to fail: a disk that loses what it reported as synced
// loses an acknowledged write of a mesh of one peer.
func TestLyingDriveIsCaught(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t, 1, 1)
		defer m.stopAll()
		m.startPeer(0)
		m.waitUntil("a leader", func() bool { return m.leader() == 0 })
		m.peers[0].drive.loseUnsynced()
		h := &history{revs: map[store.Revision]string{}}
		h.write(t.Context(), m.peers[0].running(), 0, linear.Input{Key: "/r/0", Kind: linear.Put, To: "x"}, nil)
		h.get(t.Context(), m.peers[0].running(), 0, "/r/0")
		if err := h.Check(0); err != nil {
			t.Fatalf("before the crash: %v", err)
		}
		m.killPeer(0)
		m.startPeer(0)
		m.waitUntil("a leader", func() bool { return m.leader() == 0 })
		h.get(t.Context(), m.peers[0].running(), 0, "/r/0")
		if h.Check(0) == nil {
			t.Fatal("a lost write went unnoticed")
		}
	})
}

package sim_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/api/store"
)

// measureFailover returns how long three peers whose disks all take sync for a sync accept no
// write after their leader has lost its power.
func measureFailover(t *testing.T, seed uint64, sync time.Duration) (took time.Duration) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t, seed, 3)
		m.hasTails, m.snapshotBytes = true, 64<<20
		defer m.stopAll()
		for i := range m.peers {
			m.startPeer(i)
		}
		m.waitForVoters(3, 3)
		for _, p := range m.peers {
			p.drive.setSync(sync)
			p.drive.mu.Lock()
			p.drive.syncsTwice = true
			p.drive.mu.Unlock()
		}
		leader := m.leader()
		for range 10 {
			m.put(t, leader, "/k", "v")
		}
		if m.leader() != leader {
			t.Errorf("seed %d: the leader changed although no disk is faster", seed)
		}
		m.cutPower(leader)
		began := time.Now()
		for took = 0; took < 2*time.Minute; took = time.Since(began) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			_, err := m.peers[(leader+1)%3].running().Propose(ctx, store.Txn{Ops: []store.Op{{Key: "/k", Value: []byte("w")}}})
			cancel()
			if err == nil {
				took = time.Since(began)
				break
			}
			time.Sleep(50 * time.Millisecond)
		}
	})
	return took
}

// The times are those of the bubble. If each election interrupts the one before, the slowest disks
// get no leader for minutes.
func TestALeaderIsElectedWhenAllDisksAreSlow(t *testing.T) {
	for sync, limit := range map[time.Duration]time.Duration{
		100 * time.Millisecond: 10 * time.Second, 250 * time.Millisecond: 20 * time.Second, 500 * time.Millisecond: 40 * time.Second,
	} {
		t.Run(fmt.Sprint(sync), func(t *testing.T) {
			var times []time.Duration
			for seed := range uint64(10) {
				times = append(times, measureFailover(t, seed, sync).Round(100*time.Millisecond))
			}
			slices.Sort(times)
			t.Logf("without writes for %v", times)
			if worst := times[len(times)-1]; worst > limit {
				t.Errorf("no write for %v, want at most %v", worst, limit)
			}
		})
	}
}

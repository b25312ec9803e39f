package gossip_test

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/api/member"
)

func skipByDay(t *testing.T) {
	t.Helper()
	if os.Getenv("NIGHTLY") == "" {
		t.Skip("too long for each change: `make nightly` sets NIGHTLY=1")
	}
}

func TestLargeMeshesConfirmADeathInTime(t *testing.T) {
	skipByDay(t)
	for _, row := range []struct {
		peers int
		seeds int64
		limit time.Duration
	}{{10, 50, 7 * time.Second}, {100, 5, 12 * time.Second}} {
		var worst, sum time.Duration
		for seed := range row.seeds {
			synctest.Test(t, func(t *testing.T) {
				m := newMesh(t, row.peers, seed)
				defer m.stopAll()
				m.awaitAllAlive(time.Minute)
				time.Sleep(10*time.Second + time.Duration(seed)*137*time.Millisecond)
				victim := int(seed) % row.peers
				m.f.set(m.hosts[victim], off)
				took := m.await(victim, member.Dead, row.limit, others(row.peers, victim)...)
				worst, sum = max(worst, took), sum+took
			})
		}
		t.Logf("%d peers: mean %v, worst %v of %d", row.peers, sum/time.Duration(row.seeds), worst, row.seeds)
	}
}

func TestLargeMeshLosesPacketsForAnHourAndNoPeer(t *testing.T) {
	skipByDay(t)
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t, 10, 1)
		defer m.stopAll()
		m.losePackets(time.Hour)
	})
}

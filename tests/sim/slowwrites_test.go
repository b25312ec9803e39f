package sim_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"skein.dev/skein/api/store"
)

func TestNobodyIsReplacedAndNothingFailsWhenAllDisksBecomeSlow(t *testing.T) {
	for _, syncTime := range []time.Duration{250 * time.Millisecond, 3 * time.Second} {
		t.Run(syncTime.String(), func(t *testing.T) {
			scenario(t, 3, 3, func(t *testing.T, m *mesh) {
				t.Helper()
				leader := m.peers[m.leader()].running()
				term := leader.Status().Term
				for round := range 5 { // the reports come at other moments each time
					m.setDelays(time.Millisecond, time.Millisecond)
					writeAndRead(t, m, 20)
					time.Sleep(time.Duration(round) * 110 * time.Millisecond)
					m.setDelays(time.Millisecond, syncTime)
					writeAndRead(t, m, 10)
				}
				if got := leader.Status().Term; got != term {
					t.Errorf("the term has gone from %d to %d", term, got)
				}
			})
		})
	}
}

// writeAndRead has a client on each peer write so many times, while another one reads there.
func writeAndRead(t *testing.T, m *mesh, times int) {
	t.Helper()
	var writers, readers sync.WaitGroup
	writing, done := context.WithCancel(t.Context())
	for _, p := range m.peers {
		writers.Go(func() {
			for n := range times {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				_, err := p.running().Propose(ctx, store.Txn{Ops: []store.Op{{Key: "/k", Value: fmt.Append(nil, n)}}})
				if cancel(); err != nil {
					t.Errorf("write on %s: %v", p.id, err)
				}
			}
		})
		readers.Go(func() {
			for ; writing.Err() == nil; time.Sleep(time.Second) {
				if _, err := p.running().Current(t.Context()); err != nil {
					t.Errorf("read on %s: %v", p.id, err)
				}
			}
		})
	}
	writers.Wait()
	done()
	readers.Wait()
}

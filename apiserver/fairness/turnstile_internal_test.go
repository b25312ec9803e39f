package fairness

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyABusyTenantWaitsAndOnlyWhileCPUIsShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var late, step, working atomic.Int64
		gate := newTurnstile()
		gate.least, gate.countLate = 2, func() uint64 { return uint64(late.Add(step.Load())) }
		ctx, cancel := context.WithCancel(t.Context())
		var greedy sync.WaitGroup
		for i := range 200 {
			greedy.Go(func() {
				for ctx.Err() == nil {
					gate.serveInTurn(ctx, fmt.Sprint("system:serviceaccount:greedy:a", i), func() {
						working.Add(1)
						time.Sleep(30 * time.Millisecond)
						working.Add(-1)
					})
				}
			})
		}
		for _, c := range []struct{ latePerLook, least, most int64 }{{0, 200, 200}, {1, 2, 4}, {0, 200, 200}} {
			step.Store(c.latePerLook)
			time.Sleep(3 * time.Second)
			synctest.Wait()
			if got := working.Load(); got < c.least || got > c.most {
				t.Errorf("%+v: %d requests are worked on", c, got)
			}
			begun := time.Now()
			if served := gate.serveInTurn(ctx, "polite", func() {}); !served || time.Since(begun) != 0 {
				t.Errorf("%+v: another user is served after %v: %t", c, time.Since(begun), served)
			}
		}
		cancel()
		greedy.Wait()
		if len(gate.lanes) > 0 || gate.entered.Load() != 0 {
			t.Errorf("%d lanes and %d requests are left", len(gate.lanes), gate.entered.Load())
		}
	})
}

// So a webhook does that asks the API as the user whose request it decides on.
func TestRequestsThatWaitForALaterOneDoNotKeepItOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var late atomic.Uint64
		gate := newTurnstile()
		gate.least, gate.countLate = 2, func() uint64 { return late.Add(1) }
		var inside, all sync.WaitGroup
		inside.Add(50)
		for range 50 {
			all.Go(func() { gate.serveInTurn(t.Context(), "a", func() { inside.Done(); inside.Wait() }) })
		}
		begun := time.Now()
		if all.Wait(); time.Since(begun) > 50*longestHold {
			t.Errorf("they have taken %v", time.Since(begun))
		}
	})
}

func TestGoroutinesThatWaitForACPUAreCounted(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	var busy sync.WaitGroup
	defer busy.Wait()
	defer cancel()
	before := countLate()
	for range 8 * runtime.GOMAXPROCS(0) {
		busy.Go(func() {
			for ctx.Err() == nil && countLate() == before {
				for begun := time.Now(); time.Since(begun) < lateAfter; { // it burns CPU
				}
			}
		})
	}
	if busy.Wait(); countLate() == before {
		t.Error("none is counted")
	}
}

package csi

import (
	"context"
	"math"
	"time"
)

// chore is work that is repeated for as long as there is any, and costs nothing otherwise.
type chore struct{ timer *time.Timer }

func newChore() chore { return chore{time.NewTimer(math.MaxInt64)} }

// wakeAfter has the work done after d, in place of the time that was set.
func (c chore) wakeAfter(d time.Duration) { c.timer.Reset(d) }

// run does the work whenever it is woken, and again after the time that the work
// returns unless that is 0.
func (c chore) run(ctx context.Context, work func(context.Context) time.Duration) {
	var again <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.timer.C:
		case <-again:
		}
		if d := work(ctx); d > 0 {
			again = time.After(d)
		}
	}
}

package kubelet

import (
	"context"
	"time"
)

const (
	// clockPeriod is how often the clock is looked at.
	clockPeriod = 30 * time.Second
	// clockJump is the smallest change of the clock that counts as one.
	clockJump = 10 * time.Second
)

// followClock has all pods get new tokens when the clock was set, or has gone on while the
// machine was suspended: timers know nothing of that, and the API refuses tokens by the
// clock.
func (k *Kubelet) followClock(ctx context.Context) {
	tick := time.NewTicker(clockPeriod)
	defer tick.Stop()
	for last := time.Now(); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		now := time.Now()
		if hasJumped(now.Round(0).Sub(last.Round(0)), now.Sub(last)) { // Round takes the timers' reading away
			k.log.InfoContext(ctx, "the clock was changed or the machine was suspended, renewing tokens")
			k.workers.refreshVolumes()
		}
		last = now
	}
}

// RenewTokens gives all pods new tokens: the key that signed the old ones is about to be
// dropped.
func (k *Kubelet) RenewTokens() {
	k.volumes.RenewTokens()
	k.workers.refreshVolumes()
}

// hasJumped compares the time that has passed by the clock with that by the timers.
func hasJumped(byClock, byTimers time.Duration) bool { return (byClock - byTimers).Abs() >= clockJump }

// Package backoff spaces the retries of a loop: each pause is twice as long as the one before, up to a limit.
//
// Its invariant: jitter only shortens a pause, so the limit holds.
//
// Delays that users know from upstream (CrashLoopBackOff, Jobs, the scheduler's queue) and those of
// pure state machines have no jitter, and are computed where they are used.
package backoff

import (
	"context"
	"math/rand/v2"
	"time"

	"skein.dev/skein/api/sleep"
)

// Backoff is the state of one retry loop. It is not safe for concurrent use.
type Backoff struct {
	first, limit, current time.Duration
}

// New returns a Backoff whose pauses grow from first to limit.
func New(first, limit time.Duration) *Backoff {
	first = min(first, limit)
	return &Backoff{first: first, limit: limit, current: first}
}

// Current returns the length of the next pause, without jitter.
func (b *Backoff) Current() time.Duration { return b.current }

// Next returns the next pause and doubles the one after it. It takes up to a quarter off at
// random, so that machines that failed together do not retry together.
func (b *Backoff) Next() time.Duration {
	pause := b.NextExact()
	return pause - rand.N(pause/4+1)
}

// NextExact is [Backoff.Next] without jitter, for a pause that must not be shorter than stated.
func (b *Backoff) NextExact() time.Duration {
	pause := b.current
	b.current += min(pause, b.limit-pause)
	return pause
}

// Wait sleeps for the next pause. It returns an error if ctx ends first.
func (b *Backoff) Wait(ctx context.Context) error { return sleep.For(ctx, b.Next()) }

// Reset makes the next pause the first one again.
func (b *Backoff) Reset() { b.current = b.first }

package backoff_test

import (
	"context"
	"math"
	"testing"
	"time"

	"skein.dev/skein/internal/lib/backoff"
)

func TestPausesDoubleUpToTheLimitAndStartAgainAfterAReset(t *testing.T) {
	b := backoff.New(time.Second, 5*time.Second)
	for range 100 {
		for _, want := range []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, 5 * time.Second, 5 * time.Second} {
			if got := b.Current(); got != want {
				t.Fatalf("the next pause is %v, want %v", got, want)
			}
			if got := b.Next(); got > want || got < want*3/4 {
				t.Fatalf("got a pause of %v, want three quarters to all of %v", got, want)
			}
		}
		b.Reset()
	}
}

func TestExactPausesHaveNoJitter(t *testing.T) {
	b := backoff.New(time.Second, 3*time.Second)
	for _, want := range []time.Duration{time.Second, 2 * time.Second, 3 * time.Second, 3 * time.Second} {
		if got := b.NextExact(); got != want {
			t.Fatalf("got a pause of %v, want %v", got, want)
		}
	}
}

func TestLoopsThatFailTogetherRetryApart(t *testing.T) {
	pauses := map[time.Duration]bool{}
	for range 100 {
		pauses[backoff.New(time.Second, time.Minute).Next()] = true
	}
	if len(pauses) < 50 {
		t.Errorf("100 loops got only %d different pauses", len(pauses))
	}
}

func TestPausesDoNotOverflow(t *testing.T) {
	b := backoff.New(time.Second, math.MaxInt64)
	for range 100 {
		if got := b.Next(); got <= 0 {
			t.Fatalf("got a pause of %v", got)
		}
	}
}

func TestWaitEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := backoff.New(time.Hour, time.Hour).Wait(ctx); err == nil {
		t.Error("got no error")
	}
}

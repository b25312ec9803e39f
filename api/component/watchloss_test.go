package component_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/api/component"
)

func TestAWatchOfTheKernelThatFailsBeginsAnew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		flushed, lost := make(chan struct{}), make(chan struct{}, 1)
		failures := 2
		watch := func(ctx context.Context, lost func()) error {
			if failures--; failures >= 0 {
				return errors.New("no buffer space available")
			}
			for {
				select {
				case <-ctx.Done():
					return nil
				case <-flushed:
					lost()
				}
			}
		}
		go component.WatchLoss(t.Context(), slog.New(slog.DiscardHandler), watch, lost)
		time.Sleep(time.Minute)
		<-lost // while nobody looked
		flushed <- struct{}{}
		<-lost
	})
}

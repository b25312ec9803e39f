// Package retry repeats what the API server must get done, however long the
// store has no quorum.
//
// Its invariant: it gives up only when its context ends.
package retry

import (
	"context"
	"log/slog"
	"time"

	"skein.dev/skein/internal/lib/backoff"
)

// The first pause between two attempts and the longest one.
const (
	MinPause = 200 * time.Millisecond
	MaxPause = 5 * time.Second
)

// UntilDone repeats f with growing pauses until it succeeds or ctx ends, whose
// error it returns. The task names f in the log.
func UntilDone(ctx context.Context, log *slog.Logger, task string, f func(context.Context) error) error {
	pause := backoff.New(MinPause, MaxPause)
	for {
		err := f(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		log.DebugContext(ctx, "task failed, retrying", "task", task, "pause", pause.Current(), "err", err)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pause.Next()):
		}
	}
}

package component

import (
	"context"
	"log/slog"
	"time"

	"skein.dev/skein/api/sleep"
)

// watchAgain is the pause before a watch that has failed begins anew.
const watchAgain = 5 * time.Second

// WatchLoss signals lost whenever watch says that another program has removed from the kernel what
// the component has written there, until ctx ends. lost must have room for one value. A watch that
// fails begins anew, after a signal: nobody has looked meanwhile.
func WatchLoss(ctx context.Context, log *slog.Logger, watch func(ctx context.Context, lost func()) error, lost chan<- struct{}) {
	signal := func() {
		select {
		case lost <- struct{}{}:
		default:
		}
	}
	for {
		err := watch(ctx, signal)
		if ctx.Err() != nil {
			return
		}
		log.WarnContext(ctx, "kernel watch failed, restarting it", "err", err, "retryAfter", watchAgain)
		if sleep.For(ctx, watchAgain) != nil {
			return
		}
		signal()
	}
}

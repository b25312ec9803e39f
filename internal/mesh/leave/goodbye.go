package leave

import (
	"context"
	"sync"
	"time"

	"skein.dev/skein/gossip"
	"skein.dev/skein/gossip/view"
)

// Announcer tells the other peers of a planned stop.
type Announcer interface {
	Announce(context.Context, view.Announcement) error
}

// NewGoodbye returns a part that tells the others why this daemon stops, so that they do not take it for dead.
// It may run several times at once; only the first run to end speaks.
func NewGoodbye(to Announcer, isLeaving func() bool) func(context.Context) error {
	var once sync.Once
	return func(ctx context.Context) (err error) {
		<-ctx.Done()
		once.Do(func() {
			what := gossip.Restarting
			if isLeaving() {
				what = gossip.Leaving
			}
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
			defer cancel()
			err = to.Announce(ctx, what)
		})
		return err
	}
}

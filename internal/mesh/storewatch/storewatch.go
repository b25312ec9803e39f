package storewatch

import (
	"context"
	"errors"
	"sync"
	"time"

	"skein.dev/skein/api/store"
)

// retryPause follows a watch that has failed.
const retryPause = time.Second

// Start returns a channel that gets a value at once, and after changes of the keys with the prefix.
// stop ends the watch and waits for its end.
func Start(ctx context.Context, s store.Store, prefix string) (_ <-chan struct{}, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	changed := make(chan struct{}, 1)
	var watching sync.WaitGroup
	watching.Go(func() { signalChanges(ctx, s, prefix, changed) })
	return changed, func() {
		cancel()
		watching.Wait()
	}
}

// signalChanges puts a value into changed, if there is none, after changes of the keys with the
// prefix, until ctx ends.
func signalChanges(ctx context.Context, s store.Store, prefix string, changed chan<- struct{}) {
	follow := func() error {
		w, err := s.Watch(prefix, false, s.Local().Revision())
		if err != nil {
			return err
		}
		defer w.Close()
		for {
			select { // also at first: what was written before the watch began is not in it
			case changed <- struct{}{}:
			default:
			}
			for events := 0; events == 0; {
				all, _, err := w.Next(ctx, true)
				if err != nil {
					return err
				}
				events = len(all)
			}
		}
	}
	for ctx.Err() == nil && !errors.Is(follow(), store.ErrClosed) {
		select {
		case <-ctx.Done():
		case <-time.After(retryPause):
		}
	}
}

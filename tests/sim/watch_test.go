package sim_test

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/store"
	"skein.dev/skein/raftstore"
)

// watcher follows the keys with a prefix through one peer after the other, as an
// informer does: it never asks again for what it has seen, and lists anew only
// when the history is gone.
type watcher struct {
	t      *testing.T
	prefix string

	rev    store.Revision            // seen through here
	mods   map[string]store.Revision // what exists, and since which revision so
	events int
	lists  int
}

// run watches through the peers until ctx ends. Most of the
// time it stays with a peer; now and then it lags behind.
func (w *watcher) run(ctx context.Context, peers []*peer, rng *rand.Rand) {
	at := peers[rng.IntN(len(peers))]
	for ctx.Err() == nil {
		if s := at.serving(); s != nil {
			w.watchFor(ctx, s, time.Duration(rng.Int64N(int64(8*time.Second))), rng.IntN(4) > 0)
		}
		if rng.IntN(3) == 0 {
			at = peers[rng.IntN(len(peers))]
		}
		pause := 50 * time.Millisecond
		if rng.IntN(8) == 0 {
			pause = time.Duration(rng.Int64N(int64(10 * time.Second)))
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
	}
}

// watchFor goes on from where w is through s, for so long.
func (w *watcher) watchFor(ctx context.Context, s *raftstore.Store, during time.Duration, wait bool) {
	ctx, cancel := context.WithTimeout(ctx, during)
	defer cancel()
	if w.mods == nil {
		w.listAnew(ctx, s)
		return
	}
	watch, err := s.Watch(w.prefix, false, w.rev)
	for err == nil {
		var events []*store.Event
		var through store.Revision
		if events, through, err = watch.Next(ctx, wait); err == nil {
			w.checkEvents(s, events, through)
		}
		if !wait { // a poll
			break
		}
	}
	if watch != nil {
		watch.Close()
	}
	if errors.Is(err, store.ErrCompacted) {
		w.listAnew(ctx, s)
	} else if err != nil && !errors.Is(err, store.ErrClosed) && ctx.Err() == nil {
		w.t.Errorf("watch %s after %d: %v", w.prefix, w.rev, err)
	}
}

func (w *watcher) listAnew(ctx context.Context, s *raftstore.Store) {
	v, err := s.Current(ctx)
	if err != nil {
		return
	}
	if v.Revision() < w.rev {
		w.t.Errorf("list %s: at %d, though %d was seen", w.prefix, v.Revision(), w.rev)
	}
	w.rev, w.mods = v.Revision(), modsOf(v, w.prefix)
	w.lists++
}

// checkEvents checks the events of a watch. Each names the one before it of its
// key, so that none can be missing, repeated or out of order.
func (w *watcher) checkEvents(s *raftstore.Store, events []*store.Event, through store.Revision) {
	last := w.rev + 1
	for _, e := range events {
		if e.Revision < last || e.Revision > through || !strings.HasPrefix(e.Key, w.prefix) {
			w.t.Errorf("watch %s: event of %s at %d, want from %d through %d", w.prefix, e.Key, e.Revision, last, through)
		}
		last = e.Revision
		before := store.Revision(0)
		if e.PrevKV != nil {
			before = e.PrevKV.ModRevision
		}
		if w.mods[e.Key] != before {
			w.t.Errorf("watch %s: event of %s at %d comes after that at %d, seen was %d", w.prefix, e.Key, e.Revision, before, w.mods[e.Key])
		}
		if delete(w.mods, e.Key); e.KV != nil {
			w.mods[e.Key] = e.KV.ModRevision
		}
	}
	if through < w.rev {
		w.t.Errorf("watch %s: went from %d back to %d", w.prefix, w.rev, through)
	}
	w.rev = through
	w.events += len(events)
	if v, err := s.At(through); err == nil && !maps.Equal(w.mods, modsOf(v, w.prefix)) {
		w.t.Errorf("watch %s: at %d it has seen %v, the store has %v", w.prefix, through, w.mods, modsOf(v, w.prefix))
	}
}

func modsOf(v store.View, prefix string) map[string]store.Revision {
	mods := map[string]store.Revision{}
	for e := range v.Ascend(prefix, "") {
		mods[e.Key] = e.ModRevision
	}
	return mods
}

// catchUp has w see all that s shows.
func (w *watcher) catchUp(ctx context.Context, s *raftstore.Store) {
	v := s.Local()
	for range 100 {
		if w.rev >= v.Revision() {
			break
		}
		w.watchFor(ctx, s, time.Second, false)
	}
	if w.rev > v.Revision() && s.Wait(ctx, w.rev) == nil { // the leader has written once more, by itself
		if then, err := s.At(w.rev); err == nil {
			v = then
		}
	}
	if w.rev == v.Revision() && maps.Equal(w.mods, modsOf(v, w.prefix)) {
		return
	}
	w.t.Errorf("watch %s: in the end at %d it has seen %v, the store at %d has %v", w.prefix, w.rev, w.mods, v.Revision(), modsOf(v, w.prefix))
}

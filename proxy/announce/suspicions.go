package announce

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
	"skein.dev/skein/internal/lib/change"
)

// Suspicions is a [member.View] in which a peer is Suspect as soon as the store's leader has found it
// silent: before its addresses move, and seconds before gossip knows. That is looked for only while
// there are such addresses.
type Suspicions struct {
	store Store
	view  member.View

	changed change.Signal
}

// NewSuspicions adds what the store knows to view. Changes are told while Run runs.
func NewSuspicions(s Store, view member.View) *Suspicions {
	return &Suspicions{store: s, view: view}
}

// Peers implements [member.View].
func (s *Suspicions) Peers() []member.Peer {
	all := s.view.Peers()
	silent, _ := readSilent(s.store.Local())
	for i, p := range all {
		if p.State == member.Alive && !p.Worker && slices.Contains(silent, p.Name) { // the record of a worker is from a former life
			all[i].State = member.Suspect
		}
	}
	return all
}

// Changed implements [member.View].
func (s *Suspicions) Changed() <-chan struct{} {
	return s.changed.Next()
}

func (s *Suspicions) tellChange() {
	s.changed.Notify()
}

// Run tells of the changes of the view and of the store until ctx ends.
func (s *Suspicions) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var following sync.WaitGroup
	defer following.Wait()
	defer cancel()
	following.Go(func() {
		for ctx.Err() == nil {
			next := s.view.Changed()
			s.tellChange()
			select {
			case <-ctx.Done():
			case <-next:
			}
		}
	})
	for {
		if err := s.followStore(ctx); ctx.Err() != nil {
			return nil // that is how it ends
		} else if !errors.Is(err, store.ErrCompacted) {
			return fmt.Errorf("watch unresponsive peers: %w", err)
		}
	}
}

// followStore tells of each change of who is silent, until its watch ends.
func (s *Suspicions) followStore(ctx context.Context) error {
	w, err := s.store.Watch(silentKeys, false, s.store.Local().Revision())
	if err != nil {
		return err
	}
	defer w.Close()
	for err == nil {
		s.tellChange()
		_, _, err = w.Next(ctx, true)
	}
	return err
}

package objects

import (
	"context"
	"errors"
	"time"

	"skein.dev/skein/api/store"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/apiserver/retry"
)

// Follow calls f now and again after changes of the objects of a group, or of a
// "group/resource", until ctx ends. It needs no informer and keeps no objects: f reads
// what it wants to know. If f fails it is called again after a moment.
func (r *Reader) Follow(ctx context.Context, group string, f func(context.Context) error) error {
	for ctx.Err() == nil {
		err := r.callOnChanges(ctx, registry.Root+"/"+group+"/", f)
		if errors.Is(err, store.ErrCompacted) || ctx.Err() != nil {
			continue
		}
		select {
		case <-ctx.Done():
		case <-time.After(retry.MinPause):
		}
	}
	return nil
}

// callOnChanges watches from before the first call of f on, so that no change
// is missed between what f reads and the first event.
func (r *Reader) callOnChanges(ctx context.Context, prefix string, f func(context.Context) error) error {
	w, err := r.store.Watch(prefix, false, r.store.Local().Revision())
	if err != nil {
		return err
	}
	defer w.Close()
	for {
		if err := f(ctx); err != nil {
			return err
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

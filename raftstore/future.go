package raftstore

import (
	"context"
	"errors"
	"reflect"

	"github.com/hashicorp/raft"
)

// waitForFuture returns the result of f, or raft.ErrRaftShutdown once stop is closed.
//
// Raft never answers for what it was given while it shut down, and for nothing while it cannot write
// down a new term; a goroutine that waited in our place would stay for ever. Its futures have a
// field for this, ShutdownCh, but their types are not exported.
func waitForFuture(f raft.Future, stop chan struct{}) error {
	if v := reflect.ValueOf(f); v.Kind() == reflect.Pointer { // else it is an error already
		v.Elem().FieldByName("ShutdownCh").Set(reflect.ValueOf(stop))
	}
	return f.Error()
}

// awaitFuture returns the result of f, or the error of ctx.
func awaitFuture(ctx context.Context, f raft.Future) error {
	stop := make(chan struct{})
	defer context.AfterFunc(ctx, func() { close(stop) })()
	err := waitForFuture(f, stop)
	if errors.Is(err, raft.ErrRaftShutdown) && ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

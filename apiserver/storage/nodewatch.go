package storage

import (
	"context"
	"errors"
	"sync"
	"time"

	"k8s.io/apiserver/pkg/storage"

	"skein.dev/skein/api/store"
)

const (
	nodeField = "spec.nodeName"
	// maxQueuedEvents is how far a watch may be behind the dispatcher before it reads the history by itself.
	maxQueuedEvents = 256
	// dispatchProgress is by how much the bookmarks of these watches may be older than others.
	dispatchProgress = 10 * time.Second
)

// nodeDispatcher reads a resource's events once for all watches that select one node's objects, as each worker's
// does, and hands each to the watches of its node. By cursors of their own each event would wake them all.
//
//	reads the history by itself ──has caught up──> attached ──queue is full, dispatcher fails──┐
//	            ^──────────────────────────────────────────────────────────────────────────────┘
type nodeDispatcher struct {
	mu       sync.Mutex // guards the fields below and those of all nodeWatches
	attached map[string]map[*nodeWatch]bool
	through  store.Revision     // all events up to it are in the queues
	stop     context.CancelFunc // nil while no watch is attached
}

// nodeWatch implements store.Watch. It may return events of other nodes too.
type nodeWatch struct {
	s     *Storage
	node  string
	attrs storage.AttrFunc
	wake  chan struct{} // has a value if a field below may have changed

	rev    store.Revision // all events up to it were returned, or are of other nodes
	queue  []*store.Event
	closed bool
}

// openCursor returns the cursor for a watch from a revision on.
func (s *Storage) openCursor(prefix string, opts storage.ListOptions, rev store.Revision) (store.Watch, error) {
	own, err := s.store.Watch(prefix, !opts.Recursive, rev)
	if err != nil || prefix != s.keyPrefix || opts.ProgressNotify || opts.Predicate.Field == nil {
		return own, err
	}
	node, ok := opts.Predicate.Field.RequiresExactMatch(nodeField)
	if !ok {
		return own, nil
	}
	own.Close()
	return &nodeWatch{s: s, node: node, attrs: opts.Predicate.GetAttrs, wake: make(chan struct{}, 1), rev: rev}, nil
}

// Next implements store.Watch.
func (w *nodeWatch) Next(ctx context.Context, wait bool) ([]*store.Event, store.Revision, error) {
	d := &w.s.dispatcher
	for {
		d.mu.Lock()
		events, isAttached, closed := w.queue, d.attached[w.node][w], w.closed
		if w.queue = nil; isAttached {
			w.rev = max(w.rev, d.through)
		}
		rev := w.rev
		d.mu.Unlock()
		var err error
		if closed {
			return nil, rev, store.ErrClosed
		}
		if !isAttached {
			events, rev, err = w.catchUp(ctx, rev)
		}
		if err != nil || len(events) > 0 || !wait {
			return events, rev, err
		}
		if isAttached {
			select {
			case <-w.wake:
			case <-ctx.Done():
				return nil, rev, ctx.Err()
			}
		}
	}
}

// catchUp reads the history after from, and attaches the watch if the dispatcher is no further than that.
func (w *nodeWatch) catchUp(ctx context.Context, from store.Revision) ([]*store.Event, store.Revision, error) {
	cursor, err := w.s.store.Watch(w.s.keyPrefix, false, from)
	if err != nil {
		return nil, from, err
	}
	defer cursor.Close()
	events, through, err := cursor.Next(ctx, false)
	if err != nil {
		return nil, from, err
	}
	d := &w.s.dispatcher
	d.mu.Lock()
	defer d.mu.Unlock()
	if w.rev = through; w.closed || d.stop != nil && d.through > through {
		return events, through, nil
	}
	if d.stop == nil {
		shared, err := w.s.store.Watch(w.s.keyPrefix, false, through)
		if err != nil {
			return nil, from, err
		}
		var own context.Context
		own, d.stop = context.WithCancel(context.WithoutCancel(ctx)) // it outlives the request that needs it first
		d.through, d.attached = through, map[string]map[*nodeWatch]bool{}
		go w.s.dispatchEvents(own, shared, w.attrs)
	}
	if d.attached[w.node] == nil {
		d.attached[w.node] = map[*nodeWatch]bool{}
	}
	d.attached[w.node][w] = true
	return events, through, nil
}

// Close implements store.Watch.
func (w *nodeWatch) Close() {
	d := &w.s.dispatcher
	d.mu.Lock()
	defer d.mu.Unlock()
	w.closed = true
	d.detachLocked(w)
}

func (w *nodeWatch) wakeReader() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// detachLocked has a watch go on by itself, right before what it has queued. The last one stops the dispatcher.
func (d *nodeDispatcher) detachLocked(w *nodeWatch) {
	if !d.attached[w.node][w] {
		return
	}
	if len(w.queue) > 0 {
		w.rev = w.queue[0].Revision - 1
	} else {
		w.rev = max(w.rev, d.through)
	}
	w.queue = nil
	if delete(d.attached[w.node], w); len(d.attached[w.node]) == 0 {
		delete(d.attached, w.node)
	}
	if w.wakeReader(); len(d.attached) == 0 {
		d.stop()
		d.stop = nil
	}
}

// dispatchEvents fills the queues until ctx ends. After an error each watch finds that by itself, and ends with it.
func (s *Storage) dispatchEvents(ctx context.Context, cursor store.Watch, attrs storage.AttrFunc) {
	defer cursor.Close()
	for ctx.Err() == nil {
		wait, cancel := context.WithTimeout(ctx, dispatchProgress)
		events, through, err := cursor.Next(wait, true)
		if cancel(); errors.Is(err, context.DeadlineExceeded) {
			events, through, err = cursor.Next(ctx, false)
		}
		nodes := make([][2]string, len(events))
		for i := 0; i < len(events) && err == nil; i++ {
			nodes[i], err = s.findNodes(ctx, events[i], attrs)
		}
		s.dispatcher.enqueueEvents(ctx, events, nodes, through, err)
	}
}

// findNodes returns the node of an object before an event and after it; the same twice if it was made or deleted.
func (s *Storage) findNodes(ctx context.Context, e *store.Event, attrs storage.AttrFunc) (both [2]string, _ error) {
	var nodes []string
	for _, kv := range []*store.KeyValue{e.PrevKV, e.KV} {
		if kv == nil {
			continue
		}
		node, err := s.readNode(ctx, kv, attrs)
		if err != nil {
			return both, err
		}
		nodes = append(nodes, node)
	}
	return [2]string{nodes[0], nodes[len(nodes)-1]}, nil
}

func (d *nodeDispatcher) enqueueEvents(ctx context.Context, events []*store.Event, nodes [][2]string, through store.Revision, failed error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if ctx.Err() != nil { // another may have begun
		return
	}
	if failed != nil {
		for _, all := range d.attached {
			for w := range all {
				w.closed = errors.Is(failed, store.ErrClosed) // only a cursor that waits is told
				d.detachLocked(w)
			}
		}
		return
	}
	for i, e := range events {
		for j, node := range nodes[i] {
			for w := range d.attached[node] {
				if e.Revision <= w.rev || j == 1 && node == nodes[i][0] {
					continue
				}
				if w.queue = append(w.queue, e); len(w.queue) > maxQueuedEvents {
					d.detachLocked(w)
				}
				w.wakeReader()
			}
		}
	}
	d.through = through
}

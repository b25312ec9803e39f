package storage

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"sync"

	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/storage"

	"skein.dev/skein/api/store"
)

// nodeIndex has the keys of a resource's objects by their node, for the list with which each worker begins. The
// request that needs it brings it up to date: it costs nothing until the first one, and nothing between two.
type nodeIndex struct {
	mu     sync.Mutex     // guards the fields below
	rev    store.Revision // of the state that it shows; 0: none
	nodeOf map[string]string
	keys   map[string]sets.Set[string]
}

// iterateCandidates is iterateKeys without most of the objects that are on another node than the request selects.
func (s *Storage) iterateCandidates(ctx context.Context, view store.View, prefix, from string, opts storage.ListOptions) iter.Seq[*store.KeyValue] {
	all := iterateKeys(view, prefix, from, opts.Recursive)
	if prefix != s.keyPrefix || opts.Predicate.Field == nil {
		return all
	}
	node, ok := opts.Predicate.Field.RequiresExactMatch(nodeField)
	if !ok {
		return all
	}
	keys, err := s.listKeysOnNode(ctx, view, node, opts.Predicate.GetAttrs)
	if err != nil {
		return all // the caller meets the error itself, or needs no history
	}
	return func(yield func(*store.KeyValue) bool) {
		for _, key := range sets.List(keys) {
			if e := view.Get(key); key >= from && e != nil && !yield(e) {
				return
			}
		}
	}
}

// listKeysOnNode returns at least the keys of the objects that view has on a node.
func (s *Storage) listKeysOnNode(ctx context.Context, view store.View, node string, attrs storage.AttrFunc) (sets.Set[string], error) {
	x := &s.byNode
	x.mu.Lock()
	defer x.mu.Unlock()
	if view.Revision() < x.rev {
		changed, err := s.listChangedKeys(ctx, view.Revision(), x.rev)
		return changed.Union(x.listKeys(node)), err
	}
	changed, err := s.listChangedKeys(ctx, x.rev, view.Revision())
	if err != nil {
		x.nodeOf, x.keys, changed = map[string]string{}, map[string]sets.Set[string]{}, sets.Set[string]{}
		for e := range view.Ascend(s.keyPrefix, s.keyPrefix) {
			changed.Insert(e.Key)
		}
	}
	x.rev = 0 // until it is whole
	for key := range changed {
		x.removeKey(key)
		if e := view.Get(key); e != nil {
			on, err := s.readNode(ctx, e, attrs)
			if _, isCorrupt := errors.AsType[*CorruptError](err); isCorrupt {
				on = anyNode
			} else if err != nil {
				return nil, err
			}
			x.addKey(key, on)
		}
	}
	x.rev = view.Revision()
	return x.listKeys(node), nil
}

// listChangedKeys returns at least the keys that were written after one revision and up to another.
func (s *Storage) listChangedKeys(ctx context.Context, after, through store.Revision) (sets.Set[string], error) {
	if after == 0 {
		return nil, store.ErrCompacted
	}
	cursor, err := s.store.Watch(s.keyPrefix, false, after)
	if err != nil {
		return nil, err
	}
	defer cursor.Close()
	keys := sets.Set[string]{}
	for after < through {
		events, reached, err := cursor.Next(ctx, false)
		if err != nil || reached == after {
			return nil, cmp.Or(err, store.ErrFuture)
		}
		for _, e := range events {
			keys.Insert(e.Key)
		}
		after = reached
	}
	return keys, nil
}

// anyNode is where objects are that cannot be read: each list meets them, and names them in its error.
const anyNode = "*"

func (x *nodeIndex) listKeys(node string) sets.Set[string] {
	return x.keys[node].Union(x.keys[anyNode])
}

func (x *nodeIndex) addKey(key, node string) {
	if x.keys[node] == nil {
		x.keys[node] = sets.Set[string]{}
	}
	x.keys[node].Insert(key)
	x.nodeOf[key] = node
}

func (x *nodeIndex) removeKey(key string) {
	if node, had := x.nodeOf[key]; had && x.keys[node].Delete(key).Len() == 0 {
		delete(x.keys, node)
	}
	delete(x.nodeOf, key)
}

func (s *Storage) readNode(ctx context.Context, e *store.KeyValue, attrs storage.AttrFunc) (string, error) {
	obj, err := s.coder.Load().readShared(ctx, e)
	if err != nil {
		return "", err
	}
	_, fields, err := attrs(obj)
	return fields[nodeField], err
}

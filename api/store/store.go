// Package store is the contract between the replicated store and the packages
// that keep cluster data in it. Its terms are etcd's.
//
// Its invariant: what a View shows never changes, and every peer that has
// applied revision N shows the same data at N.
package store

import (
	"context"
	"errors"
	"iter"
	"sync/atomic"

	"skein.dev/skein/api/role"
)

// Revision numbers the states of the store: it grows by one with each
// transaction that changed something and is equal on all peers.
// The first revision a store ever shows is 1; 0 means "none".
type Revision int64

// KeyValue is one key at one revision. It is immutable and shared; callers
// must not write to Value.
type KeyValue struct {
	Key            string
	Value          []byte
	CreateRevision Revision // the transaction that created the key
	ModRevision    Revision // the transaction that wrote Value
	TTL            int64    // seconds after ModRevision at which the leader deletes the key; 0: never
	ExpiresAt      int64    // the time of that by the mesh's own clock, in nanoseconds

	decoded atomic.Value
}

// Decoded returns the result of the first decode that was called for e. All
// callers share it and must treat it as read-only.
// Concurrent first calls may each decode; all return the same value.
// All callers for one key must pass an equivalent decode with one result type.
func (e *KeyValue) Decoded(decode func(*KeyValue) (any, error)) (any, error) {
	if v := e.decoded.Load(); v != nil {
		return v, nil
	}
	v, err := decode(e)
	if err != nil {
		return nil, err
	}
	if !e.decoded.CompareAndSwap(nil, v) {
		v = e.decoded.Load()
	}
	return v, nil
}

// Event is one change of one key. It is immutable and shared.
type Event struct {
	Revision Revision
	Key      string
	KV       *KeyValue // nil: the key was deleted
	PrevKV   *KeyValue // nil: the key was created

	shared atomic.Value
}

// Shared returns the result of the first share that was called for e, like
// [KeyValue.Decoded]: one encoding of an event then serves a thousand watches.
func (e *Event) Shared(share func(*Event) (any, error)) (any, error) {
	if v := e.shared.Load(); v != nil {
		return v, nil
	}
	v, err := share(e)
	if err != nil {
		return nil, err
	}
	if !e.shared.CompareAndSwap(nil, v) {
		v = e.shared.Load()
	}
	return v, nil
}

// View is the whole state at one revision. It is immutable, costs nothing to
// hold for a while, and is safe for concurrent use.
type View interface {
	Revision() Revision
	// Get returns nil if the key does not exist.
	Get(key string) *KeyValue
	// Ascend yields the keys that have the prefix and are >= from, in order.
	Ascend(prefix, from string) iter.Seq[*KeyValue]
	// Count returns how many keys have the prefix and are >= from.
	Count(prefix, from string) int
}

// Compare is a condition of a transaction: the key was last written at
// ModRevision, or does not exist if that is 0.
type Compare struct {
	Key         string
	ModRevision Revision
}

// Op is one write: a put, or with Delete set a removal. Deleting an absent
// key is no change.
type Op struct {
	Key    string
	Value  []byte
	TTL    int64 // seconds; 0: never expires
	Delete bool
}

// Txn is applied whole or not at all: the fence is checked first, then all
// compares; then all ops take effect at one revision.
type Txn struct {
	Compare []Compare
	Ops     []Op
	Fence   *role.Fence // nil: not fenced
}

// Result is the outcome of a transaction that was applied.
type Result struct {
	// Revision is the one that the ops made, or the present one if nothing changed.
	Revision Revision
	// Succeeded says that all compares were true and the ops were applied.
	Succeeded bool
	// Conflict is the present value of the first key whose compare was false;
	// nil if that key does not exist.
	Conflict *KeyValue
	// KVs has the new value of each op's key, nil for a delete; PrevKVs the
	// one before, nil if there was none.
	KVs, PrevKVs []*KeyValue
}

// Store is one peer's access to the replicated store. All methods are safe
// for concurrent use.
type Store interface { //nolint:interfacebloat // one replica: splitting what all its users need would only rename it
	// Propose commits t and returns its result once the local replica has
	// applied it: Local shows the change by then. Propose repeats what may
	// have been lost, but t is never applied twice. It blocks until then or
	// until ctx ends; after an ErrUnknown t may or may not be applied.
	// The caller must not change t's slices or values afterwards.
	Propose(ctx context.Context, t Txn) (Result, error)
	// Local is the newest state this replica has applied, without waiting.
	Local() View
	// Current is a state at least as new as every write acknowledged
	// anywhere before the call (a linearizable read). It fails with
	// ErrNoQuorum if a majority of voters cannot be asked before ctx ends.
	Current(ctx context.Context) (View, error)
	// At is the state at exactly rev: ErrCompacted if it is no longer kept,
	// ErrFuture if the replica has not reached it.
	At(rev Revision) (View, error)
	// Wait blocks until the replica has applied rev or ctx ends.
	Wait(ctx context.Context, rev Revision) error
	// Watch follows the keys with the prefix (or with exact set, that very
	// key) from the first change after rev on. It fails with ErrCompacted
	// if those changes are no longer kept.
	Watch(prefix string, exact bool, rev Revision) (Watch, error)
	// Verified reports whether this replica has succeeded with a
	// linearizable read since it started: until then what it shows may be
	// old, and nothing may be deleted because of it.
	Verified() bool
}

// Watch is a cursor on the history of changes; it buffers nothing, so a slow
// reader costs nothing and is told ErrCompacted when history has passed it.
type Watch interface {
	// Next blocks until there are changes and returns those of one or more
	// whole transactions, in order, and the revision through which the
	// watch has now seen everything. With wait false it returns at once,
	// possibly with no events and a higher through. It ends with
	// ErrCompacted, ErrClosed, or the error of ctx.
	Next(ctx context.Context, wait bool) (events []*Event, through Revision, err error)
	// Close frees the cursor and ends a Next under way.
	Close()
}

// The errors that callers branch on.
var (
	ErrCompacted  = errors.New("revision has been compacted")
	ErrFuture     = errors.New("revision has not been reached yet")
	ErrNoQuorum   = errors.New("no quorum: a majority of the voters is unreachable")
	ErrUnknown    = errors.New("outcome unknown: the proposal may or may not be applied")
	ErrTooLarge   = errors.New("value is too large")
	ErrOverloaded = errors.New("too many proposals are waiting")
	ErrFenced     = errors.New("fenced: the role has moved to another holder")
	ErrClosed     = errors.New("store is closed")
	ErrNoSpace    = errors.New("no space left for the log")
)

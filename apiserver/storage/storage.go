// Package storage implements k8s.io/apiserver's storage.Interface on the
// replicated store.
//
// Its invariant: there is no second copy of the state. Reads are views of the
// replica, every write is one transaction that compares the revision it was
// decided on, and all readers share an object that was decoded once.
package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/value"

	"skein.dev/skein/api/store"
)

// futureWait limits how long a request for a revision that the replica has not
// applied yet waits before it fails with "Too large resource version".
const futureWait = 3 * time.Second

// Config configures the storage of one resource.
type Config struct {
	Store store.Store
	// Codec encodes to the stored version and decodes to the hub type.
	Codec runtime.Codec
	// Root is the prefix of every key ("/registry"); Prefix is the resource's
	// own part ("/pods"), which every key handed to the storage begins with.
	Root, Prefix string
	Resource     schema.GroupResource
	New          func() runtime.Object
	NewList      func() runtime.Object
	// Transformer encrypts values; nil: they are not encrypted.
	Transformer value.Transformer
	// Join adds to t what must hold or change in the same transaction that
	// turns old into obj; old is nil on creation, obj on deletion. A write
	// that fails because of another key returns a [ClaimError], and the replica
	// has that key by then. Nil: nothing is added.
	Join func(ctx context.Context, t *store.Txn, key string, old, obj runtime.Object) error
	// MeasureStore returns the bytes that count against the store's quota, and the quota, 0 for
	// none. It is called for most writes. Nil: there is no quota.
	MeasureStore func() (used, quota int64)
	// Bare makes watches send a plain copy of each object instead of one that
	// shares its encoding with other watches.
	Bare bool
	// Uncached has each request and watch decode for itself. It is for objects that are large
	// and seldom read: else each version in the history stays in memory, decoded and encoded.
	Uncached bool
	// Live adds computed fields to the objects that requests read; nil: they
	// are returned as stored.
	Live *Live
	// Log gets errors that no caller gets; nil discards them.
	Log *slog.Logger
}

// Storage stores the objects of one resource. It implements storage.Interface
// and is safe for concurrent use.
type Storage struct {
	store             store.Store
	prefix            string
	resource          schema.GroupResource
	root              string
	keyPrefix         string // of every key: root and prefix
	newFunc           func() runtime.Object
	join              func(ctx context.Context, t *store.Txn, key string, old, obj runtime.Object) error
	measureStore      func() (used, quota int64)
	versioner         versioner
	sendsPlainObjects bool
	uncached          bool
	live              *Live
	estimatesSize     atomic.Bool
	compacted         atomic.Int64
	emptyAt           atomic.Int64 // a revision that has no object
	dispatcher        nodeDispatcher
	byNode            nodeIndex
	recent            recentEvents
	log               *slog.Logger

	// coder is replaced as a whole, never changed: decoded objects are
	// cached by its address.
	coder atomic.Pointer[coder]
}

var _ storage.Interface = (*Storage)(nil)

// New checks c and returns its storage.
func New(c Config) (*Storage, error) {
	if c.Store == nil || c.Codec == nil || c.New == nil || c.Prefix == "" {
		return nil, errors.New("storage: Store, Codec, New and Prefix are mandatory")
	}
	s := &Storage{
		store:             c.Store,
		root:              strings.TrimSuffix(c.Root, "/"),
		prefix:            normalizePrefix(c.Prefix),
		resource:          c.Resource,
		newFunc:           c.New,
		join:              c.Join,
		measureStore:      c.MeasureStore,
		sendsPlainObjects: c.Bare,
		uncached:          c.Uncached,
		live:              c.Live,
		log:               c.Log,
	}
	s.keyPrefix = joinPrefix(c.Root, c.Prefix)
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	s.setCoder(c.Codec, c.Transformer)
	return s, nil
}

func normalizePrefix(prefix string) string { return "/" + strings.Trim(prefix, "/") + "/" }

// joinPrefix returns the prefix of all keys of a resource.
func joinPrefix(root, prefix string) string {
	return strings.TrimSuffix(root, "/") + normalizePrefix(prefix)
}

func (s *Storage) setCoder(codec runtime.Codec, t value.Transformer) {
	_, dynamic := s.newFunc().(runtime.Unstructured)
	s.coder.Store(&coder{codec: codec, transformer: t, newFunc: s.newFunc, dynamic: dynamic, uncached: s.uncached})
}

// Versioner implements storage.Interface.
func (s *Storage) Versioner() storage.Versioner { return s.versioner }

// prepareKey checks a key of a request and adds the root to it.
func (s *Storage) prepareKey(key string, recursive bool) (string, error) {
	k, err := storage.PrepareKey(s.prefix, key, recursive)
	if err != nil {
		return "", err
	}
	return s.root + k, nil
}

// Get implements storage.Interface.
func (s *Storage) Get(ctx context.Context, key string, opts storage.GetOptions, out runtime.Object) error {
	k, err := s.prepareKey(key, false)
	if err != nil {
		return err
	}
	view, err := s.viewAtLeast(ctx, opts.ResourceVersion)
	if err != nil {
		return err
	}
	e := view.Get(k)
	if e == nil {
		if opts.IgnoreNotFound {
			return runtime.SetZeroValue(out)
		}
		return storage.NewKeyNotFoundError(k, 0)
	}
	obj, err := s.coder.Load().readShared(ctx, e)
	if err != nil {
		return asCorruptObjError(k, err)
	}
	// The copy is deep because callers often change a single object.
	obj, _ = s.newLiveFieldOverlay()(obj)
	return copyObject(out, obj.DeepCopyObject())
}

// viewAtLeast returns a state that satisfies the resource version of a request:
// "" asks for a linearizable read, "0" for any state, a number for one at least
// that new.
func (s *Storage) viewAtLeast(ctx context.Context, resourceVersion string) (store.View, error) {
	switch resourceVersion {
	case "":
		v, err := s.store.Current(ctx)
		return v, StoreError(err)
	case "0":
		return s.store.Local(), nil
	}
	rev, err := s.versioner.ParseResourceVersion(resourceVersion)
	if err != nil {
		return nil, apierrors.NewBadRequest(fmt.Sprintf("invalid resource version: %v", err))
	}
	if err := s.waitForRevision(ctx, rev); err != nil {
		return nil, err
	}
	return s.store.Local(), nil
}

// waitForRevision returns once the replica has applied rev. After futureWait it
// returns the error that tells clients to retry.
func (s *Storage) waitForRevision(ctx context.Context, rev uint64) error {
	if uint64(s.store.Local().Revision()) >= rev {
		return nil
	}
	wait, cancel := context.WithTimeout(ctx, futureWait)
	defer cancel()
	if s.store.Wait(wait, store.Revision(rev)) == nil {
		return nil
	}
	return storage.NewTooLargeResourceVersionError(rev, uint64(s.store.Local().Revision()), 1)
}

// Stats implements storage.Interface.
func (s *Storage) Stats(context.Context) (storage.Stats, error) {
	view := s.store.Local()
	from := s.root + s.prefix
	if !s.estimatesSize.Load() {
		return storage.Stats{ObjectCount: int64(view.Count(from, from))}, nil
	}
	var count, bytes int64
	for e := range view.Ascend(from, from) {
		count++
		bytes += int64(len(e.Value))
	}
	return storage.Stats{ObjectCount: count, EstimatedAverageObjectSizeBytes: bytes / max(count, 1)}, nil
}

// EnableResourceSizeEstimation implements storage.Interface. The replica
// knows its own keys, so the function is not needed.
func (s *Storage) EnableResourceSizeEstimation(storage.KeysFunc) error {
	s.estimatesSize.Store(true)
	return nil
}

// ReadinessCheck implements storage.Interface: the replica is always there;
// whether it can write is a check of its own.
func (s *Storage) ReadinessCheck() error { return nil }

// RequestWatchProgress implements storage.Interface. It does nothing: only
// upstream's cache in front of a remote store asks for it.
func (s *Storage) RequestWatchProgress(context.Context) error { return nil }

// GetCurrentResourceVersion implements storage.Interface.
func (s *Storage) GetCurrentResourceVersion(ctx context.Context) (uint64, error) {
	v, err := s.store.Current(ctx)
	if err != nil {
		return 0, StoreError(err)
	}
	return uint64(v.Revision()), nil
}

// CompactRevision implements storage.Interface: it returns the newest revision
// that a request has found compacted.
func (s *Storage) CompactRevision() int64 { return s.compacted.Load() }

// copyObject sets *out to *obj. Both must have the same type.
func copyObject(out, obj runtime.Object) error {
	dst, src := reflect.ValueOf(out), reflect.ValueOf(obj)
	if dst.Kind() != reflect.Pointer || dst.Type() != src.Type() {
		return fmt.Errorf("assign %T to %T: types differ", obj, out)
	}
	dst.Elem().Set(src.Elem())
	return nil
}

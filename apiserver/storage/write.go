package storage

import (
	"bytes"
	"context"
	"fmt"
	"reflect"

	"k8s.io/apimachinery/pkg/conversion"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/storage"

	"skein.dev/skein/api/role"
	"skein.dev/skein/api/store"
)

// Create implements storage.Interface.
//
// All writes follow one course. Deciding on this replica's state saves a round
// trip; it may be old, and the transaction finds that out:
//
//	state of the caller's cache or of this replica
//	  └─> decide (preconditions, validation, update)
//	        ├─ refused ─> decide again on a linearizable read; that decision counts
//	        └─ accepted ─> transaction: "the object still has this revision"
//	              ├─ it has ─> stored
//	              └─ it has not ─> decide again on the state that the store returned
func (s *Storage) Create(ctx context.Context, key string, obj, out runtime.Object, ttl uint64) error {
	k, err := s.prepareKey(key, false)
	if err != nil {
		return err
	}
	if v, err := s.versioner.ObjectResourceVersion(obj); err == nil && v != 0 {
		return storage.ErrResourceVersionSetOnCreate
	}
	if err := s.versioner.PrepareObjectForStorage(obj); err != nil {
		return fmt.Errorf("prepare %s for storage: %w", k, err)
	}
	c := s.coder.Load()
	data, err := runtime.Encode(c.codec, obj)
	if err != nil {
		return err
	}
	sealed, err := c.sealValue(ctx, k, data)
	if err != nil {
		return err
	}
	if err := s.checkQuota(ctx, pendingWrite{key: k, creates: true}); err != nil {
		if s.store.Local().Get(k) != nil {
			return storage.NewKeyExistsError(k, 0) // programs that make sure of their objects still start
		}
		return err
	}
	t := store.Txn{
		Compare: []store.Compare{{Key: k}},
		Ops:     []store.Op{{Key: k, Value: sealed, TTL: int64(ttl)}},
	}
	if err := s.joinTransaction(ctx, &t, k, nil, obj); err != nil {
		return err
	}
	res, err := s.proposeFenced(ctx, t)
	if err != nil {
		return err
	}
	if !res.Succeeded {
		return s.conflictError(k, 0, res, storage.NewKeyExistsError(k, 0))
	}
	if out == nil {
		return nil
	}
	return c.decodeInto(data, out, res.Revision)
}

// Add adds the creation of a cluster-wide object to t. The transaction fails if
// an object of the name exists.
func (s *Storage) Add(ctx context.Context, t *store.Txn, name string, obj runtime.Object) error {
	k, c := s.Keys("")+name, s.coder.Load()
	data, err := runtime.Encode(c.codec, obj)
	if err != nil {
		return fmt.Errorf("encode %s: %w", k, err)
	}
	if data, err = c.sealValue(ctx, k, data); err != nil {
		return err
	}
	t.Compare = append(t.Compare, store.Compare{Key: k})
	t.Ops = append(t.Ops, store.Op{Key: k, Value: data})
	return nil
}

// proposeFenced proposes t with the fencing token of ctx, if there is one.
func (s *Storage) proposeFenced(ctx context.Context, t store.Txn) (store.Result, error) {
	if f, ok := role.FenceFrom(ctx); ok {
		t.Fence = &f
	}
	res, err := s.store.Propose(ctx, t)
	return res, StoreError(err)
}

// joinTransaction adds to t what [Config].Join wants to hold or change with the object.
func (s *Storage) joinTransaction(ctx context.Context, t *store.Txn, key string, old, obj runtime.Object) error {
	if s.join == nil {
		return nil
	}
	return s.join(ctx, t, key, old, obj)
}

// conflictError explains a transaction that failed: with a ClaimError if the
// state of another key was the reason, and with otherwise if the object itself
// no longer has the revision mod.
func (s *Storage) conflictError(key string, mod store.Revision, res store.Result, otherwise error) error {
	if res.Conflict != nil && res.Conflict.Key != key {
		return &ClaimError{Key: res.Conflict.Key}
	}
	if res.Conflict == nil { // a key that should exist does not: which one?
		if e := s.store.Local().Get(key); mod == 0 && e == nil || e != nil && e.ModRevision == mod {
			return &ClaimError{}
		}
	}
	return otherwise
}

// objectState is an object as an update or a deletion found it.
type objectState struct {
	obj      runtime.Object // owned by the caller; nil: it could not be decoded
	data     []byte
	revision store.Revision
	stale    bool
	current  bool // read from the store for this write, not from a cache
}

// decodeState decodes e, which is nil if the key does not exist.
func (s *Storage) decodeState(ctx context.Context, key string, e *store.KeyValue, v reflect.Value, ignoreNotFound bool) (*objectState, error) {
	st := &objectState{current: true, obj: newObjectOfType(v)}
	if e == nil {
		if !ignoreNotFound {
			return nil, storage.NewKeyNotFoundError(key, 0)
		}
		return st, runtime.SetZeroValue(st.obj)
	}
	st.revision = e.ModRevision
	c := s.coder.Load()
	var err error
	if st.data, st.stale, err = c.unsealValue(ctx, e); err != nil {
		return st, err
	}
	return st, c.decodeInto(st.data, st.obj, e.ModRevision)
}

func newObjectOfType(v reflect.Value) runtime.Object {
	if u, ok := reflect.TypeAssert[runtime.Unstructured](v.Addr()); ok {
		return u.NewEmptyInstance()
	}
	return reflect.New(v.Type()).Interface().(runtime.Object)
}

// stateOfCached returns the state of an object that the caller has cached.
func (s *Storage) stateOfCached(obj runtime.Object) (*objectState, error) {
	rv, err := s.versioner.ObjectResourceVersion(obj)
	if err != nil {
		return nil, fmt.Errorf("read version of cached object: %w", err)
	}
	st := &objectState{obj: obj.DeepCopyObject(), revision: store.Revision(rv)}
	if err := s.versioner.PrepareObjectForStorage(st.obj); err != nil {
		return nil, fmt.Errorf("prepare cached object: %w", err)
	}
	if st.data, err = runtime.Encode(s.coder.Load().codec, st.obj); err != nil {
		return nil, err
	}
	return st, s.versioner.UpdateObject(st.obj, rv)
}

// Delete implements storage.Interface.
func (s *Storage) Delete(ctx context.Context, key string, out runtime.Object, pre *storage.Preconditions,
	validate storage.ValidateObjectFunc, cached runtime.Object, opts storage.DeleteOptions,
) error {
	k, err := s.prepareKey(key, false)
	if err != nil {
		return err
	}
	v, err := conversion.EnforcePtr(out)
	if err != nil {
		return fmt.Errorf("delete %s: %w", k, err)
	}
	if opts.ExpectTransformOrDecodeError {
		return s.deleteCorrupt(ctx, k, v, validate)
	}
	read := func() (*objectState, error) { return s.readState(ctx, k, v, false) }
	st, err := s.initialState(ctx, k, v, cached, read)
	if err != nil {
		return err
	}
	for {
		if err = pre.Check(k, st.obj); err == nil {
			err = validate(ctx, st.obj)
		}
		if err != nil {
			var same bool
			if st, same, err = s.refreshState(st, err, read); same || err != nil {
				return err
			}
			continue
		}
		t := store.Txn{Compare: []store.Compare{{Key: k, ModRevision: st.revision}}, Ops: []store.Op{{Key: k, Delete: true}}}
		if err := s.joinTransaction(ctx, &t, k, st.obj, nil); err != nil {
			return err
		}
		res, err := s.proposeFenced(ctx, t)
		if err != nil {
			return err
		}
		if res.Succeeded {
			return s.coder.Load().decodeInto(st.data, out, res.Revision)
		}
		if st, err = s.decodeState(ctx, k, res.Conflict, v, false); err != nil {
			return err
		}
	}
}

// deleteCorrupt deletes an object that cannot be decoded. It refuses readable
// objects, because they have finalizers and validation.
func (s *Storage) deleteCorrupt(ctx context.Context, k string, v reflect.Value, validate storage.ValidateObjectFunc) error {
	for e := s.store.Local().Get(k); ; {
		if e == nil {
			return storage.NewKeyNotFoundError(k, 0)
		}
		if _, err := s.decodeState(ctx, k, e, v, false); err == nil {
			return storage.NewInvalidObjError(k, "the object is not corrupt: an unsafe deletion is refused")
		}
		if err := validate(ctx, nil); err != nil {
			return err
		}
		t := store.Txn{Compare: []store.Compare{{Key: k, ModRevision: e.ModRevision}}, Ops: []store.Op{{Key: k, Delete: true}}}
		res, err := s.proposeFenced(ctx, t)
		if err != nil || res.Succeeded {
			return err
		}
		e = res.Conflict
	}
}

// readState returns the state of key by a linearizable read.
func (s *Storage) readState(ctx context.Context, key string, v reflect.Value, ignoreNotFound bool) (*objectState, error) {
	view, err := s.store.Current(ctx)
	if err != nil {
		return nil, StoreError(err)
	}
	return s.decodeState(ctx, key, view.Get(key), v, ignoreNotFound)
}

// initialState returns the state to decide on first: the caller's cached object
// or that of this replica. Both may be old. The transaction detects that for a
// write; only a refusal must be repeated on a current state, for which
// refreshState is.
func (s *Storage) initialState(ctx context.Context, key string, v reflect.Value, cached runtime.Object, read func() (*objectState, error)) (*objectState, error) {
	if cached != nil {
		return s.stateOfCached(cached)
	}
	e := s.store.Local().Get(key)
	if e == nil {
		return read()
	}
	st, err := s.decodeState(ctx, key, e, v, false)
	if err != nil {
		return read()
	}
	st.current = false
	return st, nil
}

// refreshState is called when a decision on st failed with cause. If st may be
// old it returns the current state to decide on. If st is current, same is true
// and err is cause.
func (s *Storage) refreshState(st *objectState, cause error, read func() (*objectState, error)) (next *objectState, same bool, err error) {
	if st.current {
		return st, true, cause
	}
	next, err = read()
	if err != nil {
		return nil, false, err
	}
	if next.revision == st.revision {
		return next, true, cause
	}
	return next, false, nil
}

// GuaranteedUpdate implements storage.Interface.
func (s *Storage) GuaranteedUpdate(ctx context.Context, key string, out runtime.Object, ignoreNotFound bool,
	pre *storage.Preconditions, update storage.UpdateFunc, cached runtime.Object,
) error {
	k, err := s.prepareKey(key, false)
	if err != nil {
		return err
	}
	v, err := conversion.EnforcePtr(out)
	if err != nil {
		return fmt.Errorf("update %s: %w", k, err)
	}
	read := func() (*objectState, error) { return s.readState(ctx, k, v, ignoreNotFound) }
	st, err := s.initialState(ctx, k, v, cached, read)
	if err != nil {
		return err
	}
	for {
		data, t, err := s.prepareUpdate(ctx, k, st, pre, update)
		if err != nil {
			var same bool
			if st, same, err = s.refreshState(st, err, read); same || err != nil {
				return err
			}
			continue
		}
		if !st.stale && bytes.Equal(data, st.data) {
			if st.current {
				return s.coder.Load().decodeInto(data, out, st.revision)
			}
			if st, err = read(); err != nil {
				return err
			}
			continue
		}
		res, err := s.proposeFenced(ctx, t)
		if err != nil {
			return err
		}
		if res.Succeeded {
			return s.coder.Load().decodeInto(data, out, res.Revision)
		}
		if err := s.conflictError(k, st.revision, res, nil); err != nil {
			return err
		}
		if st, err = s.decodeState(ctx, k, res.Conflict, v, ignoreNotFound); err != nil {
			return err
		}
	}
}

// prepareUpdate runs update on st. It returns the new encoding and the
// transaction that stores it.
func (s *Storage) prepareUpdate(ctx context.Context, k string, st *objectState, pre *storage.Preconditions, update storage.UpdateFunc) ([]byte, store.Txn, error) {
	if err := pre.Check(k, st.obj); err != nil {
		return nil, store.Txn{}, err
	}
	var old runtime.Object
	if s.join != nil && st.revision != 0 {
		old = st.obj.DeepCopyObject()
	}
	ttl := int64(0)
	if e := s.store.Local().Get(k); e != nil && e.ModRevision == st.revision {
		ttl = e.TTL
	}
	obj, newTTL, err := update(st.obj, storage.ResponseMeta{ResourceVersion: uint64(st.revision), TTL: ttl})
	if err != nil {
		return nil, store.Txn{}, err
	}
	if newTTL != nil {
		ttl = int64(*newTTL)
	}
	if err := s.versioner.PrepareObjectForStorage(obj); err != nil {
		return nil, store.Txn{}, fmt.Errorf("prepare %s for storage: %w", k, err)
	}
	c := s.coder.Load()
	data, err := runtime.Encode(c.codec, obj)
	if err != nil {
		return nil, store.Txn{}, err
	}
	sealed, err := c.sealValue(ctx, k, data)
	if err != nil {
		return nil, store.Txn{}, err
	}
	if err := s.checkQuota(ctx, pendingWrite{key: k, creates: st.revision == 0, size: len(k) + len(sealed), growth: len(data) - len(st.data)}); err != nil {
		return nil, store.Txn{}, err
	}
	t := store.Txn{
		Compare: []store.Compare{{Key: k, ModRevision: st.revision}},
		Ops:     []store.Op{{Key: k, Value: sealed, TTL: ttl}},
	}
	return data, t, s.joinTransaction(ctx, &t, k, old, obj)
}

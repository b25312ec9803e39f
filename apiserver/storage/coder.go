package storage

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/value"

	"skein.dev/skein/api/store"
)

// coder encodes the objects of one resource for the store and decodes them. A
// new codec or transformer makes a new coder.
type coder struct {
	codec       runtime.Codec
	transformer value.Transformer
	newFunc     func() runtime.Object
	// dynamic types (custom resources) are decoded differently by each
	// served version and schema, so the result is not cached.
	dynamic  bool
	uncached bool // see Config.Uncached
}

// sealContext binds an encrypted value to its key: copied to another key it
// does not decrypt.
type sealContext string

func (k sealContext) AuthenticatedData() []byte { return []byte(k) }

// unsealValue decrypts the value of e; stale reports that it was encrypted with
// an old key and should be written again.
func (c *coder) unsealValue(ctx context.Context, e *store.KeyValue) (data []byte, stale bool, err error) {
	if c.transformer == nil {
		return e.Value, false, nil
	}
	data, stale, err = c.transformer.TransformFromStorage(ctx, e.Value, sealContext(e.Key))
	if err != nil {
		return nil, false, storage.NewInternalError(fmt.Errorf("decrypt %s: %w", e.Key, err))
	}
	return data, stale, nil
}

// sealValue encrypts the encoded object that is to be stored under key.
func (c *coder) sealValue(ctx context.Context, key string, data []byte) ([]byte, error) {
	if c.transformer == nil {
		return data, nil
	}
	out, err := c.transformer.TransformToStorage(ctx, data, sealContext(key))
	if err != nil {
		return nil, storage.NewInternalError(fmt.Errorf("encrypt %s: %w", key, err))
	}
	return out, nil
}

// decodeInto decodes data into obj and sets its resource version to rev.
func (c *coder) decodeInto(data []byte, obj runtime.Object, rev store.Revision) error {
	got, _, err := c.codec.Decode(data, nil, obj)
	if err != nil {
		return &CorruptError{Cause: fmt.Errorf("object not decodable: revision=%d: %w", rev, err)}
	}
	if got != obj {
		return &CorruptError{Cause: fmt.Errorf("object not decodable: got %T, want %T", got, obj)}
	}
	if _, ok := obj.(runtime.Unstructured); !ok {
		obj.GetObjectKind().SetGroupVersionKind(schema.GroupVersionKind{})
	}
	return storage.APIObjectVersioner{}.UpdateObject(obj, uint64(rev))
}

// readInto decodes the value of e into obj, which stays the caller's own.
func (c *coder) readInto(ctx context.Context, e *store.KeyValue, obj runtime.Object) error {
	data, _, err := c.unsealValue(ctx, e)
	if err != nil {
		return err
	}
	return c.decodeInto(data, obj, e.ModRevision)
}

// decodedObjects caches the decoded object of one stored value, with the value
// itself. Nearly always a single coder reads it; further ones have their own
// object.
type decodedObjects struct {
	mu           sync.Mutex // guards the fields below
	firstCoder   *coder
	obj          runtime.Object
	otherObjects map[*coder]runtime.Object
}

func (k *decodedObjects) findDecoded(c *coder) runtime.Object {
	if k.firstCoder == c {
		return k.obj
	}
	return k.otherObjects[c]
}

func (k *decodedObjects) keepDecoded(c *coder, obj runtime.Object) {
	if k.firstCoder == nil {
		k.firstCoder, k.obj = c, obj
		return
	}
	if k.otherObjects == nil {
		k.otherObjects = map[*coder]runtime.Object{}
	}
	k.otherObjects[c] = obj
}

// decodedObjectsOf returns the cache of e, nil if no request has decoded e yet.
func decodedObjectsOf(e *store.KeyValue) *decodedObjects {
	v, err := e.Decoded(func(*store.KeyValue) (any, error) { return nil, errNotRead })
	if err != nil {
		return nil
	}
	k, _ := v.(*decodedObjects)
	return k
}

var errNotRead = errors.New("not read yet")

// dropDecoded empties the cache, so that the objects can be garbage collected.
func (k *decodedObjects) dropDecoded() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.firstCoder, k.obj, k.otherObjects = nil, nil, nil
}

// readUncached returns the object of e with the resource version rev and adds
// nothing to the cache. The object is read-only: it is shared if a request has
// cached it before.
func (c *coder) readUncached(ctx context.Context, e *store.KeyValue, rev store.Revision) (runtime.Object, error) {
	if k := decodedObjectsOf(e); k != nil {
		k.mu.Lock()
		obj := k.findDecoded(c)
		k.mu.Unlock()
		if obj != nil && rev == e.ModRevision {
			return obj, nil
		}
		if obj != nil {
			return withRevision(obj, rev)
		}
	}
	obj := c.newFunc()
	if err := c.readInto(ctx, e, obj); err != nil || rev == e.ModRevision {
		return obj, err
	}
	return obj, storage.APIObjectVersioner{}.UpdateObject(obj, uint64(rev))
}

// readShared returns the object of e from the cache, which it fills. The object
// is read-only: all readers share it.
func (c *coder) readShared(ctx context.Context, e *store.KeyValue) (runtime.Object, error) {
	if c.dynamic || c.uncached {
		obj := c.newFunc()
		return obj, c.readInto(ctx, e, obj)
	}
	v, err := e.Decoded(func(*store.KeyValue) (any, error) { return &decodedObjects{}, nil })
	if err != nil {
		return nil, err
	}
	k := v.(*decodedObjects)
	k.mu.Lock()
	defer k.mu.Unlock()
	if obj := k.findDecoded(c); obj != nil {
		return obj, nil
	}
	obj := c.newFunc()
	if err := c.readInto(ctx, e, obj); err != nil {
		return nil, err
	}
	k.keepDecoded(c, obj)
	return obj, nil
}

// withRevision returns a copy of obj with another resource version. Typed objects
// share everything below the first level with it.
func withRevision(obj runtime.Object, rev store.Revision) (runtime.Object, error) {
	var out runtime.Object
	if _, ok := obj.(runtime.Unstructured); ok {
		out = obj.DeepCopyObject()
	} else {
		v := reflect.New(reflect.TypeOf(obj).Elem())
		v.Elem().Set(reflect.ValueOf(obj).Elem())
		out = v.Interface().(runtime.Object)
	}
	return out, storage.APIObjectVersioner{}.UpdateObject(out, uint64(rev))
}

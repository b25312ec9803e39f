package run

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
)

// KeyOf returns the key of an API object.
func KeyOf(obj any) (Key, bool) {
	m, err := meta.Accessor(obj)
	if err != nil {
		return Key{}, false
	}
	return Key{Namespace: m.GetNamespace(), Name: m.GetName()}, true
}

// OwnerKeys maps an object to its controller, if that is of the given kind.
func OwnerKeys(kind string) func(any) []Key {
	return func(obj any) []Key {
		m, err := meta.Accessor(obj)
		if err != nil {
			return nil
		}
		ref := metav1.GetControllerOf(m)
		if ref == nil || ref.Kind != kind {
			return nil
		}
		return []Key{{Namespace: m.GetNamespace(), Name: ref.Name}}
	}
}

// KeysOf returns the keys of objects.
func KeysOf[T metav1.Object](all []T) []Key {
	keys := make([]Key, 0, len(all))
	for _, o := range all {
		keys = append(keys, Key{Namespace: o.GetNamespace(), Name: o.GetName()})
	}
	return keys
}

// EnqueueOnChange returns a Feed that adds keys at first and after each change. The channel that
// changed returns is closed by the next one.
func EnqueueOnChange(changed func() <-chan struct{}, keys func() []Key) func(ctx context.Context, add func(Key)) error {
	return func(ctx context.Context, add func(Key)) error {
		for {
			next := changed() // before the keys: none is missed
			for _, k := range keys() {
				add(k)
			}
			select {
			case <-ctx.Done():
				return nil
			case <-next:
			}
		}
	}
}

// NoKeys is for sources that a controller reads, but whose changes cause no
// reconcile.
func NoKeys(any) []Key { return nil }

// SingleKey maps every object to the same key, for a controller that handles
// everything in one reconcile.
func SingleKey(name string) func(any) []Key {
	keys := []Key{{Name: name}}
	return func(any) []Key { return slices.Clone(keys) }
}

// Names of the indices that controllers share.
const (
	ownerIndex = "controllers/owner"
	valueIndex = "controllers/by"
)

const orphans = "orphans/"

// IndexByOwner adds the index that [Owned] and [ControlledBy] need, unless the
// informer has it.
func IndexByOwner(inf cache.SharedIndexInformer) error {
	return component.AddIndex(inf, ownerIndex, func(obj any) ([]string, error) {
		m, err := meta.Accessor(obj)
		if err != nil {
			return nil, fmt.Errorf("index by owner: %w", err)
		}
		if ref := metav1.GetControllerOfNoCopy(m); ref != nil {
			return []string{string(ref.UID)}, nil
		}
		return []string{orphans + m.GetNamespace()}, nil
	})
}

// Owned returns the objects controlled by owner and those of its namespace
// that no controller owns.
func Owned(inf cache.SharedIndexInformer, owner metav1.Object) (owned, orphan []any) {
	ix := inf.GetIndexer()
	owned, _ = ix.ByIndex(ownerIndex, string(owner.GetUID())) // the only error is a missing index, which IndexByOwner made
	orphan, _ = ix.ByIndex(ownerIndex, orphans+owner.GetNamespace())
	return owned, orphan
}

// ControlledBy returns the objects whose controller has the UID.
func ControlledBy(inf cache.SharedIndexInformer, uid types.UID) []any {
	got, _ := inf.GetIndexer().ByIndex(ownerIndex, string(uid)) // as above
	return got
}

// IndexBy adds an index of objects by some of their values for [ByIndex],
// unless the informer has one of that name.
func IndexBy(inf cache.SharedIndexInformer, name string, values func(any) []string) error {
	return component.AddIndex(inf, valueIndex+"/"+name, func(obj any) ([]string, error) { return values(obj), nil })
}

// ByIndex returns the objects that have a value in the named index.
func ByIndex(inf cache.SharedIndexInformer, name, value string) []any {
	got, _ := inf.GetIndexer().ByIndex(valueIndex+"/"+name, value) // as above
	return got
}

// ListIndexValues returns the values that objects have in the named index.
func ListIndexValues(inf cache.SharedIndexInformer, name string) []string {
	return inf.GetIndexer().ListIndexFuncValues(valueIndex + "/" + name)
}

// KeysByIndex returns the keys of the objects that [ByIndex] does.
func KeysByIndex(inf cache.SharedIndexInformer, name, value string) (keys []Key) {
	for _, obj := range ByIndex(inf, name, value) {
		if key, ok := KeyOf(obj); ok {
			keys = append(keys, key)
		}
	}
	return keys
}

// StoreRevision returns the newest revision that an informer's store shows, or
// 0 if it is not known.
func StoreRevision(inf cache.SharedIndexInformer) uint64 {
	n, err := strconv.ParseUint(inf.GetIndexer().LastStoreSyncResourceVersion(), 10, 64)
	if err != nil {
		return 0
	}
	return n
}

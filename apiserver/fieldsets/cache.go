package fieldsets

import (
	"crypto/sha256"
	"reflect"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/utils/lru"
)

// A cache has at most maxShapes entries of maxEntryBytes.
const maxShapes, maxEntryBytes = 128, 16 << 10

// Object is one of a built-in kind.
type Object interface {
	runtime.Object
	metav1.Object
}

// Cache has the managedFields of one kind's latest shapes. It is safe for concurrent use.
type Cache struct {
	kind    schema.GroupVersionKind
	library *managedfields.FieldManager
	entries *lru.Cache // hash of a shape → *metav1.ManagedFieldsEntry
}

// NewCache returns one for a kind that has no RawExtension, and whose objects are not converted to another version.
func NewCache(kind schema.GroupVersionKind, library *managedfields.FieldManager) *Cache {
	return &Cache{kind: kind, library: library, entries: lru.New(maxShapes)}
}

// SetManagedFields makes manager the owner of all fields of a new object that has no managedFields.
func (c *Cache) SetManagedFields(obj Object, manager string) {
	obj.GetObjectKind().SetGroupVersionKind(c.kind) // as the library leaves it
	// By namespace too: else the time of a create would tell a tenant whether he has guessed another's pod.
	shape := sha256.Sum256(appendShape(appendText(appendText(make([]byte, 0, 512), obj.GetNamespace()), manager), reflect.ValueOf(obj), false))
	if found, ok := c.entries.Get(shape); ok {
		entry := found.(*metav1.ManagedFieldsEntry).DeepCopy() // the cache has no other
		entry.Time.Time = time.Now().UTC()
		obj.SetManagedFields([]metav1.ManagedFieldsEntry{*entry})
		return
	}
	empty := reflect.New(reflect.TypeOf(obj).Elem()).Interface().(Object)
	c.library.UpdateNoErrors(empty, obj, manager)
	if all := obj.GetManagedFields(); len(all) == 1 && all[0].Size() <= maxEntryBytes {
		c.entries.Add(shape, all[0].DeepCopy())
	}
}

package ingress

import (
	"fmt"
	"maps"
	"sync"

	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/gateway"
)

// references finds what rules refer to, and knows what it was asked for: the data plane needs that, and
// other Services, Secrets and ConfigMaps may change without a new translation.
type references struct {
	informers map[string]cache.SharedIndexInformer // by kind
	changed   func()                               // is called when something changes that was read
	watched   bool

	mu   sync.Mutex                  // guards the field below
	read map[feed.Key]gateway.Object // nil: it does not exist
}

// watchChanges has changed called from now on. Only its first call counts.
func (r *references) watchChanges() error {
	if r.watched {
		return nil
	}
	for kind, informer := range r.informers {
		if _, err := informer.AddEventHandler(onAnyEvent(func(obj any) {
			name, _ := cache.DeletionHandlingObjectToName(obj) // all have one
			r.mu.Lock()
			defer r.mu.Unlock()
			if _, ok := r.read[feed.Key{Kind: kind, NamespacedName: name.AsNamespacedName()}]; ok {
				r.changed()
			}
		})); err != nil {
			return fmt.Errorf("watch objects of kind %s: %w", kind, err)
		}
	}
	r.watched = true
	return nil
}

// forgetReads is called before all is read anew.
func (r *references) forgetReads() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.read = map[feed.Key]gateway.Object{}
}

// findObject returns an object as it was when it was first asked for; nil: there is none.
func (r *references) findObject(key feed.Key) gateway.Object {
	r.mu.Lock() // so that no change is missed between the reading and the note
	defer r.mu.Unlock()
	if _, ok := r.read[key]; !ok {
		obj, _, _ := r.informers[key.Kind].GetIndexer().GetByKey(cache.NamespacedNameAsObjectName(key.NamespacedName).String()) // an informer's store does not fail
		r.read[key], _ = obj.(gateway.Object)
	}
	return r.read[key]
}

// listReads returns the objects that were asked for and exist.
func (r *references) listReads() map[feed.Key]gateway.Object {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := maps.Clone(r.read)
	maps.DeleteFunc(all, func(_ feed.Key, obj gateway.Object) bool { return obj == nil })
	return all
}

// onAnyEvent returns a handler that calls f with each object that is added, updated or deleted.
func onAnyEvent(f func(obj any)) cache.ResourceEventHandler {
	return cache.ResourceEventHandlerFuncs{AddFunc: f, UpdateFunc: func(_, obj any) { f(obj) }, DeleteFunc: f}
}

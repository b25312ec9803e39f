// Package operator follows the objects of prometheus-operator's kinds, as long as their
// CustomResourceDefinitions exist, and tells their owners what is not carried out.
//
// Its invariant: a kind that is not defined costs nothing.
package operator

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
)

// The API group and its resources.
const (
	Group           = "monitoring.coreos.com"
	ServiceMonitors = "servicemonitors"
	PodMonitors     = "podmonitors"
	PrometheusRules = "prometheusrules"
)

// IsClusterWide reports whether the objects in a namespace may be about all namespaces. Those
// of others could else read and forge the metrics of their neighbours.
func IsClusterWide(namespace string) bool {
	return namespace == metav1.NamespaceSystem || namespace == "monitoring"
}

// Access leads to the objects. The zero value has none.
type Access struct {
	Client dynamic.Interface
	// Definitions are informers, run by others, of which one has each CustomResourceDefinition of
	// the group that exists.
	Definitions []cache.SharedIndexInformer
}

// Objects has the objects of one resource, each as a T. It is safe for concurrent use.
type Objects[T any] struct {
	Access   Access
	Resource string
	Read     func(*unstructured.Unstructured) T
	Changed  func() // must not block

	mu    sync.Mutex // guards the field below
	byKey map[string]T
}

// List returns the objects by namespace and name.
func (o *Objects[T]) List() []T {
	o.mu.Lock()
	defer o.mu.Unlock()
	var all []T
	for _, key := range slices.Sorted(maps.Keys(o.byKey)) {
		all = append(all, o.byKey[key])
	}
	return all
}

// Run keeps the objects current until ctx ends.
func (o *Objects[T]) Run(ctx context.Context) error {
	name, defined := o.Resource+"."+Group, component.NewDirty[string]()
	for _, informer := range o.Access.Definitions {
		note := func(obj any) {
			if component.ObjectKey(obj) == name {
				defined.Add(name)
			}
		}
		handle, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: note, DeleteFunc: note})
		if err != nil {
			return fmt.Errorf("watch the definition of %s: %w", o.Resource, err)
		}
		defer func() { _ = informer.RemoveEventHandler(handle) }() // the handle is its own
	}
	stop := func() {}
	for {
		select {
		case <-ctx.Done():
			stop()
			return nil
		case <-defined.Wake():
		}
		stop()
		stop = func() {}
		if slices.ContainsFunc(o.Access.Definitions, func(i cache.SharedIndexInformer) bool {
			_, exists, _ := i.GetStore().GetByKey(name) // a store in memory does not fail
			return exists
		}) {
			stop = o.watchObjects(ctx)
		}
	}
}

// watchObjects follows the objects until stop is called, which forgets them.
func (o *Objects[T]) watchObjects(ctx context.Context) (stop func()) {
	client := o.Access.Client.Resource(schema.GroupVersionResource{Group: Group, Version: "v1", Resource: o.Resource})
	informer := cache.NewSharedIndexInformer(component.ListFirst(client), &unstructured.Unstructured{}, 0, nil)
	change := func(do func()) {
		o.mu.Lock()
		do()
		o.mu.Unlock()
		o.Changed()
	}
	put := func(obj any) {
		if u, ok := obj.(*unstructured.Unstructured); ok {
			read := o.Read(u)
			change(func() { o.byKey[component.ObjectKey(u)] = read })
		}
	}
	change(func() { o.byKey = map[string]T{} })
	// Both fail only once the informer runs. A new kind is not served at once; the list is tried again.
	_ = informer.SetWatchErrorHandlerWithContext(func(context.Context, *cache.Reflector, error) {})
	_, _ = informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: put, UpdateFunc: func(_, obj any) { put(obj) },
		DeleteFunc: func(obj any) { change(func() { delete(o.byKey, component.ObjectKey(obj)) }) },
	})
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { informer.RunWithContext(ctx) })
	return func() {
		cancel()
		running.Wait()
		change(func() { o.byKey = nil })
	}
}

// ReferTo returns the reference by which events name u.
func ReferTo(u *unstructured.Unstructured) corev1.ObjectReference {
	return corev1.ObjectReference{APIVersion: u.GetAPIVersion(), Kind: u.GetKind(), Namespace: u.GetNamespace(), Name: u.GetName(), UID: u.GetUID()}
}

// Remark says what is not carried out of an object.
type Remark struct {
	About corev1.ObjectReference
	Text  string
}

// Teller turns remarks into events. It is for one goroutine.
type Teller struct {
	Recorder events.EventRecorder
	told     map[Remark]bool
}

// Tell takes all remarks that hold now, and records those that did not at the last call.
func (t *Teller) Tell(remarks []Remark) {
	holding := map[Remark]bool{}
	for _, r := range remarks {
		if !t.told[r] && !holding[r] {
			t.Recorder.Eventf(&r.About, nil, corev1.EventTypeWarning, "NotCarriedOut", "Monitor", "%.900s", r.Text)
		}
		holding[r] = true
	}
	t.told = holding
}

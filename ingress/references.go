package ingress

import (
	"crypto/tls"
	"fmt"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
)

// references finds what objects of the Gateway API refer to, and knows what it was asked for: other
// Services, Secrets and ConfigMaps may change without a new translation. It implements gateway.Reader.
type references struct {
	core    coreinformers.Interface
	certs   *certificates
	watched bool

	mu   sync.Mutex // guards the field below
	read map[reference]bool
}

type reference struct{ kind, key string }

func (r *references) listInformers() map[string]cache.SharedIndexInformer {
	return map[string]cache.SharedIndexInformer{
		"Service": r.core.Services().Informer(), "Secret": r.core.Secrets().Informer(),
		"ConfigMap": r.core.ConfigMaps().Informer(), "Namespace": r.core.Namespaces().Informer(),
	}
}

// watchChanges has changed called from now on when something changes that was read. Only its first
// call counts.
func (r *references) watchChanges(changed func()) error {
	if r.watched {
		return nil
	}
	for kind, informer := range r.listInformers() {
		if _, err := informer.AddEventHandler(onAnyEvent(func(obj any) {
			r.mu.Lock()
			defer r.mu.Unlock()
			if r.read[reference{kind, component.ObjectKey(obj)}] {
				changed()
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
	r.read = map[reference]bool{}
}

// noteRead is called before an object is read, so that no change is missed in between.
func (r *references) noteRead(kind, key string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.read[reference{kind, key}] = true
}

// Service implements gateway.Reader.
func (r *references) Service(name types.NamespacedName) *corev1.Service {
	r.noteRead("Service", name.String())
	svc, _ := r.core.Services().Lister().Services(name.Namespace).Get(name.Name) // it fails only if there is none
	return svc
}

// ConfigMap implements gateway.Reader.
func (r *references) ConfigMap(name types.NamespacedName) *corev1.ConfigMap {
	r.noteRead("ConfigMap", name.String())
	m, _ := r.core.ConfigMaps().Lister().ConfigMaps(name.Namespace).Get(name.Name) // likewise
	return m
}

// Certificate implements gateway.Reader.
func (r *references) Certificate(name types.NamespacedName) (*tls.Certificate, error) {
	r.noteRead("Secret", name.String())
	return r.certs.readSecret(name)
}

// NamespaceLabels implements gateway.Reader.
func (r *references) NamespaceLabels(name string) labels.Set {
	r.noteRead("Namespace", name)
	ns, err := r.core.Namespaces().Lister().Get(name)
	if err != nil {
		return nil
	}
	return ns.Labels
}

// onAnyEvent returns a handler that calls f with each object that is added, updated or deleted.
func onAnyEvent(f func(obj any)) cache.ResourceEventHandler {
	return cache.ResourceEventHandlerFuncs{AddFunc: f, UpdateFunc: func(_, obj any) { f(obj) }, DeleteFunc: f}
}

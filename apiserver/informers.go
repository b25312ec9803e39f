package apiserver

import (
	"iter"
	"reflect"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	apiextensionshelpers "k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/informers/apps"
	"k8s.io/client-go/informers/autoscaling"
	"k8s.io/client-go/informers/batch"
	"k8s.io/client-go/informers/coordination"
	"k8s.io/client-go/informers/core"
	"k8s.io/client-go/informers/discovery"
	"k8s.io/client-go/informers/flowcontrol"
	"k8s.io/client-go/informers/internalinterfaces"
	"k8s.io/client-go/informers/networking"
	"k8s.io/client-go/informers/node"
	"k8s.io/client-go/informers/policy"
	"k8s.io/client-go/informers/rbac"
	"k8s.io/client-go/informers/resource"
	"k8s.io/client-go/informers/scheduling"
	"k8s.io/client-go/informers/storage"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/store"
	"skein.dev/skein/apiserver/objects"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/apiserver/replica"
)

// Informers returns a factory whose informers of this server's kinds read the
// replica itself: no request, no encoding, and the very objects that all other
// readers share, which nobody may change. Other kinds go through client.
// An informer exists once somebody has asked for it.
func (s *Server) Informers(client kubernetes.Interface) informers.SharedInformerFactory {
	f := &informerFactory{
		SharedInformerFactory: informers.NewSharedInformerFactory(client, 0), server: s,
		resources: map[reflect.Type]*registry.Resource{},
	}
	for _, r := range s.resources {
		f.resources[reflect.TypeOf(r.Kind.New())] = r
	}
	return f
}

// RoleBindings yields those of all namespaces from the replica: the shared objects, which nobody may change.
func (s *Server) RoleBindings() iter.Seq[*rbacv1.RoleBinding] {
	return objects.All[*rbacv1.RoleBinding](s.objects, rbacv1.GroupName+"/rolebindings", "")
}

// informerFactory makes the informers of known types read the replica. The groups'
// accessors are overridden because each hands its factory on.
type informerFactory struct {
	informers.SharedInformerFactory

	server    *Server
	resources map[reflect.Type]*registry.Resource
}

// InformerFor implements informers.SharedInformerFactory.
func (f *informerFactory) InformerFor(obj runtime.Object, make internalinterfaces.NewInformerFunc) cache.SharedIndexInformer {
	r := f.resources[reflect.TypeOf(obj)]
	if r == nil {
		return f.SharedInformerFactory.InformerFor(obj, make)
	}
	return f.SharedInformerFactory.InformerFor(obj, func(kubernetes.Interface, time.Duration) cache.SharedIndexInformer {
		return f.server.hub.Informer(f.server.replicaKind(r))
	})
}

// Apps implements informers.SharedInformerFactory.
func (f *informerFactory) Apps() apps.Interface { return apps.New(f, metav1.NamespaceAll, nil) }

// Autoscaling implements informers.SharedInformerFactory.
func (f *informerFactory) Autoscaling() autoscaling.Interface {
	return autoscaling.New(f, metav1.NamespaceAll, nil)
}

// Batch implements informers.SharedInformerFactory.
func (f *informerFactory) Batch() batch.Interface { return batch.New(f, metav1.NamespaceAll, nil) }

// Coordination implements informers.SharedInformerFactory.
func (f *informerFactory) Coordination() coordination.Interface {
	return coordination.New(f, metav1.NamespaceAll, nil)
}

// Core implements informers.SharedInformerFactory.
func (f *informerFactory) Core() core.Interface { return core.New(f, metav1.NamespaceAll, nil) }

// Discovery implements informers.SharedInformerFactory.
func (f *informerFactory) Discovery() discovery.Interface {
	return discovery.New(f, metav1.NamespaceAll, nil)
}

// Flowcontrol implements informers.SharedInformerFactory.
func (f *informerFactory) Flowcontrol() flowcontrol.Interface {
	return flowcontrol.New(f, metav1.NamespaceAll, nil)
}

// Networking implements informers.SharedInformerFactory.
func (f *informerFactory) Networking() networking.Interface {
	return networking.New(f, metav1.NamespaceAll, nil)
}

// Node implements informers.SharedInformerFactory.
func (f *informerFactory) Node() node.Interface { return node.New(f, metav1.NamespaceAll, nil) }

// Policy implements informers.SharedInformerFactory.
func (f *informerFactory) Policy() policy.Interface { return policy.New(f, metav1.NamespaceAll, nil) }

// Rbac implements informers.SharedInformerFactory.
func (f *informerFactory) Rbac() rbac.Interface { return rbac.New(f, metav1.NamespaceAll, nil) }

// Resource implements informers.SharedInformerFactory.
func (f *informerFactory) Resource() resource.Interface {
	return resource.New(f, metav1.NamespaceAll, nil)
}

// Scheduling implements informers.SharedInformerFactory.
func (f *informerFactory) Scheduling() scheduling.Interface {
	return scheduling.New(f, metav1.NamespaceAll, nil)
}

// Storage implements informers.SharedInformerFactory.
func (f *informerFactory) Storage() storage.Interface {
	return storage.New(f, metav1.NamespaceAll, nil)
}

// ForResource implements informers.SharedInformerFactory.
func (f *informerFactory) ForResource(gvr schema.GroupVersionResource) (informers.GenericInformer, error) {
	r := f.server.resources[gvr.Group+"/"+gvr.Resource]
	if r == nil || r.Kind.Resource.Version != gvr.Version {
		return f.SharedInformerFactory.ForResource(gvr)
	}
	return replicaInformer{f.InformerFor(r.Kind.New(), nil), gvr.GroupResource()}, nil
}

// replicaInformer implements informers.GenericInformer.
type replicaInformer struct {
	informer cache.SharedIndexInformer
	resource schema.GroupResource
}

// Informer implements informers.GenericInformer.
func (g replicaInformer) Informer() cache.SharedIndexInformer { return g.informer }

// Lister implements informers.GenericInformer.
func (g replicaInformer) Lister() cache.GenericLister {
	return cache.NewGenericLister(g.informer.GetIndexer(), g.resource)
}

// replicaKind returns how an informer reads the objects of r in the replica.
func (s *Server) replicaKind(r *registry.Resource) replica.Kind {
	name, prefix := r.Kind.Resource.GroupResource().String(), r.Keep.Keys("")
	if r.Kind.Thin {
		return replica.Kind{
			Name: name, Prefix: prefix,
			Read:      func(e *store.KeyValue) (runtime.Object, error) { return r.Keep.Read(s.requestContext, e) },
			FromEvent: func(e *store.Event) (runtime.Object, error) { return r.Keep.ReadFromEvent(s.requestContext, e) },
		}
	}
	return replica.Kind{
		Name: name, Prefix: prefix,
		Each:      func(v store.View) iter.Seq[runtime.Object] { return r.Keep.Each(s.requestContext, v, "") },
		FromEvent: func(e *store.Event) (runtime.Object, error) { return r.Keep.FromEvent(s.requestContext, e) },
	}
}

// MetadataInformer returns an informer of the metadata of a resource, as
// *metav1.PartialObjectMetadata whose first level is the reader's own; nil for
// what other servers keep, and for custom resources that are not defined yet.
// It reads the replica as those of [Server.Informers] do, holds no objects, and
// its user runs it.
func (s *Server) MetadataInformer(gvr schema.GroupVersionResource) cache.SharedIndexInformer {
	kind := s.kindInStore(gvr)
	if kind == "" {
		return nil
	}
	m := s.storageOptions.Metadata(gvr.GroupResource(), metav1.TypeMeta{APIVersion: gvr.GroupVersion().String(), Kind: kind})
	return s.hub.Informer(replica.Kind{
		Name: gvr.GroupResource().String(), Prefix: m.Keys(),
		Read:      func(e *store.KeyValue) (runtime.Object, error) { return m.Read(s.requestContext, e) },
		FromEvent: func(e *store.Event) (runtime.Object, error) { return m.FromEvent(s.requestContext, e) },
	})
}

// Definitions returns the informer of CustomResourceDefinitions by which this server knows what it
// serves. The server runs it.
func (s *Server) Definitions() cache.SharedIndexInformer { return s.crdInformer }

// kindInStore returns the kind of a resource that is in the store, else "".
func (s *Server) kindInStore(gvr schema.GroupVersionResource) string {
	if r := s.resources[gvr.Group+"/"+gvr.Resource]; r != nil {
		return r.Kind.Kind
	}
	switch gvr.GroupResource().String() { // of the chained servers
	case "customresourcedefinitions.apiextensions.k8s.io":
		return "CustomResourceDefinition"
	case "apiservices.apiregistration.k8s.io":
		return "APIService"
	}
	crd, err := s.crds.Get(gvr.GroupResource().String())
	if err != nil || !apiextensionshelpers.IsCRDConditionTrue(crd, apiextensionsv1.Established) ||
		!apiextensionshelpers.HasServedCRDVersion(crd, gvr.Version) {
		return ""
	}
	return crd.Status.AcceptedNames.Kind
}

// Rest forgets the objects that only requests have had decoded, to save memory
// while the server is idle. The next request decodes them again.
func (s *Server) Rest() {
	for _, r := range s.resources {
		if r.Kind.Thin {
			r.Keep.Forget(s.cfg.Store.Local())
		}
	}
}

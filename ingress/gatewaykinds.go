package ingress

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/cache"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/ingress/gateway"
)

// gatewayKinds watches those kinds of the Gateway API whose definitions are installed.
type gatewayKinds struct {
	client      dynamic.Interface
	definitions cache.SharedIndexInformer
	changed     func() // is called when listObjects may return something else
	watches     map[string]*kindWatch
}

// kindWatch is the informer of one resource.
type kindWatch struct {
	version  string
	informer cache.SharedIndexInformer
	stop     context.CancelFunc
}

// followDefinitions begins and ends watches, which run in running until ctx ends, as kinds come and go.
func (k *gatewayKinds) followDefinitions(ctx context.Context, running *sync.WaitGroup) error {
	for resource, empty := range gateway.Kinds() {
		version := k.chooseVersion(resource)
		if w := k.watches[resource]; w != nil && w.version != version {
			w.stop()
			delete(k.watches, resource)
		}
		if version == "" || k.watches[resource] != nil {
			continue
		}
		informer, err := k.newInformer(schema.GroupVersionResource{Group: gatewayv1.GroupName, Version: version, Resource: resource}, empty)
		if err != nil {
			return fmt.Errorf("watch %s: %w", resource, err)
		}
		ctx, stop := context.WithCancel(ctx)
		k.watches[resource] = &kindWatch{version: version, informer: informer, stop: stop}
		running.Go(func() { informer.RunWithContext(ctx) })
		running.Go(func() {
			if cache.WaitForCacheSync(ctx.Done(), informer.HasSynced) {
				k.changed()
			}
		})
	}
	return nil
}

// chooseVersion returns the version in which a resource is read; empty: it is not served. Older
// releases of the API have some kinds only in earlier versions, whose fields are the same.
func (k *gatewayKinds) chooseVersion(resource string) string {
	obj, _, _ := k.definitions.GetStore().GetByKey(resource + "." + gatewayv1.GroupName) // a store in memory does not fail
	crd, ok := obj.(*apiextensionsv1.CustomResourceDefinition)
	if !ok || !apihelpers.IsCRDConditionTrue(crd, apiextensionsv1.Established) {
		return ""
	}
	versions := []string{"v1", "v1beta1", "v1alpha3", "v1alpha2"}
	if i := slices.IndexFunc(versions, func(v string) bool { return apihelpers.HasServedCRDVersion(crd, v) }); i >= 0 {
		return versions[i]
	}
	return ""
}

// locateResource returns a resource of the Gateway API that every release has in version v1.
func locateResource(name string) schema.GroupVersionResource {
	return schema.GroupVersion(gatewayv1.GroupVersion).WithResource(name)
}

func (k *gatewayKinds) newInformer(resource schema.GroupVersionResource, empty gateway.Object) (cache.SharedIndexInformer, error) {
	client := k.client.Resource(resource)
	informer := cache.NewSharedIndexInformer(component.ListFirst(client), &unstructured.Unstructured{}, 0, nil)
	if err := informer.SetTransform(func(obj any) (any, error) { return convertObject(obj, empty), nil }); err != nil {
		return nil, err
	}
	_, err := informer.AddEventHandler(onAnyEvent(func(any) { k.changed() }))
	return informer, err
}

// convertObject returns an object with the type of empty. One that does not fit it, as only a
// definition of somebody's own making lets in, stays as it is and has no effect.
func convertObject(obj any, empty gateway.Object) any {
	u, ok := obj.(*unstructured.Unstructured)
	if !ok {
		return obj
	}
	u.SetManagedFields(nil)
	typed := empty.DeepCopyObject()
	if runtime.DefaultUnstructuredConverter.FromUnstructured(u.Object, typed) != nil {
		return obj
	}
	return typed
}

// listObjects returns the objects of all kinds; false: some are not known yet. Nothing may be decided
// then: a policy that is missing would leave a backend without TLS.
func (k *gatewayKinds) listObjects() (all []gateway.Object, complete bool) {
	for _, w := range k.watches {
		if !w.informer.HasSynced() {
			return nil, false
		}
		for _, obj := range w.informer.GetStore().List() {
			_, unfit := obj.(*unstructured.Unstructured) // see convertObject
			if o, ok := obj.(gateway.Object); ok && !unfit {
				all = append(all, o)
			}
		}
	}
	return all, true
}

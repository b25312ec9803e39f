// Package informer makes informers of the mesh's own kinds, for which client-go has none.
//
// Its invariant: all users of a factory share one informer of a kind.
package informer

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/mesh/v1alpha1"
)

// For returns the informer of a resource of mesh.skein.dev, whose objects and lists are like
// the empty ones given. In the daemon it reads the replica; elsewhere it asks the API.
func For(all informers.SharedInformerFactory, resource string, object, list runtime.Object) cache.SharedIndexInformer {
	return all.InformerFor(object, func(client kubernetes.Interface, _ time.Duration) cache.SharedIndexInformer {
		request := func(o metav1.ListOptions) *rest.Request {
			return client.Discovery().RESTClient().Get().AbsPath("apis", v1alpha1.SchemeGroupVersion.String(), resource).
				SetHeader("Accept", runtime.ContentTypeJSON).VersionedParams(&o, scheme.ParameterCodec)
		}
		lw := &cache.ListWatch{
			ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
				raw, err := request(o).DoRaw(ctx)
				if err != nil {
					return nil, err
				}
				out := list.DeepCopyObject()
				return out, json.Unmarshal(raw, out)
			},
			WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
				o.Watch = true
				body, err := request(o).Stream(ctx)
				if err != nil {
					return nil, err
				}
				return watch.NewStreamWatcher(decoder{json.NewDecoder(body), body, object}, apierrors.NewClientErrorReporter(500, "GET", "ClientWatchDecoding")), nil
			},
		}
		return cache.NewSharedIndexInformer(lw, object, 0, cache.Indexers{})
	})
}

// decoder reads the events of a watch. It implements watch.Decoder.
type decoder struct {
	*json.Decoder

	body  io.Closer
	empty runtime.Object
}

// Decode implements watch.Decoder.
func (d decoder) Decode() (watch.EventType, runtime.Object, error) {
	var e metav1.WatchEvent
	if err := d.Decoder.Decode(&e); err != nil {
		return "", nil, err
	}
	out := d.empty.DeepCopyObject()
	if e.Type == string(watch.Error) {
		out = &metav1.Status{}
	}
	if err := json.Unmarshal(e.Object.Raw, out); err != nil {
		return "", nil, fmt.Errorf("decode event: %w", err)
	}
	return watch.EventType(e.Type), out, nil
}

// Close implements watch.Decoder.
func (d decoder) Close() { _ = d.body.Close() }

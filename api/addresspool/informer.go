package addresspool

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

// List returns the pools in the store of an [Informer].
func List(known cache.Store) []Pool {
	var all []*v1alpha1.AddressPool
	for _, obj := range known.List() {
		if p, ok := obj.(*v1alpha1.AddressPool); ok {
			all = append(all, p)
		}
	}
	return Read(all)
}

// Informer returns the informer of AddressPools that all users of the factory share. In the daemon
// it reads the replica; elsewhere it asks the API.
func Informer(all informers.SharedInformerFactory) cache.SharedIndexInformer {
	return all.InformerFor(&v1alpha1.AddressPool{}, func(client kubernetes.Interface, _ time.Duration) cache.SharedIndexInformer {
		request := func(o metav1.ListOptions) *rest.Request {
			return client.Discovery().RESTClient().Get().AbsPath("apis", v1alpha1.SchemeGroupVersion.String(), "addresspools").
				SetHeader("Accept", runtime.ContentTypeJSON).VersionedParams(&o, scheme.ParameterCodec)
		}
		lw := &cache.ListWatch{
			ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
				raw, err := request(o).DoRaw(ctx)
				if err != nil {
					return nil, err
				}
				out := &v1alpha1.AddressPoolList{}
				return out, json.Unmarshal(raw, out)
			},
			WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
				o.Watch = true
				body, err := request(o).Stream(ctx)
				if err != nil {
					return nil, err
				}
				return watch.NewStreamWatcher(decoder{json.NewDecoder(body), body}, apierrors.NewClientErrorReporter(500, "GET", "ClientWatchDecoding")), nil
			},
		}
		return cache.NewSharedIndexInformer(lw, &v1alpha1.AddressPool{}, 0, cache.Indexers{})
	})
}

// decoder reads the events of a watch. It implements watch.Decoder.
type decoder struct {
	*json.Decoder

	body io.Closer
}

// Decode implements watch.Decoder.
func (d decoder) Decode() (watch.EventType, runtime.Object, error) {
	var e metav1.WatchEvent
	if err := d.Decoder.Decode(&e); err != nil {
		return "", nil, err //nolint:wrapcheck // the watch looks for the end of the stream
	}
	var out runtime.Object = &v1alpha1.AddressPool{}
	if e.Type == string(watch.Error) {
		out = &metav1.Status{}
	}
	if err := json.Unmarshal(e.Object.Raw, out); err != nil {
		return "", nil, fmt.Errorf("decode address pool: %w", err)
	}
	return watch.EventType(e.Type), out, nil
}

// Close implements watch.Decoder.
func (d decoder) Close() { _ = d.body.Close() }

package registry

import (
	"context"
	"log/slog"
	"reflect"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer/json"
	"k8s.io/apiserver/pkg/registry/generic"
	kstorage "k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/storagebackend"
	"k8s.io/apiserver/pkg/storage/storagebackend/factory"
	"k8s.io/apiserver/pkg/storage/value"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/quantity"
	"skein.dev/skein/api/store"
	"skein.dev/skein/apiserver/storage"
)

// Root is the prefix of the keys of all objects.
const Root = "/registry"

// Options configures the storage of a server's objects.
type Options struct {
	Store store.Store
	// MeasureStore is storage.Config.MeasureStore.
	MeasureStore func() (used, quota int64)
	// Seal encrypts the resources for which it returns a transformer.
	Seal func(schema.GroupResource) value.Transformer
	// Join returns the function that joins the writes of a resource
	// (storage.Config.Join), nil for none.
	Join func(schema.GroupResource) Joiner
	// Live returns the fields of a resource that are computed on reading
	// (storage.Config.Live), nil for none.
	Live func(schema.GroupResource) *storage.Live
	Log  *slog.Logger
}

// Joiner adds to a transaction conditions and changes that belong to an object.
type Joiner = func(ctx context.Context, t *store.Txn, key string, old, obj runtime.Object) error

// Codec returns the codec of a resource and the version in which it is stored.
type Codec func(schema.GroupResource) (runtime.Codec, runtime.GroupVersioner)

// Getter returns the RESTOptionsGetter by which generic registries use our
// storage.
func (o *Options) Getter(codec Codec) generic.RESTOptionsGetter {
	return &optionsGetter{Options: o, codec: codec}
}

func (o *Options) restOptions(s *Scheme, k *Kind) generic.RESTOptionsGetter {
	return o.Getter(func(schema.GroupResource) (runtime.Codec, runtime.GroupVersioner) {
		codec, gv, err := s.Codec(k)
		if err != nil {
			return nil, nil // the storage refuses a nil codec
		}
		return codec, gv
	})
}

type optionsGetter struct {
	*Options

	codec Codec
}

// GetRESTOptions implements generic.RESTOptionsGetter. Each call returns
// fresh values: apiextensions overwrites the codec in them.
func (g *optionsGetter) GetRESTOptions(r schema.GroupResource, _ runtime.Object) (generic.RESTOptions, error) {
	codec, version := g.codec(r)
	config := storagebackend.Config{Codec: codec, EncodeVersioner: version}
	return generic.RESTOptions{
		StorageConfig:           config.ForResource(r),
		Decorator:               g.newStorage,
		EnableGarbageCollection: true,
		DeleteCollectionWorkers: 1,
		ResourcePrefix:          keyPrefix(r),
	}, nil
}

// keyPrefix returns the part of a resource's keys after the root. The group is
// in it because several groups have resources of the same name.
func keyPrefix(r schema.GroupResource) string {
	if r.Group == "" {
		return "/core/" + r.Resource
	}
	return "/" + r.Group + "/" + r.Resource
}

// StorePrefix returns what the keys of all objects of r begin with in the store.
func StorePrefix(r schema.GroupResource) string { return Root + keyPrefix(r) + "/" }

// Metadata returns a reader for the metadata of the objects of r, with the type
// kind.
func (o *Options) Metadata(r schema.GroupResource, kind metav1.TypeMeta) *storage.Metadata {
	return storage.NewMetadata(o.storageConfig(r, keyPrefix(r)), kind)
}

// Typed returns a storage for reading the objects of a custom resource into a Go type.
func (o *Options) Typed(r schema.GroupResource, newObject func() runtime.Object) (*storage.Storage, error) {
	c, unknown := o.storageConfig(r, keyPrefix(r)), runtime.NewScheme() // what no scheme knows is decoded as it is
	codec := json.NewSerializerWithOptions(json.DefaultMetaFactory, unknown, unknown, json.SerializerOptions{})
	c.Codec, c.New = quantityCheckingCodec{codec, quantity.NewLayout(reflect.TypeOf(newObject()))}, newObject
	return storage.New(c)
}

// storageConfig returns the configuration that all readers of r share.
func (o *Options) storageConfig(r schema.GroupResource, prefix string) storage.Config {
	c := storage.Config{Store: o.Store, Root: Root, Prefix: prefix, Resource: r, MeasureStore: o.MeasureStore, Log: o.Log}
	if o.Seal != nil {
		if t := o.Seal(r); t != nil {
			c.Transformer = storage.Deletable(t)
		}
	}
	return c
}

// newStorage implements generic.StorageDecorator.
func (g *optionsGetter) newStorage(config *storagebackend.ConfigForResource, resourcePrefix string, _ func(runtime.Object) (string, error),
	newFunc, newList func() runtime.Object, _ kstorage.AttrFunc, _ kstorage.IndexerFuncs, _ *cache.Indexers,
) (kstorage.Interface, factory.DestroyFunc, error) {
	c := g.storageConfig(config.GroupResource, resourcePrefix)
	c.Codec, c.New, c.NewList = config.Codec, newFunc, newList
	// A real one has some megabytes when it is decoded, and three versions when it is established.
	c.Uncached = config.GroupResource == schema.GroupResource{Group: "apiextensions.k8s.io", Resource: "customresourcedefinitions"}
	if g.Join != nil {
		c.Join = g.Join(config.GroupResource)
	}
	if g.Live != nil {
		c.Live = g.Live(config.GroupResource)
	}
	s, err := storage.New(c)
	return s, func() {}, err
}

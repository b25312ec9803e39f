package aggregation

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/apiserver/pkg/authentication/user"
	genericapirequest "k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/apiserver/pkg/registry/generic"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/storagebackend"
	"k8s.io/apiserver/pkg/storage/storagebackend/factory"
	"k8s.io/client-go/tools/cache"
	"k8s.io/kube-aggregator/pkg/apis/apiregistration"
)

// placeholderOptions makes the storage of APIServices hide that of a
// replaceable group while it leads to this server. Who installs another server for
// the group finds none in the way, as on any cluster without: Helm takes over no
// object that it did not make, and after an uninstallation waits until it is gone.
// Only kubectl sees it, by which people and scripts check that metrics are served.
type placeholderOptions struct {
	generic.RESTOptionsGetter

	hidden []schema.GroupVersion
}

// GetRESTOptions implements generic.RESTOptionsGetter.
func (g placeholderOptions) GetRESTOptions(r schema.GroupResource, example runtime.Object) (generic.RESTOptions, error) {
	o, err := g.RESTOptionsGetter.GetRESTOptions(r, example)
	if err != nil || r != apiregistration.Resource("apiservices") {
		return o, err
	}
	newStorage := o.Decorator
	o.Decorator = func(c *storagebackend.ConfigForResource, prefix string, key func(runtime.Object) (string, error), newFunc, newList func() runtime.Object,
		attrs storage.AttrFunc, triggers storage.IndexerFuncs, indexers *cache.Indexers,
	) (storage.Interface, factory.DestroyFunc, error) {
		s, destroy, err := newStorage(c, prefix, key, newFunc, newList, attrs, triggers, indexers)
		return &placeholderStorage{Interface: s, hidden: g.hidden}, destroy, err
	}
	return o, nil
}

// placeholderStorage is the storage of APIServices as users see it; the API server
// itself sees all of it.
type placeholderStorage struct {
	storage.Interface

	hidden []schema.GroupVersion
}

type kubectlKey struct{}

// noteKubectl marks the requests of kubectl, under whichever name it runs. The mark grants nothing: it decides
// whether an object is shown to somebody who may read it. Server-side apply gets none, for it would be in
// conflict with the placeholder's fields.
func noteKubectl(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/apis/"+apiregistration.GroupName+"/") &&
			(r.Header.Get("Kubectl-Command") != "" || strings.HasPrefix(r.UserAgent(), "kubectl/")) &&
			!strings.HasPrefix(r.Header.Get("Content-Type"), "application/apply-patch") {
			r = r.WithContext(context.WithValue(r.Context(), kubectlKey{}, true))
		}
		next.ServeHTTP(w, r)
	})
}

// isHidden reports whether the object is the placeholder, and a user asks for it by another program than kubectl.
func (s *placeholderStorage) isHidden(ctx context.Context, obj runtime.Object) bool {
	return ctx.Value(kubectlKey{}) == nil && s.yieldsToUser(ctx, obj)
}

// yieldsToUser reports whether the object is the placeholder, and a user sends the request.
func (s *placeholderStorage) yieldsToUser(ctx context.Context, obj runtime.Object) bool {
	if cached, ok := obj.(runtime.CacheableObject); ok {
		obj = cached.GetObject()
	}
	svc, ok := obj.(*apiregistration.APIService)
	if !ok || svc.Spec.Service != nil || !slices.Contains(s.hidden, schema.GroupVersion{Group: svc.Spec.Group, Version: svc.Spec.Version}) {
		return false
	}
	who, ok := genericapirequest.UserFrom(ctx)
	return ok && who.GetName() != user.APIServerUser
}

// Get implements storage.Interface.
func (s *placeholderStorage) Get(ctx context.Context, key string, opts storage.GetOptions, out runtime.Object) error {
	if err := s.Interface.Get(ctx, key, opts, out); err != nil || !s.isHidden(ctx, out) {
		return err
	}
	*out.(*apiregistration.APIService) = apiregistration.APIService{} //nolint:forcetypeassert // isHidden looked
	if opts.IgnoreNotFound {
		return nil
	}
	return storage.NewKeyNotFoundError(key, 0)
}

// GetList implements storage.Interface.
func (s *placeholderStorage) GetList(ctx context.Context, key string, opts storage.ListOptions, out runtime.Object) error {
	err := s.Interface.GetList(ctx, key, opts, out)
	if list, ok := out.(*apiregistration.APIServiceList); ok && err == nil {
		list.Items = slices.DeleteFunc(list.Items, func(svc apiregistration.APIService) bool { return s.isHidden(ctx, &svc) })
	}
	return err
}

// Watch implements storage.Interface.
func (s *placeholderStorage) Watch(ctx context.Context, key string, opts storage.ListOptions) (watch.Interface, error) {
	w, err := s.Interface.Watch(ctx, key, opts)
	if err != nil {
		return nil, err
	}
	return watch.Filter(w, func(e watch.Event) (watch.Event, bool) { return e, !s.isHidden(ctx, e.Object) }), nil
}

// Create implements storage.Interface: what a user creates takes the place of the
// placeholder.
func (s *placeholderStorage) Create(ctx context.Context, key string, obj, out runtime.Object, ttl uint64) error {
	err := s.Interface.Create(ctx, key, obj, out, ttl)
	if !storage.IsExist(err) {
		return err
	}
	return s.Interface.GuaranteedUpdate(ctx, key, out, false, nil, func(have runtime.Object, _ storage.ResponseMeta) (runtime.Object, *uint64, error) {
		if !s.yieldsToUser(ctx, have) {
			return nil, nil, storage.NewKeyExistsError(key, 0)
		}
		return obj, nil, nil
	}, nil)
}

// GuaranteedUpdate implements storage.Interface: to a user's update that may
// create, which server-side apply is, the placeholder is not there.
func (s *placeholderStorage) GuaranteedUpdate(ctx context.Context, key string, out runtime.Object, ignoreNotFound bool, pre *storage.Preconditions,
	update storage.UpdateFunc, cached runtime.Object,
) error {
	return s.Interface.GuaranteedUpdate(ctx, key, out, ignoreNotFound, pre, func(have runtime.Object, meta storage.ResponseMeta) (runtime.Object, *uint64, error) {
		if s.isHidden(ctx, have) {
			have, meta = &apiregistration.APIService{}, storage.ResponseMeta{}
		}
		return update(have, meta)
	}, cached)
}

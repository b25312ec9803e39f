package apiserver

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"unicode"

	"github.com/emicklei/go-restful/v3"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/endpoints/handlers"
	"k8s.io/apiserver/pkg/endpoints/handlers/fieldmanager"
	"k8s.io/apiserver/pkg/endpoints/metrics"
	"k8s.io/apiserver/pkg/registry/rest"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/warning"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"skein.dev/skein/apiserver/fieldsets"
)

// replaceCreates gives the kinds that are made by the thousand a handler whose managedFields come from package
// fieldsets. It is the library's own, with two things exchanged:
//
//	decode ──> field manager ──────────────────> admission ──────────────────> validate, store
//	           does nothing: untrackedCreater    fieldTracker, then the chain
func (s *fastPath) replaceCreates(g *genericapiserver.GenericAPIServer, core *genericapiserver.APIGroupInfo, c *genericapiserver.Config) error {
	types, err := managedfields.NewTypeConverter(core.StaticOpenAPISpec, false)
	if err != nil {
		return fmt.Errorf("read types of the core group: %w", err)
	}
	chain, ok := c.AdmissionControl.(admissionChain)
	if !ok {
		return fmt.Errorf("admission is a %T", c.AdmissionControl)
	}
	gv := corev1.SchemeGroupVersion
	for path, kind := range map[string]string{"pods": "Pod", "pods/binding": "Binding", "events": "Event", "configmaps": "ConfigMap", "secrets": "Secret"} {
		resource, sub, named := strings.Cut(path, "/")
		target, storage := routeTarget{http.MethodPost, gv, resource, sub, true, named}, core.VersionedResourcesStorageMap[gv.Version][path]
		if s.routes[target] == nil {
			continue
		}
		scope := &handlers.RequestScope{
			Namer: handlers.ContextBasedNaming{Namer: meta.NewAccessor()}, Serializer: core.NegotiatedSerializer, ParameterCodec: core.ParameterCodec,
			Creater: core.Scheme, Convertor: core.Scheme, Defaulter: core.Scheme, Typer: core.Scheme, UnsafeConvertor: runtime.UnsafeObjectConvertor(core.Scheme),
			Authorizer: g.Authorizer, EquivalentResourceMapper: g.EquivalentResourceRegistry, MaxRequestBodyBytes: c.MaxRequestBodyBytes,
			Resource: gv.WithResource(resource), Subresource: sub, Kind: gv.WithKind(kind),
			HubGroupVersion: schema.GroupVersion{Version: runtime.APIVersionInternal}, MetaGroupVersion: metav1.SchemeGroupVersion,
		}
		scope.TableConvertor, _ = storage.(rest.TableConvertor)
		var reset map[fieldpath.APIVersion]fieldpath.Filter
		if r, ok := storage.(rest.ResetFieldsStrategy); ok {
			reset = fieldpath.NewExcludeFilterSetMap(r.GetResetFields())
		}
		scope.FieldManager, err = managedfields.NewDefaultFieldManager(types, scope.UnsafeConvertor, core.Scheme, core.Scheme, scope.Kind, scope.HubGroupVersion, sub, reset)
		if err != nil {
			return fmt.Errorf("create field manager for %s: %w", path, err)
		}
		s.routes[target] = newCreateRoute(storage, scope, chain, s.routes[target])
	}
	return nil
}

// newCreateRoute leaves to long the requests whose user agent is no name for a manager as it is.
func newCreateRoute(storage rest.Storage, scope *handlers.RequestScope, chain admissionChain, long restful.RouteFunction) restful.RouteFunction {
	cache, untracked := fieldsets.NewCache(scope.Kind, scope.FieldManager), *scope
	untracked.Creater = untrackedCreater{scope.Creater}
	serve := func(r *restful.Request, w *restful.Response) {
		tracker := &fieldTracker{chain: chain, scope: scope, cache: cache, agent: readAgent(r.Request)}
		if named, ok := storage.(rest.NamedCreater); ok {
			handlers.CreateNamedResource(named, &untracked, tracker)(w.ResponseWriter, r.Request)
			return
		}
		handlers.CreateResource(storage.(rest.Creater), &untracked, tracker)(w.ResponseWriter, r.Request) // it has a route for POST
	}
	short := metrics.InstrumentRouteFunc(http.MethodPost, scope.Resource.Group, scope.Resource.Version, scope.Resource.Resource, scope.Subresource,
		"resource", metrics.APIServerComponent, false, "", serve)
	return func(r *restful.Request, w *restful.Response) {
		agent := readAgent(r.Request)
		if len(agent) > metavalidation.FieldManagerMaxLength || strings.ContainsFunc(agent, func(c rune) bool { return c > unicode.MaxASCII || !unicode.IsPrint(c) }) {
			long(r, w)
			return
		}
		short(r, w)
	}
}

func readAgent(r *http.Request) string {
	agent, _, _ := strings.Cut(r.UserAgent(), "/")
	return agent
}

// untrackedCreater makes the empty object that the field manager compares a new one with. One with a UID looks like
// an object of the time before managedFields, and it tracks none unless the client has sent some.
type untrackedCreater struct{ runtime.ObjectCreater }

// New implements runtime.ObjectCreater. It is the first call in the goroutine that the library starts for a write.
func (c untrackedCreater) New(kind schema.GroupVersionKind) (runtime.Object, error) {
	growStack(len(kind.Kind))
	obj, err := c.ObjectCreater.New(kind)
	if m, ok := obj.(metav1.Object); ok {
		m.SetUID("untracked")
	}
	return obj, err
}

type admissionChain interface {
	admission.MutationInterface
	admission.ValidationInterface
}

// fieldTracker sets the managedFields of one request's object, and then has it admitted.
type fieldTracker struct {
	chain admissionChain
	scope *handlers.RequestScope // with the true Creater: plugins make objects too
	cache *fieldsets.Cache
	agent string
}

// Handles implements admission.Interface. The chain asks each plugin itself.
func (*fieldTracker) Handles(admission.Operation) bool { return true }

// Admit implements admission.MutationInterface. As in the library, managedFields that a plugin has spoiled are put back.
func (t *fieldTracker) Admit(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	obj, ok := a.GetObject().(fieldsets.Object)
	if !ok || reflect.TypeOf(obj).Elem().Name() != t.scope.Kind.Kind { // the storage refuses it
		return t.chain.Admit(ctx, a, t.scope)
	}
	if len(obj.GetManagedFields()) == 0 {
		t.cache.SetManagedFields(obj, cmp.Or(a.GetOperationOptions().(*metav1.CreateOptions).FieldManager, t.agent))
	}
	before := obj.GetManagedFields()
	if err := t.chain.Admit(ctx, a, t.scope); err != nil || reflect.DeepEqual(before, obj.GetManagedFields()) {
		return err
	}
	if err := managedfields.ValidateManagedFields(obj.GetManagedFields()); err != nil {
		obj.SetManagedFields(before)
		warning.AddWarning(ctx, "", fmt.Sprintf(fieldmanager.InvalidManagedFieldsAfterMutatingAdmissionWarningFormat, err))
	}
	return nil
}

// Validate implements admission.ValidationInterface.
func (t *fieldTracker) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	return t.chain.Validate(ctx, a, t.scope)
}

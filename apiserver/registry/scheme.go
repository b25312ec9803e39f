package registry

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"sync"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	policyv1beta1 "k8s.io/api/policy/v1beta1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/conversion"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"
)

// Scheme holds the types of one server.
type Scheme struct {
	*runtime.Scheme

	// External holds only served versions. OpenAPI takes its names from it.
	External *runtime.Scheme
	Codecs   serializer.CodecFactory

	layouts sync.Map // kind → []*quantity.Layout, of those that were written
}

// subresourceTypes returns types of requests that no kind declares.
func subresourceTypes() map[schema.GroupVersion][]runtime.Object {
	return map[schema.GroupVersion][]runtime.Object{
		corev1.SchemeGroupVersion: {
			&corev1.Binding{}, &corev1.PodLogOptions{}, &corev1.PodExecOptions{}, &corev1.PodAttachOptions{},
			&corev1.PodPortForwardOptions{}, &corev1.PodProxyOptions{}, &corev1.NodeProxyOptions{},
			&corev1.ServiceProxyOptions{}, &corev1.SerializedReference{}, &corev1.RangeAllocation{},
			&corev1.ComponentStatus{}, &corev1.ComponentStatusList{},
		},
		policyv1.SchemeGroupVersion:         {&policyv1.Eviction{}},
		autoscalingv1.SchemeGroupVersion:    {&autoscalingv1.Scale{}},
		authenticationv1.SchemeGroupVersion: {&authenticationv1.TokenRequest{}, &authenticationv1.TokenReview{}, &authenticationv1.SelfSubjectReview{}},
		metricsv1beta1.SchemeGroupVersion: {
			&metricsv1beta1.NodeMetrics{}, &metricsv1beta1.NodeMetricsList{}, &metricsv1beta1.PodMetrics{}, &metricsv1beta1.PodMetricsList{},
		},
		authorizationv1.SchemeGroupVersion: {
			&authorizationv1.SubjectAccessReview{}, &authorizationv1.SelfSubjectAccessReview{},
			&authorizationv1.SelfSubjectRulesReview{}, &authorizationv1.LocalSubjectAccessReview{},
		},
	}
}

// NewScheme registers kinds. The internal version of each kind is its hub type
// itself, so converting between the two costs nothing.
func NewScheme(kinds []Kind) (*Scheme, error) {
	s := &Scheme{Scheme: runtime.NewScheme(), External: runtime.NewScheme()}
	for gv, objs := range subresourceTypes() {
		for _, sc := range []*runtime.Scheme{s.Scheme, s.External} {
			sc.AddKnownTypes(gv, objs...)
			metav1.AddToGroupVersion(sc, gv)
		}
		s.AddKnownTypes(internalVersion(gv.Group), objs...)
	}
	unversioned := schema.GroupVersion{Version: "v1"}
	for _, sc := range []*runtime.Scheme{s.Scheme, s.External} {
		metav1.AddToGroupVersion(sc, unversioned)
		sc.AddUnversionedTypes(unversioned, &metav1.Status{}, &metav1.APIVersions{}, &metav1.APIGroupList{},
			&metav1.APIGroup{}, &metav1.APIResourceList{})
	}
	for i := range kinds {
		if err := s.addKind(&kinds[i]); err != nil {
			return nil, fmt.Errorf("register %s: %w", kinds[i].Resource.Resource, err)
		}
	}
	s.AddTypeDefaultingFunc(&authenticationv1.TokenRequest{}, func(obj any) {
		if r, ok := obj.(*authenticationv1.TokenRequest); ok && r.Spec.ExpirationSeconds == nil {
			seconds := int64(3600)
			r.Spec.ExpirationSeconds = &seconds
		}
	})
	if err := addQueryConversions(s.Scheme); err != nil {
		return nil, err
	}
	if err := addOldEviction(s.Scheme); err != nil {
		return nil, err
	}
	s.Codecs = serializer.NewCodecFactory(s.Scheme,
		serializer.WithStreamingCollectionEncodingToJSON(), serializer.WithStreamingCollectionEncodingToProtobuf())
	return s, nil
}

// addOldEviction accepts evictions of policy/v1beta1, which drain tools still
// send although nothing else of that version is served.
func addOldEviction(s *runtime.Scheme) error {
	s.AddKnownTypes(policyv1beta1.SchemeGroupVersion, &policyv1beta1.Eviction{})
	return s.AddConversionFunc(&policyv1beta1.Eviction{}, &policyv1.Eviction{}, func(in, out any, _ conversion.Scope) error {
		old, now := in.(*policyv1beta1.Eviction), out.(*policyv1.Eviction)
		now.ObjectMeta, now.DeleteOptions = old.ObjectMeta, old.DeleteOptions
		return nil
	})
}

func internalVersion(group string) schema.GroupVersion {
	return schema.GroupVersion{Group: group, Version: runtime.APIVersionInternal}
}

func (s *Scheme) addKind(k *Kind) error {
	hub := k.Resource.GroupVersion()
	for _, sc := range []*runtime.Scheme{s.Scheme, s.External} {
		sc.AddKnownTypeWithName(hub.WithKind(k.Kind), k.New())
		sc.AddKnownTypeWithName(hub.WithKind(k.Kind+"List"), k.NewList())
		metav1.AddToGroupVersion(sc, hub)
	}
	s.addInternalVersion(k, hub.Group)
	if k.Default != nil {
		s.AddTypeDefaultingFunc(k.New(), func(obj any) { k.Default(obj.(runtime.Object)) })
	}
	if err := s.addFieldLabels(k, hub, k.FieldLabel); err != nil {
		return err
	}
	preferred := []schema.GroupVersion{hub}
	for i := range k.Versions {
		if err := s.addVersion(k, &k.Versions[i]); err != nil {
			return err
		}
		if gv := k.Versions[i].Resource.GroupVersion(); gv.Group == hub.Group {
			preferred = append(preferred, gv)
		}
	}
	if len(preferred) > 1 {
		return s.SetVersionPriority(preferred...)
	}
	return nil
}

// addInternalVersion registers the hub type as the internal version of a group.
func (s *Scheme) addInternalVersion(k *Kind, group string) {
	s.AddKnownTypeWithName(internalVersion(group).WithKind(k.Kind), k.New())
	s.AddKnownTypeWithName(internalVersion(group).WithKind(k.Kind+"List"), k.NewList())
}

func (s *Scheme) addVersion(k *Kind, v *Version) error {
	gv := v.Resource.GroupVersion()
	for _, sc := range []*runtime.Scheme{s.Scheme, s.External} {
		sc.AddKnownTypeWithName(gv.WithKind(k.Kind), v.New())
		sc.AddKnownTypeWithName(gv.WithKind(k.Kind+"List"), v.NewList())
		metav1.AddToGroupVersion(sc, gv)
	}
	if gv.Group != k.Resource.Group {
		s.addInternalVersion(k, gv.Group)
	}
	toHub := func(in, hub runtime.Object) error {
		if err := v.ToHub(in, hub); err != nil {
			return err
		}
		if k.Default != nil {
			k.Default(hub)
		}
		return nil
	}
	for _, c := range []struct {
		in, out func() runtime.Object
		f       func(in, out runtime.Object) error
	}{
		{v.New, k.New, toHub},
		{k.New, v.New, v.FromHub},
		{v.NewList, k.NewList, convertItems(toHub)},
		{k.NewList, v.NewList, convertItems(v.FromHub)},
	} {
		convert := func(in, out any, _ conversion.Scope) error {
			return c.f(in.(runtime.Object), out.(runtime.Object))
		}
		if err := s.AddConversionFunc(c.in(), c.out(), convert); err != nil {
			return err
		}
	}
	return s.addFieldLabels(k, gv, v.FieldLabel)
}

// convertItems converts a list by its items.
func convertItems(f func(in, out runtime.Object) error) func(in, out runtime.Object) error {
	return func(in, out runtime.Object) error {
		src, dst := reflect.ValueOf(in).Elem(), reflect.ValueOf(out).Elem()
		dst.FieldByName("ListMeta").Set(src.FieldByName("ListMeta"))
		from, to := src.FieldByName("Items"), dst.FieldByName("Items")
		if from.IsNil() {
			return nil
		}
		to.Set(reflect.MakeSlice(to.Type(), from.Len(), from.Len()))
		for i := range from.Len() {
			a, aOK := reflect.TypeAssert[runtime.Object](from.Index(i).Addr())
			b, bOK := reflect.TypeAssert[runtime.Object](to.Index(i).Addr())
			if !aOK || !bOK {
				return fmt.Errorf("convert %T to %T: items are not objects", in, out)
			}
			if err := f(a, b); err != nil {
				return err
			}
		}
		return nil
	}
}

// addFieldLabels allows the field selectors that the kind declares; rename maps
// the names that gv has for them to those of the hub.
func (s *Scheme) addFieldLabels(k *Kind, gv schema.GroupVersion, rename func(string) string) error {
	known := map[string]bool{"metadata.name": true, "metadata.namespace": k.Namespaced}
	own := false
	if k.Select != nil {
		for label := range k.Select(k.New()) {
			known[label] = !slices.Contains(k.Unselectable, label)
			own = own || known[label]
		}
	}
	for _, label := range k.Selectable {
		known[label] = true
	}
	if !own && rename == nil {
		return nil // the library supports names and namespaces itself, with its own error
	}
	return s.AddFieldLabelConversionFunc(gv.WithKind(k.Kind), func(label, value string) (string, string, error) {
		hub := label
		if rename != nil {
			hub = rename(label)
		}
		if !known[hub] {
			return "", "", fmt.Errorf(cmp.Or(k.FieldRefusal, "field label not supported: %s"), label)
		}
		return hub, value, nil
	})
}

// Codec returns the codec that stores k: protobuf if the type supports it, else
// JSON.
func (s *Scheme) Codec(k *Kind) (runtime.Codec, runtime.GroupVersioner, error) {
	media := runtime.ContentTypeProtobuf
	if !hasProtobuf(k.New()) {
		media = runtime.ContentTypeJSON
	}
	info, ok := runtime.SerializerInfoForMediaType(s.Codecs.SupportedMediaTypes(), media)
	if !ok {
		return nil, nil, fmt.Errorf("no serializer for %s", media)
	}
	gv := k.Resource.GroupVersion()
	return s.Codecs.CodecForVersions(info.Serializer, s.Codecs.UniversalDeserializer(), gv, internalVersion(gv.Group)), gv, nil
}

// hasProtobuf reports whether the type of obj can be encoded in protobuf.
func hasProtobuf(obj runtime.Object) bool {
	obj.GetObjectKind().SetGroupVersionKind(schema.GroupVersionKind{Version: "v1", Kind: "X"})
	_, err := runtime.Encode(protobuf.NewSerializer(nil, nil), obj)
	return err == nil
}

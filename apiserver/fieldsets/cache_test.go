package fieldsets_test

import (
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/client-go/applyconfigurations"
	"k8s.io/client-go/kubernetes/scheme"
	"sigs.k8s.io/structured-merge-diff/v6/typed"

	"skein.dev/skein/apiserver/fieldsets"
)

// countingConverter counts the objects that the library looks at.
type countingConverter struct {
	managedfields.TypeConverter

	objects int
}

func (c *countingConverter) ObjectToTyped(obj runtime.Object, o ...typed.ValidationOptions) (*typed.TypedValue, error) {
	c.objects++
	return c.TypeConverter.ObjectToTyped(obj, o...)
}

// varyValue gives each place below v, one after the other, some values, calls check with each, and empties it again.
func varyValue(t *testing.T, v reflect.Value, check func()) {
	t.Helper()
	defer v.SetZero()
	try := func(values ...any) {
		for _, value := range values {
			v.Set(reflect.ValueOf(value).Convert(v.Type()))
			check()
		}
	}
	switch kind := v.Kind(); {
	case v.Type() == reflect.TypeFor[[]metav1.ManagedFieldsEntry]() || v.Type() == reflect.TypeFor[metav1.TypeMeta]():
	case v.Type() == reflect.TypeFor[runtime.RawExtension]():
		t.Fatal("the kind has a RawExtension")
	case v.Type() == reflect.TypeFor[time.Time]():
		try(time.Unix(1, 0), time.Time{}.Local(), time.Unix(2, 0))
	case v.Type() == reflect.TypeFor[resource.Quantity]():
		try(resource.MustParse("0"), resource.MustParse("1"), resource.MustParse("2"))
	case v.Type() == reflect.TypeFor[intstr.IntOrString]():
		try(intstr.FromInt32(1), intstr.FromString("a"))
	case kind == reflect.String || v.Type() == reflect.TypeFor[[]byte]():
		try("", "a", "b")
	case kind == reflect.Bool:
		try(true)
	case v.CanInt():
		try(1, 2)
	case kind == reflect.Pointer:
		try(reflect.New(v.Type().Elem()).Interface())
		varyValue(t, v.Elem(), check)
	case kind == reflect.Slice:
		try(reflect.MakeSlice(v.Type(), 0, 0).Interface(), reflect.MakeSlice(v.Type(), 1, 1).Interface())
		varyValue(t, v.Index(0), check)
	case kind == reflect.Map:
		for _, key := range []string{"a", "b"} {
			try(reflect.MakeMap(v.Type()).Interface())
			element := reflect.New(v.Type().Elem()).Elem()
			varyValue(t, element, func() { v.SetMapIndex(reflect.ValueOf(key).Convert(v.Type().Key()), element); check() })
		}
	default:
		for _, field := range v.Fields() {
			varyValue(t, field, check)
		}
	}
}

func TestEachValueOfEachFieldGetsWhatTheLibraryGives(t *testing.T) {
	for _, obj := range []fieldsets.Object{&corev1.ConfigMap{}, &corev1.Secret{}, &corev1.Event{}, &corev1.Pod{}} {
		synctest.Test(t, func(t *testing.T) {
			kind, empty := corev1.SchemeGroupVersion.WithKind(reflect.TypeOf(obj).Elem().Name()), obj.DeepCopyObject()
			types := &countingConverter{TypeConverter: applyconfigurations.NewTypeConverter(scheme.Scheme)}
			library, err := managedfields.NewDefaultFieldManager(types, runtime.UnsafeObjectConvertor(scheme.Scheme), scheme.Scheme, scheme.Scheme, kind, kind.GroupVersion(), "", nil)
			if err != nil {
				t.Fatal(err)
			}
			cache, hits := fieldsets.NewCache(kind, library), 0
			varyValue(t, reflect.ValueOf(obj).Elem(), func() {
				time.Sleep(time.Second)
				got, before := obj.DeepCopyObject().(fieldsets.Object), types.objects
				if cache.SetManagedFields(got, "test"); types.objects > before {
					return
				}
				hits++
				if d := cmp.Diff(library.UpdateNoErrors(empty, obj.DeepCopyObject(), "test"), runtime.Object(got)); d != "" {
					t.Fatalf("-library +cache:\n%s", d)
				}
			})
			if hits == 0 {
				t.Errorf("no %s was found in the cache", kind.Kind)
			}
		})
	}
}

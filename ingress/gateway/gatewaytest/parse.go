// Package gatewaytest makes objects of the Gateway API for tests.
//
// Its invariant: an object that is written later is younger.
package gatewaytest

import (
	"reflect"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/ingress/gateway"
)

// Parse reads an object from each line: "Kind namespace/name: spec", with the spec in YAML. Its UID is
// "Kind/namespace/name".
func Parse(tb testing.TB, text string) (all []gateway.Object) {
	tb.Helper()
	for i, line := range strings.Split(strings.TrimSpace(text), "\n") {
		head, spec, _ := strings.Cut(line, ": ")
		kind, key, _ := strings.Cut(head, " ")
		var obj gateway.Object
		for _, empty := range gateway.Kinds() {
			if reflect.TypeOf(empty).Elem().Name() == kind {
				obj = empty
			}
		}
		if err := yaml.UnmarshalStrict([]byte("spec: "+spec), obj); err != nil || obj == nil {
			tb.Fatalf("%s: %v", line, err)
		}
		obj.GetObjectKind().SetGroupVersionKind(schema.GroupVersion(gatewayv1.GroupVersion).WithKind(kind))
		obj.SetName(key)
		if namespace, name, ok := strings.Cut(key, "/"); ok {
			obj.SetNamespace(namespace)
			obj.SetName(name)
		}
		obj.SetUID(types.UID(kind + "/" + key))
		obj.SetGeneration(1)
		obj.SetCreationTimestamp(metav1.Unix(int64(i+1), 0))
		all = append(all, obj)
	}
	return all
}

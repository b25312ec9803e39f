package apiserver

import (
	"context"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/endpoints/handlers"
)

// fieldsPlugin replaces the managedFields of what it admits.
type fieldsPlugin struct {
	admission.ValidationInterface

	fields []metav1.ManagedFieldsEntry
}

func (p fieldsPlugin) Admit(_ context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	a.GetObject().(metav1.Object).SetManagedFields(p.fields)
	return nil
}

func TestAdmissionMayChangeManagedFieldsButNotSpoilThem(t *testing.T) {
	fields := func(manager string, op metav1.ManagedFieldsOperationType) []metav1.ManagedFieldsEntry {
		return []metav1.ManagedFieldsEntry{{Manager: manager, Operation: op, APIVersion: "v1", FieldsType: "FieldsV1"}}
	}
	sent, scope := fields("client", "Update"), &handlers.RequestScope{Kind: corev1.SchemeGroupVersion.WithKind("ConfigMap")}
	for op, want := range map[metav1.ManagedFieldsOperationType][]metav1.ManagedFieldsEntry{"Apply": fields("plugin", "Apply"), "Nonsense": sent} {
		obj := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{ManagedFields: sent}}
		tracker := &fieldTracker{chain: fieldsPlugin{fields: fields("plugin", op)}, scope: scope}
		err := tracker.Admit(t.Context(), admission.NewAttributesRecord(obj, nil, scope.Kind, "", "", scope.Resource, "", admission.Create, nil, false, nil), nil)
		if diff := cmp.Diff(want, obj.ManagedFields); err != nil || diff != "" {
			t.Errorf("after the operation %s: error %v, -want +got:\n%s", op, err, diff)
		}
	}
}

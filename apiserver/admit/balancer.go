package admit

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"

	"skein.dev/skein/api/addresspool"
)

// keepStatusManagers lets only a write of the status say that another load balancer has answered for a
// Service. Its owner may write managedFields, and would keep the addresses, free to add any port there.
func keepStatusManagers(_ context.Context, a admission.Attributes) error {
	svc, _ := a.GetObject().(*corev1.Service)
	old, _ := a.GetOldObject().(*corev1.Service)
	if svc == nil || old == nil || a.GetSubresource() != "" || !addresspool.IsOurs(old) || addresspool.IsOurs(svc) {
		return nil
	}
	isOfStatus := func(f metav1.ManagedFieldsEntry) bool { return f.Subresource == "status" }
	svc.ManagedFields = slices.DeleteFunc(slices.Clone(svc.ManagedFields), isOfStatus)
	for _, f := range old.ManagedFields {
		if isOfStatus(f) {
			svc.ManagedFields = append(svc.ManagedFields, *f.DeepCopy())
		}
	}
	return nil
}

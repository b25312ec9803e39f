package admit

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apiserver/pkg/admission"
)

// protectServiceAddress refuses to delete the IPAddress of a service that still
// exists: the two are created and deleted together.
func (c Config) protectServiceAddress(_ context.Context, a admission.Attributes) error {
	ip, ok := a.GetOldObject().(*networkingv1.IPAddress)
	if !ok || ip.Spec.ParentRef == nil || ip.Spec.ParentRef.Group != "" || ip.Spec.ParentRef.Resource != "services" {
		return nil
	}
	ref := ip.Spec.ParentRef
	svc, ok := c.Reader.Get("/services", ref.Namespace, ref.Name).(*corev1.Service)
	if ok && slices.Contains(svc.Spec.ClusterIPs, ip.Name) {
		return newForbidden(a, "the address is in use by service %s/%s", ref.Namespace, ref.Name)
	}
	return nil
}

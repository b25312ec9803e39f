package loadbalancer

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/mesh/v1alpha1"
)

func TestAServiceHasTheFinalizerWhileItHasAnAddressOfAPool(t *testing.T) {
	deleted := func(s *corev1.Service) { s.DeletionTimestamp = new(metav1.Now()) }
	takenOver := func(s *corev1.Service) { s.Spec.LoadBalancerClass = new("other") }
	for rule, tt := range map[string]struct {
		by           string // who has written the finalizer
		edit         func(*corev1.Service)
		noPool, want bool
	}{
		"it gets it":                             {want: true},
		"not before its address":                 {edit: func(s *corev1.Service) { s.Status = corev1.ServiceStatus{} }},
		"not with the machines' addresses":       {noPool: true},
		"it keeps it":                            {by: manager, want: true},
		"until it is deleted":                    {by: manager, edit: deleted},
		"or no load balancer":                    {by: manager, edit: func(s *corev1.Service) { s.Spec.Type = corev1.ServiceTypeClusterIP }},
		"or its pool is gone":                    {by: manager, noPool: true},
		"or another controller has it":           {by: manager, edit: takenOver},
		"one out of a backup goes, too":          {by: "velero", edit: deleted},
		"a cloud's stays before it has answered": {by: "cloud", edit: deleted, noPool: true, want: true},
		"and afterwards, also beside a pool":     {by: "cloud", edit: takenOver, want: true},
	} {
		t.Run(rule, func(t *testing.T) {
			svc := &corev1.Service{Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer}}
			svc.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.70"}}
			if tt.by != "" {
				svc.Finalizers = []string{finalizer}
				svc.ManagedFields = []metav1.ManagedFieldsEntry{{
					Manager: tt.by, FieldsV1: metav1.NewFieldsV1(`{"f:metadata":{"f:finalizers":{"v:\"` + finalizer + `\"":{}}}}`),
				}}
			}
			if tt.edit != nil {
				tt.edit(svc)
			}
			pools := addresspool.Read([]*v1alpha1.AddressPool{{Spec: v1alpha1.AddressPoolSpec{Addresses: []string{"192.0.2.64/28"}}}})
			if tt.noPool {
				pools = nil
			}
			if got := wantsFinalizer(svc, pools); got != tt.want {
				t.Errorf("got %t, want %t", got, tt.want)
			}
		})
	}
}

package loadbalancer

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/addresspool"
)

// finalizer keeps a Service until its load balancer is taken down (KEP-980). Here those with
// addresses of pools have it. Those with the machines' addresses do not: a cloud's controller may
// take them over, and would count on a finalizer of the same name that is then removed.
const finalizer = "service.kubernetes.io/load-balancer-cleanup"

// wantsFinalizer decides whether the service is to have the finalizer. That of another controller
// stays.
func wantsFinalizer(svc *corev1.Service, pools []addresspool.Pool) bool {
	has, pooled := slices.Contains(svc.Finalizers, finalizer), addresspool.IsOurs(svc) && usesPool(svc, pools)
	switch {
	case pooled && svc.Spec.Type == corev1.ServiceTypeLoadBalancer && svc.DeletionTimestamp == nil:
		return has || len(svc.Status.LoadBalancer.Ingress) > 0
	case pooled: // whoever has written it, as a program that restores backups does
		return false
	}
	return has && !slices.ContainsFunc(svc.ManagedFields, func(f metav1.ManagedFieldsEntry) bool {
		return f.Manager == manager && f.FieldsV1 != nil && bytes.Contains(f.FieldsV1.GetRawBytes(), []byte(finalizer))
	})
}

// toggleFinalizer adds the finalizer, or removes it if it is there; a service that is being deleted
// then loses its addresses. If the service has changed since, the next reconcile decides anew.
func (c *Controller) toggleFinalizer(ctx context.Context, svc *corev1.Service) error {
	next := slices.DeleteFunc(slices.Clone(svc.Finalizers), func(f string) bool { return f == finalizer })
	if len(next) == len(svc.Finalizers) {
		next = append(next, finalizer)
	}
	change := map[string]any{"metadata": map[string]any{"resourceVersion": svc.ResourceVersion, "finalizers": next}}
	if svc.DeletionTimestamp != nil && addresspool.IsOurs(svc) {
		change["status"] = map[string]any{"loadBalancer": map[string]any{"ingress": nil}}
	}
	patch, err := json.Marshal(change)
	if err != nil {
		return fmt.Errorf("encode finalizers: %w", err)
	}
	// By the status, as upstream: the controller's role allows no other write.
	_, err = c.kit.Client.CoreV1().Services(svc.Namespace).Patch(ctx, svc.Name, types.MergePatchType, patch, metav1.PatchOptions{FieldManager: manager}, "status")
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		return fmt.Errorf("write finalizers: %w", err)
	}
	return nil
}

package systemobjects

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/legacytoken"
	"skein.dev/skein/apiserver/admit"
	"skein.dev/skein/apiserver/objects"
)

const (
	serviceCIDRs   = networkingv1.GroupName + "/servicecidrs"
	ingressClasses = networkingv1.GroupName + "/ingressclasses"
	// serviceCIDRFinalizer is taken away by the controller of ServiceCIDRs.
	serviceCIDRFinalizer = "networking.k8s.io/service-cidr-finalizer"
)

// createDefaults creates the objects that upstream's server creates so that
// users find what holds without them: the priorities of system pods and the
// range of services. So is the class of Ingresses that the peers serve.
func (k *Keeper) createDefaults(ctx context.Context) error {
	for _, class := range admit.SystemPriorities() {
		if k.cfg.Objects.Exists(schedulingv1.GroupName+"/priorityclasses", "", class.Name) {
			continue
		}
		_, err := k.client.SchedulingV1().PriorityClasses().Create(ctx, class, metav1.CreateOptions{})
		if err := ignoreExisting(err); err != nil {
			return err
		}
	}
	if err := k.createIngressClass(ctx); err != nil {
		return err
	}
	if err := k.createTokenTracking(ctx); err != nil {
		return err
	}
	return k.createServiceCIDR(ctx)
}

// createTokenTracking notes from which day on the uses of tokens in Secrets are recorded: one
// that has none on record has been unused since then, and no longer.
func (k *Keeper) createTokenTracking(ctx context.Context) error {
	if k.cfg.Objects.Exists("/configmaps", metav1.NamespaceSystem, legacytoken.TrackingConfigMap) {
		return nil
	}
	_, err := k.client.CoreV1().ConfigMaps(metav1.NamespaceSystem).Create(ctx, &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: legacytoken.TrackingConfigMap}, Data: map[string]string{legacytoken.SinceKey: legacytoken.FormatDay(time.Now())},
	}, metav1.CreateOptions{})
	return ignoreExisting(err)
}

// createIngressClass creates the class that charts and people look for. It is not the default one:
// then other controllers would no longer find Ingresses without a class.
func (k *Keeper) createIngressClass(ctx context.Context) error {
	if k.cfg.Objects.Resource(ingressClasses) == nil || k.cfg.Objects.Exists(ingressClasses, "", ingressclass.Name) {
		return nil
	}
	_, err := k.client.NetworkingV1().IngressClasses().Create(ctx, &networkingv1.IngressClass{
		ObjectMeta: metav1.ObjectMeta{Name: ingressclass.Name}, Spec: networkingv1.IngressClassSpec{Controller: ingressclass.Controller},
	}, metav1.CreateOptions{})
	return ignoreExisting(err)
}

func (k *Keeper) createServiceCIDR(ctx context.Context) error {
	if k.cfg.Objects.Resource(serviceCIDRs) == nil {
		return nil
	}
	cidr := objects.Find[*networkingv1.ServiceCIDR](k.cfg.Objects, serviceCIDRs, "", apiServiceName)
	if cidr == nil {
		cidr = &networkingv1.ServiceCIDR{ObjectMeta: metav1.ObjectMeta{Name: apiServiceName, Finalizers: []string{serviceCIDRFinalizer}}}
		for _, r := range k.cfg.ServiceCIDRs {
			cidr.Spec.CIDRs = append(cidr.Spec.CIDRs, r.String())
		}
		var err error
		if cidr, err = k.client.NetworkingV1().ServiceCIDRs().Create(ctx, cidr, metav1.CreateOptions{}); err != nil {
			return ignoreExisting(err)
		}
	}
	if len(cidr.Status.Conditions) > 0 {
		return nil
	}
	cidr = cidr.DeepCopy()
	cidr.Status.Conditions = []metav1.Condition{{
		Type: networkingv1.ServiceCIDRConditionReady, Status: metav1.ConditionTrue, LastTransitionTime: metav1.Now(),
		Message: "Kubernetes default Service CIDR is ready",
	}}
	_, err := k.client.NetworkingV1().ServiceCIDRs().UpdateStatus(ctx, cidr, metav1.UpdateOptions{})
	if apierrors.IsConflict(err) {
		return nil // another peer has done it
	}
	return err
}

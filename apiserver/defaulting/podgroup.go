package defaulting

import schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"

// PodGroup sets the defaults of a pod group: its pods are disrupted one by one.
func PodGroup(g *schedulingv1beta1.PodGroup) {
	setPointer(&g.Spec.DisruptionMode, schedulingv1beta1.DisruptionMode{Single: &schedulingv1beta1.SingleDisruptionMode{}})
}

package kinds

import (
	"context"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/warning"
	"k8s.io/utils/ptr"

	"skein.dev/skein/apiserver/defaulting"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/apiserver/validation"
)

// Pod declares pods.
func Pod() registry.Kind {
	k := declareNamespaced[corev1.Pod, corev1.PodList](corev1.SchemeGroupVersion, "pods", "po")
	k.Categories = []string{"all"}
	k.Columns = podColumns()
	k.Row = typedRow(podRow)
	k.Select = typedSelect(podFields)
	k.Default = typedDefault(defaulting.Pod)
	k.Strategy = rules[*corev1.Pod]{
		create: prepareNewPod, update: preparePodUpdate, warn: warnPod,
		validate: validation.Pod, validateUpdate: validation.PodUpdate,
	}.toStrategy()
	k.Status = rules[*corev1.Pod]{update: preparePodStatusUpdate, validateUpdate: validation.PodStatusUpdate}.toSubresource()
	k.Selectable = []string{"status.podIPs"}
	k.FieldLabel = func(label string) string {
		if label == "spec.host" { // its name before v1
			return "spec.nodeName"
		}
		return label
	}
	k.Subresources = podSubresources()
	k.Grace = setGracePeriod
	create := k.Strategy.PrepareCreate
	k.Strategy.PrepareCreate = func(ctx context.Context, o runtime.Object) {
		for _, text := range copyAppArmorAnnotations(o.(*corev1.Pod)) {
			warning.AddWarning(ctx, "", text)
		}
		create(ctx, o)
	}
	return k
}

func podFields(p *corev1.Pod) fields.Set {
	ip := ""
	if len(p.Status.PodIPs) > 0 {
		ip = p.Status.PodIPs[0].IP
	}
	return fields.Set{
		"spec.nodeName":            p.Spec.NodeName,
		"spec.restartPolicy":       string(p.Spec.RestartPolicy),
		"spec.schedulerName":       p.Spec.SchedulerName,
		"spec.serviceAccountName":  p.Spec.ServiceAccountName,
		"spec.hostNetwork":         strconv.FormatBool(p.Spec.HostNetwork),
		"status.phase":             string(p.Status.Phase),
		"status.podIP":             ip,
		"status.nominatedNodeName": p.Status.NominatedNodeName,
	}
}

func prepareNewPod(p *corev1.Pod) {
	p.Generation = 1
	p.Status = corev1.PodStatus{Phase: corev1.PodPending}
	if len(p.Spec.SchedulingGates) > 0 {
		p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{
			Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: corev1.PodReasonSchedulingGated,
			Message: "Scheduling is blocked due to non-empty scheduling gates", LastTransitionTime: metav1.Now(),
		})
	}
	dropAlphaFields(&p.Spec, nil)
	resolveMatchLabelKeys(p)
	defaulting.PodLevelResources(p)
	p.Status.QOSClass = qosClass(p)
}

func preparePodUpdate(p, old *corev1.Pod) {
	p.Status = old.Status
	if p.Spec.Resources == nil && old.Spec.Resources != nil {
		p.Spec.Resources = old.Spec.Resources.DeepCopy()
	}
	dropAlphaFields(&p.Spec, &old.Spec)
	bumpGeneration(&p.ObjectMeta, &old.ObjectMeta, p.Spec, old.Spec)
}

func preparePodStatusUpdate(p, old *corev1.Pod) {
	p.Spec = old.Spec
	p.DeletionTimestamp = nil
	p.OwnerReferences = old.OwnerReferences
	s, had := &p.Status, &old.Status
	if s.QOSClass == "" {
		s.QOSClass = had.QOSClass
	}
	if s.ResourceClaimStatuses == nil {
		s.ResourceClaimStatuses = had.ResourceClaimStatuses
	}
	if s.ExtendedResourceClaimStatus == nil {
		s.ExtendedResourceClaimStatus = had.ExtendedResourceClaimStatus
	}
	keepObservedGenerations(s, had)
	dropAlphaStatusFields(s)
}

// keepObservedGenerations keeps the observed generations if the writer of the
// status does not know these fields. Conditions of the same type are matched in
// order.
func keepObservedGenerations(s, had *corev1.PodStatus) {
	if s.ObservedGeneration == 0 {
		s.ObservedGeneration = had.ObservedGeneration
	}
	seen := map[corev1.PodConditionType][]int64{}
	for _, c := range had.Conditions {
		seen[c.Type] = append(seen[c.Type], c.ObservedGeneration)
	}
	for i := range s.Conditions {
		c := &s.Conditions[i]
		queue := seen[c.Type]
		if len(queue) == 0 {
			continue
		}
		seen[c.Type] = queue[1:]
		if c.ObservedGeneration == 0 {
			c.ObservedGeneration = queue[0]
		}
	}
}

// setGracePeriod sets the grace period of a deletion: the requested one or that of
// the spec, and 0 if no node runs the pod.
func setGracePeriod(_ context.Context, o runtime.Object, options *metav1.DeleteOptions) bool {
	if options == nil {
		return false
	}
	p := o.(*corev1.Pod)
	seconds := ptr.Deref(p.Spec.TerminationGracePeriodSeconds, 0)
	if options.GracePeriodSeconds != nil {
		seconds = *options.GracePeriodSeconds
	}
	done := p.Status.Phase == corev1.PodFailed || p.Status.Phase == corev1.PodSucceeded
	switch {
	case p.Spec.NodeName == "" || done:
		seconds = 0
	case seconds < 0:
		seconds = 1
	}
	options.GracePeriodSeconds = &seconds
	return true
}

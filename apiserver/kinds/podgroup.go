package kinds

import (
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/apiserver/defaulting"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/apiserver/validation"
)

// PodGroup declares groups of pods that are scheduled together. Upstream serves them only
// with the feature gate GenericWorkload (decision 38).
func PodGroup() registry.Kind {
	k := declareNamespaced[schedulingv1beta1.PodGroup, schedulingv1beta1.PodGroupList](schedulingv1beta1.SchemeGroupVersion, "podgroups")
	k.Columns = []metav1.TableColumnDefinition{
		stringColumn("Policy", fieldDoc(schedulingv1beta1.PodGroupSpec{}, "schedulingPolicy")),
		stringColumn("Workload", "The Workload whose template the group was created from."),
		stringColumn("Status", "Whether the group has been scheduled or disrupted."), ageColumn(),
	}
	k.Row = typedRow(podGroupRow)
	k.Default = typedDefault(defaulting.PodGroup)
	setStatusStrategies(&k, false, rules[*schedulingv1beta1.PodGroup]{
		create:   dropDisabledGroupFields,
		update:   func(g, _ *schedulingv1beta1.PodGroup) { dropDisabledGroupFields(g) },
		validate: validation.PodGroup, validateUpdate: validation.PodGroupUpdate, needsVersion: true,
	}, rules[*schedulingv1beta1.PodGroup]{
		update:         func(g, _ *schedulingv1beta1.PodGroup) { g.Status.ResourceClaimStatuses = nil },
		validateUpdate: validation.PodGroupStatusUpdate, ignoresMetadata: true, needsVersion: true,
	})
	return k
}

// dropDisabledGroupFields clears the fields of features that stay off: groups of groups,
// claims of a group, and its own preemption policy.
func dropDisabledGroupFields(g *schedulingv1beta1.PodGroup) {
	g.Spec.ParentCompositePodGroupName, g.Spec.ResourceClaims, g.Spec.PreemptionPolicy = nil, nil, nil
}

func podGroupRow(g *schedulingv1beta1.PodGroup) []any {
	policy, workload, state := "Basic", none, "Pending"
	if g.Spec.SchedulingPolicy.Gang != nil {
		policy = "Gang"
	}
	if ref := g.Spec.WorkloadRef; ref != nil {
		workload = ref.WorkloadName
	}
	disrupted := apimeta.FindStatusCondition(g.Status.Conditions, schedulingv1beta1.DisruptionTarget)
	switch scheduled := apimeta.FindStatusCondition(g.Status.Conditions, schedulingv1beta1.PodGroupInitiallyScheduled); {
	case disrupted != nil:
		state = disrupted.Reason
	case scheduled == nil:
	case scheduled.Status == metav1.ConditionTrue:
		state = "Scheduled"
	default:
		state = schedulingv1beta1.PodGroupReasonUnschedulable
	}
	return []any{policy, workload, state, formatAge(g.CreationTimestamp)}
}

// Workload declares the templates from which controllers make pod groups.
func Workload() registry.Kind {
	k := declareNamespaced[schedulingv1beta1.Workload, schedulingv1beta1.WorkloadList](schedulingv1beta1.SchemeGroupVersion, "workloads")
	k.Columns = []metav1.TableColumnDefinition{ageColumn()}
	k.Row = typedRow(func(w *schedulingv1beta1.Workload) []any { return []any{formatAge(w.CreationTimestamp)} })
	k.Strategy = rules[*schedulingv1beta1.Workload]{
		create:   dropDisabledWorkloadFields,
		update:   func(w, _ *schedulingv1beta1.Workload) { dropDisabledWorkloadFields(w) },
		validate: validation.Workload, validateUpdate: validation.WorkloadUpdate, needsVersion: true,
	}.toStrategy()
	return k
}

// dropDisabledWorkloadFields is dropDisabledGroupFields for templates.
func dropDisabledWorkloadFields(w *schedulingv1beta1.Workload) {
	w.Spec.CompositePodGroupTemplates = nil
	for i := range w.Spec.PodGroupTemplates {
		t := &w.Spec.PodGroupTemplates[i]
		t.ResourceClaims, t.PreemptionPolicy = nil, nil
	}
}

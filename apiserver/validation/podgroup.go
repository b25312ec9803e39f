package validation

import (
	"context"
	"fmt"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	schedulingv1alpha3 "k8s.io/api/scheduling/v1alpha3"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/operation"
	"k8s.io/apimachinery/pkg/api/validate"
	apimachinery "k8s.io/apimachinery/pkg/api/validation"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/conversion"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/component-helpers/scheduling/schedulingv1/workloadbuilder"
	"k8s.io/utils/ptr"
)

// generatedRule is a rule of the generated validation that k8s.io/api publishes for the
// scheduling group. old is nil on creation.
type generatedRule[T any] func(ctx context.Context, op operation.Operation, path *field.Path, obj, old T) field.ErrorList

// checkScheduling runs a generated rule with the features that this server has. It reports
// whether the rule holds.
func checkScheduling[T any](p *problems, path *field.Path, c change[T], rule generatedRule[T]) bool {
	op := operation.Operation{Options: map[string]bool{
		"TopologyAwareWorkloadScheduling": true,
		"CompositePodGroup":               false, "DRAWorkloadResourceClaims": false, "PodGroupPreemptionPolicy": false,
	}}
	if c.update {
		op.Type = operation.Update
	}
	//nolint:forbidigo // the rules have a context, and none looks at it
	errs := slices.DeleteFunc(rule(context.TODO(), op, path, c.now, c.before), (*field.Error).IsAlpha) // upstream only counts those
	p.addErrors(errs...)
	return len(errs) == 0
}

// change is a value with the one that it replaces, if it is an update.
type change[T any] struct {
	now, before T
	update      bool
}

// checkAsAlpha runs a generated rule on a value of v1beta1. The rules are published only for
// v1alpha3, which has the same fields.
func checkAsAlpha[B, A any](p *problems, c change[*B], convert func(*B, *A, conversion.Scope) error, rule generatedRule[*A]) {
	path, alpha := field.NewPath("spec"), change[*A]{now: new(A), update: c.update}
	err := convert(c.now, alpha.now, nil)
	if err == nil && c.update {
		alpha.before = new(A)
		err = convert(c.before, alpha.before, nil)
	}
	if err != nil {
		p.addErrors(field.InternalError(path, err))
		return
	}
	checkScheduling(p, path, alpha, rule)
}

// PodGroup validates a new pod group.
func PodGroup(g *schedulingv1beta1.PodGroup) field.ErrorList {
	p := checkMeta(&g.ObjectMeta, apimachinery.NameIsDNSSubdomain)
	checkPodGroupSpec(&p, change[*schedulingv1beta1.PodGroupSpec]{now: &g.Spec})
	return p.list
}

// PodGroupUpdate validates an update; of the spec only a gang's minCount may change.
func PodGroupUpdate(g, old *schedulingv1beta1.PodGroup) field.ErrorList {
	p := checkMetaUpdate(&g.ObjectMeta, &old.ObjectMeta)
	checkPodGroupSpec(&p, change[*schedulingv1beta1.PodGroupSpec]{&g.Spec, &old.Spec, true})
	return p.list
}

func checkPodGroupSpec(p *problems, c change[*schedulingv1beta1.PodGroupSpec]) {
	checkAsAlpha(p, c, workloadbuilder.Convert_v1beta1_PodGroupSpec_To_v1alpha3_PodGroupSpec, schedulingv1alpha3.Validate_PodGroupSpec)
}

// PodGroupStatusUpdate validates an update of the conditions.
func PodGroupStatusUpdate(g, old *schedulingv1beta1.PodGroup) field.ErrorList {
	p := checkMetaUpdate(&g.ObjectMeta, &old.ObjectMeta)
	p.addErrors(metavalidation.ValidateConditions(g.Status.Conditions, field.NewPath("status", "conditions"))...)
	return p.list
}

// Workload validates a new workload.
func Workload(w *schedulingv1beta1.Workload) field.ErrorList {
	p := checkMeta(&w.ObjectMeta, apimachinery.NameIsDNSSubdomain)
	checkWorkloadSpec(&p, change[*schedulingv1beta1.WorkloadSpec]{now: &w.Spec})
	return p.list
}

// WorkloadUpdate validates an update; of the spec only the minCount of gangs may change.
func WorkloadUpdate(w, old *schedulingv1beta1.Workload) field.ErrorList {
	p := checkMetaUpdate(&w.ObjectMeta, &old.ObjectMeta)
	checkWorkloadSpec(&p, change[*schedulingv1beta1.WorkloadSpec]{&w.Spec, &old.Spec, true})
	return p.list
}

func checkWorkloadSpec(p *problems, c change[*schedulingv1beta1.WorkloadSpec]) {
	all := c.now.PodGroupTemplates
	if slices.ContainsFunc(all, func(t schedulingv1beta1.PodGroupTemplate) bool {
		return t.PriorityClassName != all[0].PriorityClassName || !ptr.Equal(t.Priority, all[0].Priority)
	}) {
		p.addInvalid(field.NewPath("spec"), nil, "detected multiple priority configurations")
	}
	checkAsAlpha(p, c, workloadbuilder.Convert_v1beta1_WorkloadSpec_To_v1alpha3_WorkloadSpec, schedulingv1alpha3.Validate_WorkloadSpec)
}

// checkSchedulingGroup validates a pod's reference to its group, which may be nil.
func checkSchedulingGroup(p *problems, path *field.Path, g *corev1.PodSchedulingGroup) {
	switch at := path.Child("podGroupName"); {
	case g == nil:
	case g.PodGroupName == nil:
		p.addInvalid(at, g.PodGroupName, "must specify one of: `podGroupName`")
	default:
		p.checkName(at, *g.PodGroupName, apimachinery.NameIsDNSSubdomain)
	}
}

// checkJobScheduling validates how a job's pods are grouped. old is nil on creation.
func checkJobScheduling(p *problems, path *field.Path, s, old *batchv1.JobSpec) {
	now, before, update := s.Scheduling, valueOrZero(old).Scheduling, old != nil
	if now != nil {
		policy := valueOrZero(now.SchedulingPolicy)
		if n, most := valueOrZero(policy.Gang).MinCount, ptr.Deref(s.Parallelism, 1); n != nil && *n > most {
			p.addInvalid(path.Child("schedulingPolicy", "gang", "minCount"), *n, fmt.Sprintf("must not be greater than parallelism (%d)", most))
		}
		if mode := valueOrZero(now.DisruptionMode); mode.All != nil && mode.Single == nil && (policy.Gang == nil || policy.Basic != nil) {
			p.addInvalid(path.Child("disruptionMode"), "", "the disruptionMode `all` is not supported with the Basic scheduling policy")
		}
	}
	if !checkPresenceKept(p, path, change[*batchv1.JobSchedulingConfiguration]{now, before, update}) || now == nil {
		return
	}
	had := valueOrZero(before)
	policy := change[*schedulingv1alpha3.WorkloadPodGroupSchedulingPolicy]{now.SchedulingPolicy, had.SchedulingPolicy, update}
	if at := path.Child("schedulingPolicy"); checkPresenceKept(p, at, policy) && policy.now != nil {
		checkScheduling(p, at, policy, schedulingv1alpha3.Validate_WorkloadPodGroupSchedulingPolicy)
	}
	if update {
		p.checkUnchanged(path.Child("schedulingConstraints"), now.SchedulingConstraints, had.SchedulingConstraints)
		p.checkUnchanged(path.Child("disruptionMode"), now.DisruptionMode, had.DisruptionMode)
		p.checkUnchanged(path.Child("resourceClaims"), now.ResourceClaims, had.ResourceClaims)
		return
	}
	if c := now.SchedulingConstraints; c != nil {
		checkGenerated(p, path.Child("schedulingConstraints"), *c, schedulingv1alpha3.Validate_WorkloadPodGroupSchedulingConstraints)
	}
	if m := now.DisruptionMode; m != nil {
		checkGenerated(p, path.Child("disruptionMode"), *m, schedulingv1alpha3.Validate_WorkloadPodGroupDisruptionMode)
	}
	checkGroupClaims(p, path.Child("resourceClaims"), now.ResourceClaims)
}

// checkPresenceKept refuses to set or clear a field in an update, and reports whether neither
// was tried.
func checkPresenceKept[T any](p *problems, path *field.Path, c change[*T]) bool {
	return checkScheduling(p, path, c, func(ctx context.Context, op operation.Operation, path *field.Path, now, before *T) field.ErrorList {
		return validate.UpdatePointer(ctx, op, path, now, before, validate.NoSet, validate.NoUnset)
	})
}

func checkGroupClaims(p *problems, path *field.Path, claims []schedulingv1alpha3.WorkloadPodGroupResourceClaim) {
	if len(claims) > schedulingv1beta1.MaxPodGroupResourceClaims {
		p.addErrors(field.TooMany(path, len(claims), schedulingv1beta1.MaxPodGroupResourceClaims))
		return
	}
	seen := map[string]bool{}
	for i, c := range claims {
		if seen[c.Name] {
			p.addDuplicate(path.Index(i), c)
		}
		seen[c.Name] = true
		checkGenerated(p, path.Index(i), c, schedulingv1alpha3.Validate_WorkloadPodGroupResourceClaim)
	}
}

// checkJobPolicyKept refuses to make a gang of a job's pods afterwards, and the reverse.
func checkJobPolicyKept(p *problems, path *field.Path, s, old *batchv1.JobSpec) {
	now, before := valueOrZero(s.Scheduling).SchedulingPolicy, valueOrZero(old.Scheduling).SchedulingPolicy
	if now != nil && before != nil && !equality.Semantic.DeepEqual(now.Basic, before.Basic) {
		p.addInvalid(path, nil, "the basic/gang policy variant is immutable after creation; only schedulingPolicy.gang.minCount may be updated")
	}
}

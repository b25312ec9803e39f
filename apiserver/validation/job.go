package validation

import (
	"fmt"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apimachinery "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// The limits of jobs.
const (
	maxIndexes        = 100_000
	maxManyIndexes    = 10_000
	maxManager        = 63
	maxFailureRules   = 20
	maxFailureCodes   = 255
	maxCronJobName    = validation.DNS1035LabelMaxLength - 11
	needsIndexed      = "requires indexed completion mode"
	legacyUIDLabel    = "controller-uid"
	legacyNameLabel   = "job-name"
	selectorOutOfStep = "`selector` does not match template `labels`"
)

// Job validates a new job.
func Job(j *batchv1.Job) field.ErrorList {
	p := checkMeta(&j.ObjectMeta, apimachinery.NameIsDNSSubdomain)
	checkGeneratedSelector(&p, j)
	checkJobWithSelector(&p, &j.Spec, nil)
	checkIndexedName(&p, j)
	return p.list
}

// checkGeneratedSelector demands that a generated selector match the labels of
// the job's own pods.
func checkGeneratedSelector(p *problems, j *batchv1.Job) {
	if valueOrZero(j.Spec.ManualSelector) || j.Spec.Selector == nil {
		return
	}
	if j.UID == "" {
		p.addRequired(field.NewPath("metadata", "uid"), "")
	}
	expected := map[string]string{
		legacyUIDLabel: string(j.UID), legacyNameLabel: j.Name, batchv1.ControllerUidLabel: string(j.UID), batchv1.JobNameLabel: j.Name,
	}
	path := field.NewPath("spec", "template", "metadata", "labels")
	for _, key := range []string{legacyUIDLabel, legacyNameLabel, batchv1.ControllerUidLabel, batchv1.JobNameLabel} {
		if value, ok := j.Spec.Template.Labels[key]; !ok {
			p.addRequired(path.Key(key), fmt.Sprintf("must be '%s'", expected[key]))
		} else if value != expected[key] {
			p.addInvalid(path.Key(key), j.Spec.Template.Labels, fmt.Sprintf("must be '%s'", expected[key]))
		}
	}
	if s, err := metav1.LabelSelectorAsSelector(j.Spec.Selector); err == nil && !s.Matches(labels.Set(expected)) {
		p.addInvalid(field.NewPath("spec", "selector"), j.Spec.Selector, "`selector` not auto-generated")
	}
}

// checkIndexedName demands a name that makes valid host names with every index.
func checkIndexedName(p *problems, j *batchv1.Job) {
	n := valueOrZero(j.Spec.Completions)
	if valueOrZero(j.Spec.CompletionMode) != batchv1.IndexedCompletion || n <= 0 {
		return
	}
	if last := fmt.Sprintf("%s-%d", j.Name, n-1); len(validation.IsDNS1123Label(last)) > 0 {
		p.addInvalid(field.NewPath("metadata", "name"), j.Name, "will not able to create pod with invalid DNS label: "+last)
	}
}

func checkJobWithSelector(p *problems, s, old *batchv1.JobSpec) {
	path := field.NewPath("spec")
	checkJobSpec(p, path, s, old)
	if s.Selector == nil {
		p.addRequired(path.Child("selector"), "")
	} else {
		p.checkLabelSelector(path.Child("selector"), s.Selector)
	}
	if selector, err := metav1.LabelSelectorAsSelector(s.Selector); err == nil && !selector.Matches(labels.Set(s.Template.Labels)) {
		p.addInvalid(path.Child("template", "metadata", "labels"), s.Template.Labels, selectorOutOfStep)
	}
}

func checkJobSpec(p *problems, path *field.Path, s, old *batchv1.JobSpec) {
	p.checkCounts(path, []namedCount{
		{"parallelism", valueOrZero(s.Parallelism)},
		{"completions", valueOrZero(s.Completions)},
	})
	p.checkNonNegative(path.Child("activeDeadlineSeconds"), valueOrZero(s.ActiveDeadlineSeconds))
	p.checkCounts(path, []namedCount{
		{"backoffLimit", valueOrZero(s.BackoffLimit)},
		{"ttlSecondsAfterFinished", valueOrZero(s.TTLSecondsAfterFinished)},
		{"backoffLimitPerIndex", valueOrZero(s.BackoffLimitPerIndex)},
		{"maxFailedIndexes", valueOrZero(s.MaxFailedIndexes)},
	})
	if s.MaxFailedIndexes != nil && s.BackoffLimitPerIndex == nil {
		p.addRequired(path.Child("backoffLimitPerIndex"), "when maxFailedIndexes is specified")
	}
	if s.ManagedBy != nil {
		p.addErrors(validation.IsDomainPrefixedPath(path.Child("managedBy"), *s.ManagedBy)...)
		if len(*s.ManagedBy) > maxManager {
			p.addErrors(field.TooLong(path.Child("managedBy"), "", maxManager))
		}
	}
	checkJobIndexes(p, path, s)
	if s.PodFailurePolicy != nil {
		checkFailurePolicy(p, path.Child("podFailurePolicy", "rules"), s)
	}
	checkReplacementPolicy(p, path.Child("podReplacementPolicy"), s)
	checkJobScheduling(p, path.Child("scheduling"), s, old)
	var before *corev1.PodTemplateSpec
	if old != nil {
		before = &old.Template
	}
	checkPodTemplate(p, path.Child("template"), &s.Template, before)
	at := path.Child("template", "spec", "restartPolicy")
	switch policy := s.Template.Spec.RestartPolicy; {
	case policy == corev1.RestartPolicyAlways || policy == "":
		p.addRequired(at, `valid values: "OnFailure", "Never"`)
	case policy != corev1.RestartPolicyOnFailure && policy != corev1.RestartPolicyNever:
		p.addErrors(field.NotSupported(at, policy, []corev1.RestartPolicy{corev1.RestartPolicyOnFailure, corev1.RestartPolicyNever}))
	case s.PodFailurePolicy != nil && policy != corev1.RestartPolicyNever:
		p.addInvalid(at, policy, `only "Never" is supported when podFailurePolicy is specified`)
	}
}

// checkJobIndexes validates the fields that only indexed jobs have.
func checkJobIndexes(p *problems, path *field.Path, s *batchv1.JobSpec) {
	mode := valueOrZero(s.CompletionMode)
	if s.CompletionMode != nil {
		checkOneOf(p, path.Child("completionMode"), mode, batchv1.NonIndexedCompletion, batchv1.IndexedCompletion)
	}
	if mode == batchv1.IndexedCompletion {
		checkIndexLimits(p, path, s)
		return
	}
	if mode == batchv1.NonIndexedCompletion || s.CompletionMode == nil {
		if n := s.BackoffLimitPerIndex; n != nil {
			p.addInvalid(path.Child("backoffLimitPerIndex"), *n, needsIndexed)
		}
		if n := s.MaxFailedIndexes; n != nil {
			p.addInvalid(path.Child("maxFailedIndexes"), *n, needsIndexed)
		}
	}
	if s.SuccessPolicy != nil {
		p.addInvalid(path.Child("successPolicy"), withGoFieldNames(*s.SuccessPolicy), needsIndexed)
	}
}

func checkIndexLimits(p *problems, path *field.Path, s *batchv1.JobSpec) {
	atMost := func(name string, n *int32, limit int32, when string) {
		if n != nil && *n > limit {
			p.addInvalid(path.Child(name), *n, fmt.Sprintf("must be less than or equal to %d%s", limit, when))
		}
	}
	if s.Completions == nil {
		p.addRequired(path.Child("completions"), "when completion mode is Indexed")
	}
	if s.SuccessPolicy != nil {
		checkSuccessPolicy(p, path.Child("successPolicy", "rules"), s)
	}
	atMost("parallelism", s.Parallelism, maxIndexes, " when completion mode is Indexed")
	if s.Completions != nil && s.MaxFailedIndexes != nil && *s.MaxFailedIndexes > *s.Completions {
		p.addInvalid(path.Child("maxFailedIndexes"), *s.MaxFailedIndexes, "must be less than or equal to completions")
	}
	atMost("maxFailedIndexes", s.MaxFailedIndexes, maxIndexes, "")
	if valueOrZero(s.Completions) > maxIndexes && s.BackoffLimitPerIndex != nil {
		if s.MaxFailedIndexes == nil {
			p.addRequired(path.Child("maxFailedIndexes"), fmt.Sprintf("must be specified when completions is above %d", maxIndexes))
		}
		when := fmt.Sprintf(" when completions are above %d and used with backoff limit per index", maxIndexes)
		atMost("parallelism", s.Parallelism, maxManyIndexes, when)
		atMost("maxFailedIndexes", s.MaxFailedIndexes, maxManyIndexes, when)
	}
}

func checkReplacementPolicy(p *problems, path *field.Path, s *batchv1.JobSpec) {
	switch {
	case s.PodReplacementPolicy == nil:
	case s.PodFailurePolicy != nil:
		checkOneOf(p, path, *s.PodReplacementPolicy, batchv1.Failed)
	default:
		checkOneOf(p, path, *s.PodReplacementPolicy, batchv1.Failed, batchv1.TerminatingOrFailed)
	}
}

func checkFailurePolicy(p *problems, path *field.Path, s *batchv1.JobSpec) {
	rules := s.PodFailurePolicy.Rules
	if len(rules) > maxFailureRules {
		p.addErrors(field.TooMany(path, len(rules), maxFailureRules))
	}
	for i := range rules {
		checkFailureRule(p, path.Index(i), &rules[i], &s.Template.Spec, s.BackoffLimitPerIndex != nil)
	}
}

func checkFailureRule(p *problems, path *field.Path, r *batchv1.PodFailurePolicyRule, s *corev1.PodSpec, perIndex bool) {
	actions := []batchv1.PodFailurePolicyAction{
		batchv1.PodFailurePolicyActionCount, batchv1.PodFailurePolicyActionFailIndex,
		batchv1.PodFailurePolicyActionFailJob, batchv1.PodFailurePolicyActionIgnore,
	}
	switch {
	case r.Action == "":
		p.addRequired(path.Child("action"), fmt.Sprintf("valid values: %q", actions))
	case r.Action == batchv1.PodFailurePolicyActionFailIndex && !perIndex:
		p.addInvalid(path.Child("action"), r.Action, "requires the backoffLimitPerIndex to be set")
	default:
		checkOneOf(p, path.Child("action"), r.Action, actions...)
	}
	if r.OnExitCodes != nil {
		checkExitCodes(p, path.Child("onExitCodes"), r.OnExitCodes, s)
	}
	if len(r.OnPodConditions) > maxFailureRules {
		p.addErrors(field.TooMany(path.Child("onPodConditions"), len(r.OnPodConditions), maxFailureRules))
	}
	for i, c := range r.OnPodConditions {
		at := path.Child("onPodConditions").Index(i)
		p.checkFormat(at.Child("type"), string(c.Type), validation.IsQualifiedName)
		statuses := []corev1.ConditionStatus{corev1.ConditionFalse, corev1.ConditionTrue, corev1.ConditionUnknown}
		if c.Status == "" {
			p.addRequired(at.Child("status"), fmt.Sprintf("valid values: %q", statuses))
		} else {
			checkOneOf(p, at.Child("status"), c.Status, statuses...)
		}
	}
	if r.OnExitCodes != nil && len(r.OnPodConditions) > 0 {
		p.addInvalid(path, field.OmitValueType{}, "specifying both OnExitCodes and OnPodConditions is not supported")
	}
	if r.OnExitCodes == nil && len(r.OnPodConditions) == 0 {
		p.addInvalid(path, field.OmitValueType{}, "specifying one of OnExitCodes and OnPodConditions is required")
	}
}

func checkExitCodes(p *problems, path *field.Path, r *batchv1.PodFailurePolicyOnExitCodesRequirement, s *corev1.PodSpec) {
	operators := []batchv1.PodFailurePolicyOnExitCodesOperator{batchv1.PodFailurePolicyOnExitCodesOpIn, batchv1.PodFailurePolicyOnExitCodesOpNotIn}
	if r.Operator == "" {
		p.addRequired(path.Child("operator"), fmt.Sprintf("valid values: %q", operators))
	} else {
		checkOneOf(p, path.Child("operator"), r.Operator, operators...)
	}
	named := func(c corev1.Container) bool { return c.Name == valueOrZero(r.ContainerName) }
	if r.ContainerName != nil && !slices.ContainsFunc(s.Containers, named) && !slices.ContainsFunc(s.InitContainers, named) {
		p.addInvalid(path.Child("containerName"), *r.ContainerName, "must be one of the container or initContainer names in the pod template")
	}
	at := path.Child("values")
	if len(r.Values) == 0 {
		p.addInvalid(at, r.Values, "at least one value is required")
	} else if len(r.Values) > maxFailureCodes {
		p.addErrors(field.TooMany(at, len(r.Values), maxFailureCodes))
	}
	ordered, seen := true, map[int32]bool{}
	for i, v := range r.Values {
		if r.Operator == batchv1.PodFailurePolicyOnExitCodesOpIn && v == 0 {
			p.addInvalid(at.Index(i), v, "must not be 0 for the In operator")
		}
		if seen[v] {
			p.addDuplicate(at.Index(i), v)
		}
		seen[v] = true
		ordered = ordered && (i == 0 || r.Values[i-1] <= v)
	}
	if !ordered {
		p.addInvalid(at, r.Values, "must be ordered")
	}
}

// JobUpdate validates an update. The pod template is immutable, except for the
// scheduling fields of a suspended job without pods.
func JobUpdate(j, old *batchv1.Job) field.ErrorList {
	p := checkMetaUpdate(&j.ObjectMeta, &old.ObjectMeta)
	checkJobWithSelector(&p, &j.Spec, &old.Spec)
	path, s, had := field.NewPath("spec"), &j.Spec, &old.Spec
	if indexed := valueOrZero(s.CompletionMode) == batchv1.IndexedCompletion; !indexed {
		p.checkImmutable(path.Child("completions"), s.Completions, had.Completions)
	} else if s.Completions != nil && !equality.Semantic.DeepEqual(s.Completions, had.Completions) && *s.Completions != valueOrZero(s.Parallelism) {
		p.addInvalid(path.Child("completions"), *s.Completions, "can only be modified in tandem with spec.parallelism")
	}
	p.checkImmutable(path.Child("selector"), s.Selector, had.Selector)
	before := jobTemplateBefore(j, old)
	if isSuspendedWithoutPods(old) { // its pod resources are mutable
		if len(before.Spec.Containers) == len(s.Template.Spec.Containers) && len(before.Spec.InitContainers) == len(s.Template.Spec.InitContainers) {
			copyResources(before.Spec.Containers, s.Template.Spec.Containers)
			copyResources(before.Spec.InitContainers, s.Template.Spec.InitContainers)
		}
		p.checkImmutable(path.Child("template.spec"), s.Template.Spec, before.Spec)
	} else {
		p.checkImmutable(path.Child("template"), s.Template, before)
	}
	p.checkImmutable(path.Child("completionMode"), s.CompletionMode, had.CompletionMode)
	p.checkImmutable(path.Child("podFailurePolicy"), s.PodFailurePolicy, had.PodFailurePolicy)
	p.checkImmutable(path.Child("backoffLimitPerIndex"), s.BackoffLimitPerIndex, had.BackoffLimitPerIndex)
	p.checkImmutable(path.Child("managedBy"), s.ManagedBy, had.ManagedBy)
	p.checkImmutable(path.Child("successPolicy"), s.SuccessPolicy, had.SuccessPolicy)
	checkJobPolicyKept(&p, path.Child("scheduling", "schedulingPolicy"), s, had)
	checkIndexedName(&p, j)
	return p.list
}

// isSuspendedWithoutPods reports whether a job is suspended and has no pods.
func isSuspendedWithoutPods(j *batchv1.Job) bool {
	suspended := j.Status.StartTime == nil || hasJobCondition(&j.Status, batchv1.JobSuspended, corev1.ConditionTrue)
	return valueOrZero(j.Spec.Suspend) && suspended && j.Status.Active == 0
}

func copyResources(before, now []corev1.Container) {
	for i := range before {
		before[i].Resources = now[i].Resources
	}
}

// jobTemplateBefore returns the old template with the mutable fields of the new
// one, so that the two can be compared.
func jobTemplateBefore(j, old *batchv1.Job) corev1.PodTemplateSpec {
	before := old.Spec.Template.DeepCopy()
	if !isSuspendedWithoutPods(old) {
		return *before
	}
	now := &j.Spec.Template
	var node *corev1.NodeAffinity
	if now.Spec.Affinity != nil {
		node = now.Spec.Affinity.NodeAffinity
	}
	switch {
	case before.Spec.Affinity != nil:
		before.Spec.Affinity.NodeAffinity = node
		if now.Spec.Affinity == nil && *before.Spec.Affinity == (corev1.Affinity{}) {
			before.Spec.Affinity = nil
		}
	case now.Spec.Affinity != nil:
		before.Spec.Affinity = &corev1.Affinity{NodeAffinity: node}
	}
	before.Spec.NodeSelector, before.Spec.Tolerations = now.Spec.NodeSelector, now.Spec.Tolerations
	before.Spec.SchedulingGates = now.Spec.SchedulingGates
	before.Annotations, before.Labels = now.Annotations, now.Labels
	return *before
}

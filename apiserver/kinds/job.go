package kinds

import (
	"fmt"
	"strconv"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/utils/ptr"

	"skein.dev/skein/apiserver/defaulting"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/apiserver/validation"
)

// Job declares jobs.
func Job() registry.Kind {
	k := declareNamespaced[batchv1.Job, batchv1.JobList](batchv1.SchemeGroupVersion, "jobs")
	k.Categories = []string{"all"}
	k.Orphans = true
	k.OrphanWarning = "child pods are preserved by default when jobs are deleted; " +
		"set propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning"
	k.Columns = appendColumns([]metav1.TableColumnDefinition{
		stringColumn("Status", "Status of the job."), stringColumn("Completions", fieldDoc(batchv1.JobStatus{}, "succeeded")),
		stringColumn("Duration", "Time required to complete the job."), ageColumn(),
	}, templateColumns(fieldDoc(batchv1.JobSpec{}, "selector"))...)
	k.Row = typedRow(jobRow)
	k.Default = typedDefault(defaulting.Job)
	k.FieldRefusal = "field label %q not supported for Job"
	k.Select = typedSelect(func(j *batchv1.Job) fields.Set {
		return fields.Set{"status.successful": strconv.Itoa(int(j.Status.Succeeded))}
	})
	setStatusStrategies(&k, true, rules[*batchv1.Job]{
		create: func(j *batchv1.Job) {
			if !ptr.Deref(j.Spec.ManualSelector, false) {
				generateSelector(j)
			}
			dropAlphaJobFields(&j.Spec, nil)
		},
		update:   func(j, old *batchv1.Job) { dropAlphaJobFields(&j.Spec, &old.Spec) },
		validate: validation.Job, validateUpdate: validation.JobUpdate,
		warn: func(j, old *batchv1.Job) []string {
			if old == nil {
				return warnTemplateOwner(j.Name, &j.Spec.Template)
			}
			return warnTemplateChange(j.Generation != old.Generation, &j.Spec.Template)
		},
	}, rules[*batchv1.Job]{validateUpdate: validation.JobStatusUpdate})
	return k
}

// generateSelector labels the pod template with the job's UID and selects by
// that label.
func generateSelector(j *batchv1.Job) {
	if j.Spec.Template.Labels == nil {
		j.Spec.Template.Labels = map[string]string{}
	}
	labels := j.Spec.Template.Labels // may be the same map as the job's labels, see defaulting.Job
	for key, value := range map[string]string{
		"job-name": j.Name, batchv1.JobNameLabel: j.Name, "controller-uid": string(j.UID), batchv1.ControllerUidLabel: string(j.UID),
	} {
		if _, ok := labels[key]; !ok { // labels of the user stay; validation may refuse them
			labels[key] = value
		}
	}
	if j.Spec.Selector == nil {
		j.Spec.Selector = &metav1.LabelSelector{}
	}
	if j.Spec.Selector.MatchLabels == nil {
		j.Spec.Selector.MatchLabels = map[string]string{}
	}
	if _, ok := j.Spec.Selector.MatchLabels[batchv1.ControllerUidLabel]; !ok {
		j.Spec.Selector.MatchLabels[batchv1.ControllerUidLabel] = string(j.UID)
	}
}

func jobRow(j *batchv1.Job) []any {
	goal := "1"
	if n := j.Spec.Completions; n != nil {
		goal = strconv.Itoa(int(*n))
	} else if n := ptr.Deref(j.Spec.Parallelism, 0); n > 1 {
		goal = fmt.Sprintf("1 of %d", n)
	}
	took := ""
	if start, end := j.Status.StartTime, j.Status.CompletionTime; start != nil && end != nil {
		took = duration.HumanDuration(end.Sub(start.Time))
	} else if start != nil {
		took = duration.HumanDuration(time.Since(start.Time))
	}
	names, images := containerCells(j.Spec.Template.Spec.Containers)
	return []any{
		jobState(j), fmt.Sprintf("%d/%s", j.Status.Succeeded, goal), took, formatAge(j.CreationTimestamp),
		names, images, metav1.FormatLabelSelector(j.Spec.Selector),
	}
}

func jobState(j *batchv1.Job) string {
	has := map[batchv1.JobConditionType]bool{}
	for _, c := range j.Status.Conditions {
		if _, seen := has[c.Type]; !seen {
			has[c.Type] = c.Status == corev1.ConditionTrue
		}
	}
	switch {
	case has[batchv1.JobComplete]:
		return "Complete"
	case has[batchv1.JobFailed]:
		return "Failed"
	case j.DeletionTimestamp != nil:
		return "Terminating"
	case has[batchv1.JobSuspended]:
		return "Suspended"
	case has[batchv1.JobFailureTarget]:
		return "FailureTarget"
	case has[batchv1.JobSuccessCriteriaMet]:
		return "SuccessCriteriaMet"
	default:
		return "Running"
	}
}

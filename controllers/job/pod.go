package job

import (
	"fmt"
	"slices"
	"strconv"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"skein.dev/skein/controllers/pods"
)

const indexVariable = "JOB_COMPLETION_INDEX"

// PodFor returns a new pod of the job for an index, or without one for
// [noIndex]. replaces is the failed pod of the same index, or nil.
func PodFor(job *batchv1.Job, index int, replaces *corev1.Pod) *corev1.Pod {
	p := pods.FromTemplate(job, controllerKind(), &job.Spec.Template)
	if !slices.Contains(p.Finalizers, batchv1.JobTrackingFinalizer) {
		p.Finalizers = append(p.Finalizers, batchv1.JobTrackingFinalizer)
	}
	if name := podGroupName(job); name != "" {
		p.Spec.SchedulingGroup = &corev1.PodSchedulingGroup{PodGroupName: &name}
	}
	if index == noIndex {
		return p
	}
	number := strconv.Itoa(index)
	p.GenerateName = generateName(job.Name, number)
	p.Name = pods.Name(p.GenerateName)
	if p.Annotations == nil {
		p.Annotations = map[string]string{}
	}
	if p.Labels == nil {
		p.Labels = map[string]string{}
	}
	p.Annotations[batchv1.JobCompletionIndexAnnotation] = number
	p.Labels[batchv1.JobCompletionIndexAnnotation] = number
	p.Spec.Hostname = fmt.Sprintf("%s-%d", job.Name, index)
	for _, list := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
		for i := range list {
			addIndexVariable(&list[i])
		}
	}
	if job.Spec.BackoffLimitPerIndex != nil {
		copyFailureCounts(job, p, replaces)
	}
	return p
}

// maxBaseLength leaves space for the five random characters of a pod's name,
// which has at most 63.
const maxBaseLength = 58

func generateName(job, number string) string {
	tail := "-" + number + "-"
	return job[:min(len(job), maxBaseLength-len(tail))] + tail
}

func addIndexVariable(c *corev1.Container) {
	if slices.ContainsFunc(c.Env, func(e corev1.EnvVar) bool { return e.Name == indexVariable }) {
		return
	}
	c.Env = append(c.Env, corev1.EnvVar{Name: indexVariable, ValueFrom: &corev1.EnvVarSource{
		FieldRef: &corev1.ObjectFieldSelector{FieldPath: fmt.Sprintf("metadata.labels['%s']", batchv1.JobCompletionIndexAnnotation)},
	}})
}

// copyFailureCounts copies the index's counts of failures from the failed pod
// to its successor. They are not in the job's status, which would grow with
// every index.
func copyFailureCounts(job *batchv1.Job, p, replaces *corev1.Pod) {
	count, ignored := 0, 0
	if replaces != nil {
		count, ignored = countInAnnotation(replaces, batchv1.JobIndexFailureCountAnnotation), countInAnnotation(replaces, batchv1.JobIndexIgnoredFailureCountAnnotation)
		if MatchFailurePolicy(job.Spec.PodFailurePolicy, replaces).Counts {
			count++
		} else {
			ignored++
		}
	}
	p.Annotations[batchv1.JobIndexFailureCountAnnotation] = strconv.Itoa(count)
	if ignored > 0 {
		p.Annotations[batchv1.JobIndexIgnoredFailureCountAnnotation] = strconv.Itoa(ignored)
	}
}

func hasTrackingFinalizer(p *corev1.Pod) bool {
	return slices.Contains(p.Finalizers, batchv1.JobTrackingFinalizer)
}

// isPodFailed reports whether a pod counts as failed. One that is being deleted
// does, unless the job replaces only pods that have fully ended.
func isPodFailed(job *batchv1.Job, p *corev1.Pod) bool {
	return p.Status.Phase == corev1.PodFailed ||
		(!onlyReplaceFailedPods(job) && p.DeletionTimestamp != nil && p.Status.Phase != corev1.PodSucceeded)
}

// onlyReplaceFailedPods reports whether the job replaces a pod only after it
// has ended, not when its deletion begins (podReplacementPolicy).
func onlyReplaceFailedPods(job *batchv1.Job) bool {
	return job.Spec.PodReplacementPolicy != nil && *job.Spec.PodReplacementPolicy == batchv1.Failed
}

func isIndexedJob(job *batchv1.Job) bool {
	return job.Spec.CompletionMode != nil && *job.Spec.CompletionMode == batchv1.IndexedCompletion && job.Spec.Completions != nil
}

func isJobSuspended(job *batchv1.Job) bool { return job.Spec.Suspend != nil && *job.Spec.Suspend }

// selectsPod reports whether the job's selector names the pod.
func selectsPod(job *batchv1.Job, p *corev1.Pod) bool {
	sel, err := metav1.LabelSelectorAsSelector(job.Spec.Selector)
	return err == nil && !sel.Empty() && sel.Matches(labels.Set(p.Labels))
}

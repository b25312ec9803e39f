package job

import (
	"context"
	"fmt"
	"hash/crc32"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"skein.dev/skein/controllers/run"
)

// groupTemplateName is the name of the one template in a job's Workload.
const groupTemplateName = "job"

// podGroupName returns the name of the Workload and of the PodGroup that are made for a job, ""
// if it asks for none or its pods name a group themselves. A later job of the same name has others.
func podGroupName(job *batchv1.Job) string {
	if job.Spec.Scheduling == nil || job.Spec.Template.Spec.SchedulingGroup != nil {
		return ""
	}
	const room = 253 - len("-01234567")
	return fmt.Sprintf("%s-%08x", job.Name[:min(len(job.Name), room)], crc32.ChecksumIEEE([]byte(job.UID)))
}

// groupTemplateFor translates the job's spec.scheduling. A gang without a minCount is as large
// as the number of pods that the job runs at first.
func groupTemplateFor(job *batchv1.Job) schedulingv1beta1.PodGroupTemplate {
	asked := job.Spec.Scheduling
	t := schedulingv1beta1.PodGroupTemplate{Name: groupTemplateName, PriorityClassName: job.Spec.Template.Spec.PriorityClassName}
	if policy := asked.SchedulingPolicy; policy != nil && policy.Gang != nil {
		size := ptr.Deref(job.Spec.Parallelism, 1)
		size = max(1, min(size, ptr.Deref(job.Spec.Completions, size)))
		t.SchedulingPolicy.Gang = &schedulingv1beta1.GangSchedulingPolicy{MinCount: ptr.Deref(policy.Gang.MinCount, size)}
	} else {
		t.SchedulingPolicy.Basic = &schedulingv1beta1.BasicSchedulingPolicy{}
	}
	if c := asked.SchedulingConstraints; c != nil && len(c.Topology) > 0 { // the API allows one
		t.SchedulingConstraints = &schedulingv1beta1.PodGroupSchedulingConstraints{Topology: []schedulingv1beta1.TopologyConstraint{{Key: c.Topology[0].Key}}}
	}
	if mode := asked.DisruptionMode; mode != nil && mode.All != nil {
		t.DisruptionMode = &schedulingv1beta1.DisruptionMode{All: &schedulingv1beta1.AllDisruptionMode{}}
	}
	return t
}

// syncPodGroup makes the Workload and the PodGroup of a job that asks for them, and keeps
// their minCount the job's. The PodGroup is written last: if it is right, so is the Workload.
func (c *Controller) syncPodGroup(ctx context.Context, job *batchv1.Job) error {
	name := podGroupName(job)
	if name == "" || job.DeletionTimestamp != nil {
		return nil
	}
	template := groupTemplateFor(job)
	group, missing := c.groups.PodGroups(job.Namespace).Get(name) // a lister fails for nothing else
	if missing == nil && equality.Semantic.DeepEqual(group.Spec.SchedulingPolicy, template.SchedulingPolicy) {
		return nil
	}
	workload, err := c.syncWorkload(ctx, job, template)
	if err != nil {
		run.RecordEvent(c.kit.Recorder, job, nil, "FailedWorkloadCreate", "Error writing Workload %s: %v", name, err)
		return fmt.Errorf("write workload %s: %w", name, err)
	}
	if missing == nil {
		group = group.DeepCopy()
		group.Spec.SchedulingPolicy = template.SchedulingPolicy
		_, err = c.kit.Client.SchedulingV1beta1().PodGroups(job.Namespace).Update(ctx, group, metav1.UpdateOptions{})
	} else {
		err = c.createPodGroup(ctx, job, workload, template)
	}
	if err != nil {
		return fmt.Errorf("write pod group %s: %w", name, err)
	}
	return nil
}

// syncWorkload creates the job's Workload or gives it the template.
func (c *Controller) syncWorkload(ctx context.Context, job *batchv1.Job, t schedulingv1beta1.PodGroupTemplate) (*schedulingv1beta1.Workload, error) {
	workloads := c.kit.Client.SchedulingV1beta1().Workloads(job.Namespace)
	templates := []schedulingv1beta1.PodGroupTemplate{t}
	w, err := workloads.Get(ctx, podGroupName(job), metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return workloads.Create(ctx, &schedulingv1beta1.Workload{ObjectMeta: groupMetaFor(job), Spec: schedulingv1beta1.WorkloadSpec{
			ControllerRef:     &schedulingv1beta1.TypedLocalObjectReference{APIGroup: batchv1.GroupName, Kind: controllerKind().Kind, Name: job.Name},
			PodGroupTemplates: templates,
		}}, metav1.CreateOptions{})
	}
	if err != nil || equality.Semantic.DeepEqual(w.Spec.PodGroupTemplates, templates) {
		return w, err
	}
	w.Spec.PodGroupTemplates = templates
	return workloads.Update(ctx, w, metav1.UpdateOptions{})
}

func (c *Controller) createPodGroup(ctx context.Context, job *batchv1.Job, w *schedulingv1beta1.Workload, t schedulingv1beta1.PodGroupTemplate) error {
	group := &schedulingv1beta1.PodGroup{ObjectMeta: groupMetaFor(job), Spec: schedulingv1beta1.PodGroupSpec{
		WorkloadRef:      &schedulingv1beta1.WorkloadReference{WorkloadName: w.Name, TemplateName: t.Name},
		SchedulingPolicy: t.SchedulingPolicy, SchedulingConstraints: t.SchedulingConstraints,
		DisruptionMode: t.DisruptionMode, PriorityClassName: t.PriorityClassName,
	}}
	group.OwnerReferences = append(group.OwnerReferences, metav1.OwnerReference{
		APIVersion: schedulingv1beta1.SchemeGroupVersion.String(), Kind: "Workload", Name: w.Name, UID: w.UID,
	})
	group, err := c.kit.Client.SchedulingV1beta1().PodGroups(job.Namespace).Create(ctx, group, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) { // the informer is about to show it
		return nil
	}
	if err != nil {
		run.RecordEvent(c.kit.Recorder, job, nil, "FailedPodGroupCreate", "Error creating: %v", err)
		return err
	}
	run.RecordEvent(c.kit.Recorder, job, group, "PodGroupCreated", "Created PodGroup: %s", group.Name)
	if len(job.Spec.Scheduling.ResourceClaims) > 0 {
		c.kit.Recorder.Eventf(job, group, corev1.EventTypeWarning, "GroupClaimsIgnored", "Create",
			"spec.scheduling.resourceClaims is ignored: a pod group has no claims of its own; each pod uses the claims in its spec")
	}
	return nil
}

func groupMetaFor(job *batchv1.Job) metav1.ObjectMeta {
	return metav1.ObjectMeta{
		Namespace: job.Namespace, Name: podGroupName(job),
		OwnerReferences: []metav1.OwnerReference{*metav1.NewControllerRef(job, controllerKind())},
	}
}

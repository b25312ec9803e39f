// Package job runs pods until enough of them have succeeded.
//
// Its invariant: every pod's end is counted once and only once, whatever
// becomes of the pod, because its finalizer stays until the end is recorded in
// the job's status. [Decision] shows the steps.
package job

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	batchlisters "k8s.io/client-go/listers/batch/v1"
	schedulinglisters "k8s.io/client-go/listers/scheduling/v1beta1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/pods"
	"skein.dev/skein/controllers/run"
)

func controllerKind() schema.GroupVersionKind { return batchv1.SchemeGroupVersion.WithKind("Job") }

// byTracking indexes the pods that have the tracking finalizer by the name of
// their job.
const byTracking = "job-tracking"

// Controller reconciles Jobs.
type Controller struct {
	kit             component.Kit
	jobs            batchlisters.JobLister
	groups          schedulinglisters.PodGroupLister
	pods            cache.SharedIndexInformer
	podExpectations *run.Expectations
	jobExpectations *run.Expectations
}

// New takes its informers from kit.
func New(kit component.Kit) (run.Controller, error) {
	jobs, podInf := kit.Informers.Batch().V1().Jobs(), kit.Informers.Core().V1().Pods().Informer()
	if err := run.IndexByOwner(podInf); err != nil {
		return run.Controller{}, err
	}
	if err := run.IndexBy(podInf, byTracking, jobOfTrackedPod); err != nil {
		return run.Controller{}, err
	}
	groups := kit.Informers.Scheduling().V1beta1().PodGroups()
	c := &Controller{
		kit: kit, jobs: jobs.Lister(), groups: groups.Lister(), pods: podInf,
		podExpectations: run.NewExpectations(podInf), jobExpectations: run.NewExpectations(jobs.Informer()),
	}
	return run.Controller{
		Name: "job-controller",
		Reads: []run.Source{
			{Informer: jobs.Informer()},
			{Informer: podInf, Keys: c.keysOfPod, Changed: podChanged},
			{Informer: groups.Informer(), Keys: run.OwnerKeys(controllerKind().Kind)},
		},
		Writes:    []string{"pods", "jobs.batch/status", "workloads.scheduling.k8s.io", "podgroups.scheduling.k8s.io"},
		Workers:   4,
		Paced:     true,
		Reconcile: c.reconcile,
		Reset:     func() { c.podExpectations.Reset(); c.jobExpectations.Reset() },
	}, nil
}

func podChanged(before, after any) bool {
	a, ok := before.(*corev1.Pod)
	b, ok2 := after.(*corev1.Pod)
	return !ok || !ok2 || pods.Changed(before, after) || !slices.Equal(a.Finalizers, b.Finalizers) ||
		b.Spec.RestartPolicy == corev1.RestartPolicyOnFailure // restarts count as failures
}

func jobOfTrackedPod(obj any) []string {
	p, ok := obj.(*corev1.Pod)
	if !ok || !hasTrackingFinalizer(p) {
		return nil
	}
	name := ""
	if ref := metav1.GetControllerOfNoCopy(p); ref != nil && ref.Kind == controllerKind().Kind {
		name = ref.Name
	}
	return []string{p.Namespace + "/" + name}
}

// keysOfPod returns the job that controls the pod, or for an orphan all jobs
// that may adopt it. The key without a name stands for orphans that have the
// finalizer: its reconcile removes that.
func (c *Controller) keysOfPod(obj any) []run.Key {
	p, ok := obj.(*corev1.Pod)
	if !ok {
		return nil
	}
	if metav1.GetControllerOfNoCopy(p) != nil {
		return run.OwnerKeys(controllerKind().Kind)(p)
	}
	var keys []run.Key
	if hasTrackingFinalizer(p) {
		keys = append(keys, run.Key{Namespace: p.Namespace})
	}
	if p.DeletionTimestamp != nil {
		return keys
	}
	jobs, err := c.jobs.Jobs(p.Namespace).List(labels.Everything())
	if err != nil { // a lister over a store never fails
		return keys
	}
	for _, j := range jobs {
		if selectsPod(j, p) {
			keys = append(keys, run.Key{Namespace: j.Namespace, Name: j.Name})
		}
	}
	return keys
}

func (c *Controller) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	if ok, err := pods.SatisfiedExpectations(ctx, c.kit.Client.CoreV1(), c.podExpectations, key); !ok || !c.jobExpectations.Satisfied(key) {
		return run.ExpectationsRetry, err
	}
	var job *batchv1.Job
	if key.Name != "" {
		got, err := c.jobs.Jobs(key.Namespace).Get(key.Name)
		if err != nil && !apierrors.IsNotFound(err) {
			return 0, fmt.Errorf("read job: %w", err)
		}
		if err == nil {
			job = got
		}
	}
	if err := c.releaseOrphanPods(ctx, key, job); err != nil {
		return 0, err
	}
	if job == nil || Finished(job) || (job.Spec.ManagedBy != nil && *job.Spec.ManagedBy != batchv1.JobControllerName) {
		return 0, nil
	}
	selector, err := metav1.LabelSelectorAsSelector(job.Spec.Selector)
	if err != nil {
		return 0, nil //nolint:nilerr // validation refuses such jobs; trying again cannot help
	}
	claimer := pods.Claimer{
		Client: c.kit.Client.CoreV1(), Informer: c.pods, Kind: controllerKind(), Finalizer: batchv1.JobTrackingFinalizer,
		Live: func(ctx context.Context) (metav1.Object, error) {
			return c.kit.Client.BatchV1().Jobs(job.Namespace).Get(ctx, job.Name, metav1.GetOptions{})
		},
	}
	mine, err := claimer.Claim(ctx, job, selector)
	if err != nil {
		return 0, err
	}
	decision := Decide(job, mine, time.Now())
	if status := decision.InterimStatus(); status != nil {
		if job, err = c.updateStatus(ctx, key, job, status); err != nil || job == nil {
			return 0, err
		}
	}
	groupErr := c.syncPodGroup(ctx, job) // pods wait for their group: without one the job still counts and ends
	made, gone, err := c.managePods(ctx, key, job, decision)
	return decision.After, errors.Join(groupErr, err, c.trackJobStatus(ctx, key, job, decision, made, gone))
}

// releaseOrphanPods removes the finalizer from pods whose job is gone or
// finished, because their ends are not counted any more. job is nil if there is
// none of the key's name.
func (c *Controller) releaseOrphanPods(ctx context.Context, key run.Key, job *batchv1.Job) error {
	for _, o := range run.ByIndex(c.pods, byTracking, key.String()) {
		p, ok := o.(*corev1.Pod)
		if !ok {
			continue
		}
		ref := metav1.GetControllerOfNoCopy(p)
		if job != nil && ref != nil && ref.UID == job.UID && !Finished(job) {
			continue
		}
		if ref == nil && c.mayBeAdopted(p) {
			continue
		}
		if err := c.removeTrackingFinalizer(ctx, key, p); err != nil {
			return err
		}
	}
	return nil
}

// mayBeAdopted reports whether the selector of an unfinished job matches the
// orphan.
func (c *Controller) mayBeAdopted(p *corev1.Pod) bool {
	jobs, err := c.jobs.Jobs(p.Namespace).List(labels.Everything())
	return err == nil && p.DeletionTimestamp == nil && slices.ContainsFunc(jobs, func(j *batchv1.Job) bool {
		return j.DeletionTimestamp == nil && !Finished(j) && selectsPod(j, p)
	})
}

// managePods creates and deletes pods. Even if it fails it returns how many it
// has created and which ones it has deleted, for the job's status.
func (c *Controller) managePods(ctx context.Context, key run.Key, job *batchv1.Job, decision *Decision) (made int, gone []*corev1.Pod, err error) {
	var mu sync.Mutex // guards made and gone
	err = errors.Join(
		pods.SlowStartEach(decision.Delete, func(p *corev1.Pod) error {
			if err := c.deletePod(ctx, key, job, p, decision.ReleaseBeforeDelete); err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			gone = append(gone, p)
			return nil
		}),
		pods.SlowStartEach(decision.Create, func(p *corev1.Pod) error {
			ok, err := c.createPod(ctx, key, job, p)
			mu.Lock()
			defer mu.Unlock()
			if ok {
				made++
			}
			return err
		}))
	return made, gone, err
}

func (c *Controller) createPod(ctx context.Context, key run.Key, job *batchv1.Job, p *corev1.Pod) (bool, error) {
	got, err := pods.Create(ctx, c.kit.Client.CoreV1(), c.podExpectations, key, p)
	if errors.Is(err, pods.ErrNamespaceTerminating) {
		return false, err
	}
	if err != nil {
		run.RecordEvent(c.kit.Recorder, job, nil, "FailedCreate", "Error creating: %v", errors.Unwrap(err))
		return false, err
	}
	run.RecordEvent(c.kit.Recorder, job, got, "SuccessfulCreate", "Created pod: %v", got.Name)
	return true, nil
}

func (c *Controller) deletePod(ctx context.Context, key run.Key, job *batchv1.Job, p *corev1.Pod, forget bool) error {
	if forget {
		if err := c.removeTrackingFinalizer(ctx, key, p); err != nil {
			return err
		}
	}
	err := c.kit.Client.CoreV1().Pods(p.Namespace).Delete(ctx, p.Name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &p.UID}})
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	if err != nil {
		run.RecordEvent(c.kit.Recorder, job, nil, "FailedDelete", "Error deleting: %v", err)
		return fmt.Errorf("delete pod %s: %w", p.Name, err)
	}
	c.podExpectations.Deleted(key, p)
	run.RecordEvent(c.kit.Recorder, job, p, "SuccessfulDelete", "Deleted pod: %v", p.Name)
	return nil
}

// removeTrackingFinalizer removes the job tracking finalizer from a pod.
func (c *Controller) removeTrackingFinalizer(ctx context.Context, key run.Key, p *corev1.Pod) error {
	if !hasTrackingFinalizer(p) {
		return nil
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{
		"uid": p.UID, "$deleteFromPrimitiveList/finalizers": []string{batchv1.JobTrackingFinalizer},
	}})
	if err != nil {
		return fmt.Errorf("encode finalizer patch: %w", err)
	}
	got, err := c.kit.Client.CoreV1().Pods(p.Namespace).Patch(ctx, p.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{})
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("release pod %s/%s: %w", p.Namespace, p.Name, err)
	}
	c.podExpectations.Updated(key, got)
	return nil
}

// trackJobStatus records ends in the status, removes finalizers, and then moves
// the recorded ends to the counters (upstream:
// trackJobStatusAndRemoveFinalizers).
func (c *Controller) trackJobStatus(ctx context.Context, key run.Key, job *batchv1.Job, decision *Decision, made int, gone []*corev1.Pod) error {
	status, release := decision.TrackingStatus(made, gone)
	var err error
	if status != nil {
		if job, err = c.updateStatus(ctx, key, job, status); err != nil || job == nil {
			return err
		}
	}
	var mu sync.Mutex // guards released
	var released []*corev1.Pod
	rmErr := pods.SlowStartEach(release, func(p *corev1.Pod) error {
		if err := c.removeTrackingFinalizer(ctx, key, p); err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		released = append(released, p)
		return nil
	})
	status, end := decision.FinalStatus(released)
	if status != nil {
		if job, err = c.updateStatus(ctx, key, job, status); err != nil || job == nil {
			return errors.Join(rmErr, err)
		}
	}
	for _, reason := range decision.events {
		run.RecordEvent(c.kit.Recorder, job, nil, reason, "Job %s", map[string]string{"Suspended": "suspended", "Resumed": "resumed"}[reason])
	}
	switch {
	case end == nil:
	case end.Type == batchv1.JobComplete:
		run.RecordEvent(c.kit.Recorder, job, nil, "Completed", "Job completed")
	default:
		c.kit.Recorder.Eventf(job, nil, corev1.EventTypeWarning, end.Reason, "Failed", "%s", end.Message)
	}
	return rmErr
}

// updateStatus writes the status and returns the job as it is then, or nil if
// it no longer exists.
func (c *Controller) updateStatus(ctx context.Context, key run.Key, job *batchv1.Job, status *batchv1.JobStatus) (*batchv1.Job, error) {
	up := job.DeepCopy()
	up.Status = *status
	got, err := c.kit.Client.BatchV1().Jobs(job.Namespace).UpdateStatus(ctx, up, metav1.UpdateOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil //nolint:nilnil // documented: gone
	}
	if err != nil {
		return nil, fmt.Errorf("update job status: %w", err)
	}
	c.jobExpectations.Updated(key, got)
	return got, nil
}

package resourceclaim

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/dra"
	"skein.dev/skein/controllers/pods"
	"skein.dev/skein/controllers/run"
)

// byPod is the index of claims by the UIDs of their owner and of those that they are reserved for.
const byPod = "pod"

// NewCleaner returns the half that reconciles claims: it ends the reservations of pods that are
// done, frees the devices that nobody uses, and deletes the claims that were made for such pods.
// It takes its informers from kit.
func NewCleaner(kit component.Kit) (run.Controller, error) {
	claims := kit.Informers.Resource().V1().ResourceClaims().Informer()
	if err := run.IndexBy(claims, byPod, listUsers); err != nil {
		return run.Controller{}, err
	}
	uid := func(o metav1.Object) string { return string(o.GetUID()) }
	return run.Controller{
		Name: "resourceclaim-cleaner",
		Reads: []run.Source{
			{Informer: claims},
			{Informer: kit.Informers.Core().V1().Pods().Informer(), Keys: keysByIndex(claims, byPod, uid), Changed: hasPodEnded},
		},
		Writes:    []string{"resourceclaims.resource.k8s.io", "resourceclaims.resource.k8s.io/status", "resourceclaims.resource.k8s.io/binding"},
		Reconcile: newController(kit).reconcileClaim,
	}, nil
}

func listUsers(obj any) (uids []string) {
	claim, ok := obj.(*resourcev1.ResourceClaim)
	if !ok {
		return nil
	}
	if owner := metav1.GetControllerOfNoCopy(claim); owner != nil {
		uids = append(uids, string(owner.UID))
	}
	for _, ref := range claim.Status.ReservedFor {
		uids = append(uids, string(ref.UID))
	}
	return uids
}

func hasPodEnded(before, after any) bool {
	was, ok1 := before.(*corev1.Pod)
	is, ok2 := after.(*corev1.Pod)
	return !ok1 || !ok2 || was.UID != is.UID || isDone(was) != isDone(is)
}

// isDone reports whether no container of the pod runs or ever will.
func isDone(pod *corev1.Pod) bool {
	return pods.Finished(pod) || pod.DeletionTimestamp != nil && pod.Spec.NodeName == ""
}

func (c *controller) reconcileClaim(ctx context.Context, key run.Key) (time.Duration, error) {
	claim, err := c.claims.ResourceClaims(key.Namespace).Get(key.Name)
	if err != nil {
		return 0, nil //nolint:nilerr // a lister fails only for what is gone
	}
	var users []resourcev1.ResourceClaimConsumerReference
	for _, ref := range claim.Status.ReservedFor {
		if uses, err := c.mayUse(ctx, claim.Namespace, ref); err != nil {
			return 0, err
		} else if uses {
			users = append(users, ref)
		}
	}
	if err = c.releaseClaim(ctx, claim, users); err == nil && len(users) == 0 {
		err = c.deleteIfOwnerIsDone(ctx, claim)
	}
	if apierrors.IsNotFound(err) {
		return 0, nil
	}
	return 0, err
}

// mayUse reports whether the consumer may still use the claim's devices. Of others than pods
// nothing is known here.
func (c *controller) mayUse(ctx context.Context, namespace string, ref resourcev1.ResourceClaimConsumerReference) (bool, error) {
	if !dra.IsPod(ref) {
		return true, nil
	}
	pod, err := c.pods.Pods(namespace).Get(ref.Name)
	if err != nil || pod.UID != ref.UID {
		pod, err = c.kit.Client.CoreV1().Pods(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	}
	if apierrors.IsNotFound(err) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("read pod %s: %w", ref.Name, err)
	}
	return pod.UID == ref.UID && !isDone(pod), nil
}

// releaseClaim leaves the claim reserved for users alone. When the last one goes, or the claim is
// deleted without any, its devices are freed, and only then its finalizer is removed. An
// allocation without our finalizer is somebody else's, and stays.
func (c *controller) releaseClaim(ctx context.Context, claim *resourcev1.ResourceClaim, users []resourcev1.ResourceClaimConsumerReference) (err error) {
	api := c.kit.Client.ResourceV1().ResourceClaims(claim.Namespace)
	fewer := len(users) < len(claim.Status.ReservedFor)
	free := len(users) == 0 && (fewer || claim.DeletionTimestamp != nil) && slices.Contains(claim.Finalizers, resourcev1.Finalizer)
	if !fewer && !free {
		return nil
	}
	claim = claim.DeepCopy()
	if claim.Status.Allocation != nil {
		if claim.Status.ReservedFor = users; free {
			claim.Status.Allocation = nil
		}
		if claim, err = api.UpdateStatus(ctx, claim, metav1.UpdateOptions{}); err != nil {
			return fmt.Errorf("release reservations: %w", err)
		}
	}
	if !free {
		return nil
	}
	claim.Finalizers = slices.DeleteFunc(claim.Finalizers, func(f string) bool { return f == resourcev1.Finalizer })
	if _, err := api.Update(ctx, claim, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("remove finalizer: %w", err)
	}
	return nil
}

// deleteIfOwnerIsDone deletes the claim of a pod that has ended but stays, as a Job's does. Those
// of pods that are gone are the garbage collector's.
func (c *controller) deleteIfOwnerIsDone(ctx context.Context, claim *resourcev1.ResourceClaim) error {
	owner := metav1.GetControllerOfNoCopy(claim)
	if owner == nil || claim.DeletionTimestamp != nil {
		return nil
	}
	pod, err := c.pods.Pods(claim.Namespace).Get(owner.Name)
	if err != nil || pod.UID != owner.UID || !isDone(pod) {
		return nil //nolint:nilerr // a lister fails only for what is gone
	}
	err = c.kit.Client.ResourceV1().ResourceClaims(claim.Namespace).Delete(ctx, claim.Name, *metav1.NewPreconditionDeleteOptions(string(claim.UID)))
	if err != nil {
		return fmt.Errorf("delete claim of a terminated pod: %w", err)
	}
	return nil
}

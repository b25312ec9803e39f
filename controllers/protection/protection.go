// Package protection prevents the deletion of volumes, claims, attributes
// classes and pod groups that are in use.
//
// Its invariant: the finalizer is removed only from an object that is being
// deleted and that the API, not only the informer, shows to be unused.
package protection

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/component-helpers/storage/ephemeral"

	"skein.dev/skein/api/attachment"
	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/pods"
	"skein.dev/skein/controllers/run"
)

// The finalizers of claims and volumes, upstream's.
const (
	ClaimFinalizer  = "kubernetes.io/pvc-protection"
	VolumeFinalizer = "kubernetes.io/pv-protection"
)

// Claims protects PersistentVolumeClaims that pods use.
type Claims struct {
	kit    component.Kit
	claims corelisters.PersistentVolumeClaimLister
	pods   cache.SharedIndexInformer
}

// NewClaims takes its informers from kit.
func NewClaims(kit component.Kit) (run.Controller, error) {
	core := kit.Informers.Core().V1()
	c := &Claims{kit: kit, claims: core.PersistentVolumeClaims().Lister(), pods: core.Pods().Informer()}
	if err := pods.IndexByClaim(c.pods); err != nil {
		return run.Controller{}, err
	}
	return run.Controller{
		Name: "persistentvolumeclaim-protection-controller",
		Reads: []run.Source{
			{Informer: core.PersistentVolumeClaims().Informer()},
			{Informer: c.pods, Keys: keysOfPod, Changed: func(before, after any) bool {
				a, ok := before.(*corev1.Pod)
				b, ok2 := after.(*corev1.Pod)
				return !ok || !ok2 || pods.Finished(a) != pods.Finished(b) || isShutDown(a) != isShutDown(b)
			}},
		},
		Writes:    []string{"persistentvolumeclaims", "persistentvolumeclaims/status"},
		Reconcile: c.reconcile,
	}, nil
}

func keysOfPod(obj any) []run.Key {
	p, ok := obj.(*corev1.Pod)
	if !ok {
		return nil
	}
	var keys []run.Key
	for _, n := range attachment.ClaimNames(p) {
		keys = append(keys, run.Key{Namespace: p.Namespace, Name: n})
	}
	return keys
}

// keepsClaim reports whether a pod keeps a claim from being deleted: it is on a node, which
// may have the volume mounted until the pod is gone, whatever its phase. The claim of an
// ephemeral volume goes as soon as the pod is shut down: a finalizer of the pod may wait for
// that.
func keepsClaim(p *corev1.Pod, claim string) bool {
	return p.Spec.NodeName != "" && slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim ||
			v.Ephemeral != nil && !isShutDown(p) && ephemeral.VolumeClaimName(p, &v) == claim
	})
}

// isShutDown reports whether the kubelet is done with the pod and its volumes, or the pod was
// deleted by force.
func isShutDown(p *corev1.Pod) bool {
	return p.DeletionTimestamp != nil && p.DeletionGracePeriodSeconds != nil && *p.DeletionGracePeriodSeconds == 0
}

func (c *Claims) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	claim, err := c.claims.PersistentVolumeClaims(key.Namespace).Get(key.Name)
	if apierrors.IsNotFound(err) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read claim: %w", err)
	}
	if claim.DeletionTimestamp == nil && claim.Status.Phase == corev1.ClaimBound {
		if claim, err = c.updateUnusedCondition(ctx, claim, key); err != nil || claim == nil {
			return 0, err
		}
	}
	has := slices.Contains(claim.Finalizers, ClaimFinalizer)
	if has == (claim.DeletionTimestamp == nil) {
		return 0, nil
	}
	up := claim.DeepCopy()
	if claim.DeletionTimestamp == nil { // created before admission added the finalizer
		up.Finalizers = append(up.Finalizers, ClaimFinalizer)
		return 0, c.updateClaim(ctx, up)
	}
	if !has {
		return 0, nil
	}
	used, err := c.isUsed(ctx, key)
	if err != nil || used { // the pod's end causes the next reconcile
		return 0, err
	}
	up.Finalizers = slices.DeleteFunc(up.Finalizers, func(f string) bool { return f == ClaimFinalizer })
	return 0, c.updateClaim(ctx, up)
}

// updateUnusedCondition records in a bound claim since when no pod has referred
// to it (KEP-5541). It returns the claim as it is then, or nil if it no longer
// exists.
func (c *Claims) updateUnusedCondition(ctx context.Context, claim *corev1.PersistentVolumeClaim, key run.Key) (*corev1.PersistentVolumeClaim, error) {
	want := corev1.PersistentVolumeClaimCondition{
		Type: corev1.PersistentVolumeClaimUnused, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now(),
		Reason: "NoPodsUsingPVC", Message: "No pods are currently referencing this PVC",
	}
	if slices.ContainsFunc(pods.ListWithClaim(c.pods, key), func(p *corev1.Pod) bool { return !pods.Finished(p) }) {
		want.Status, want.Reason, want.Message = corev1.ConditionFalse, "PodUsingPVC", "A pod is currently referencing this PVC"
	}
	up := claim.DeepCopy()
	i := slices.IndexFunc(up.Status.Conditions, func(x corev1.PersistentVolumeClaimCondition) bool { return x.Type == want.Type })
	switch {
	case i < 0:
		up.Status.Conditions = append(up.Status.Conditions, want)
	case up.Status.Conditions[i].Status == want.Status:
		return claim, nil
	default:
		up.Status.Conditions[i] = want
	}
	got, err := c.kit.Client.CoreV1().PersistentVolumeClaims(up.Namespace).UpdateStatus(ctx, up, metav1.UpdateOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil //nolint:nilnil // documented: gone
	}
	if err != nil {
		return nil, fmt.Errorf("update condition of claim %s: %w", up.Name, err)
	}
	return got, nil
}

// isUsed asks the informer first, because that costs little, and then the API, page by page. Once the informer has
// reached the revision of that list it knows as much.
func (c *Claims) isUsed(ctx context.Context, key run.Key) (bool, error) {
	options, listed := metav1.ListOptions{Limit: 10}, uint64(math.MaxUint64)
	for {
		isCurrent := run.StoreRevision(c.pods) >= listed // before its pods are read
		if in, ok := c.pods.GetIndexer().(interface{ HasSkipped() bool }); ok && in.HasSkipped() {
			isCurrent = false // a pod that cannot be read fails the list, and keeps the claim
		}
		used := slices.ContainsFunc(pods.ListWithClaim(c.pods, key), func(p *corev1.Pod) bool { return keepsClaim(p, key.Name) })
		if used || isCurrent {
			return used, nil
		}
		l, err := c.kit.Client.CoreV1().Pods(key.Namespace).List(ctx, options)
		if err != nil {
			return false, fmt.Errorf("list pods: %w", err)
		}
		if used = slices.ContainsFunc(l.Items, func(p corev1.Pod) bool { return keepsClaim(&p, key.Name) }); used || l.Continue == "" {
			return used, nil
		}
		if listed, err = strconv.ParseUint(l.ResourceVersion, 10, 64); err != nil {
			return false, fmt.Errorf("read revision of pods: %w", err)
		}
		options = metav1.ListOptions{Limit: 500, Continue: l.Continue}
	}
}

func (c *Claims) updateClaim(ctx context.Context, up *corev1.PersistentVolumeClaim) error {
	_, err := c.kit.Client.CoreV1().PersistentVolumeClaims(up.Namespace).Update(ctx, up, metav1.UpdateOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("update finalizers of claim %s: %w", up.Name, err)
	}
	return nil
}

// Volumes protects PersistentVolumes that are bound.
type Volumes struct {
	kit     component.Kit
	volumes corelisters.PersistentVolumeLister
}

// NewVolumes takes its informer from kit.
func NewVolumes(kit component.Kit) (run.Controller, error) {
	volumes := kit.Informers.Core().V1().PersistentVolumes()
	c := &Volumes{kit: kit, volumes: volumes.Lister()}
	return run.Controller{
		Name: "persistentvolume-protection-controller", Reads: []run.Source{{Informer: volumes.Informer()}},
		Writes: []string{"persistentvolumes"}, Reconcile: c.reconcile,
	}, nil
}

func (c *Volumes) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	pv, err := c.volumes.Get(key.Name)
	if apierrors.IsNotFound(err) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read volume: %w", err)
	}
	has := slices.Contains(pv.Finalizers, VolumeFinalizer)
	up := pv.DeepCopy()
	switch {
	case pv.DeletionTimestamp == nil && !has:
		up.Finalizers = append(up.Finalizers, VolumeFinalizer)
	case pv.DeletionTimestamp != nil && has && pv.Status.Phase != corev1.VolumeBound:
		up.Finalizers = slices.DeleteFunc(up.Finalizers, func(f string) bool { return f == VolumeFinalizer })
	default:
		return 0, nil
	}
	_, err = c.kit.Client.CoreV1().PersistentVolumes().Update(ctx, up, metav1.UpdateOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return 0, fmt.Errorf("update finalizers of volume %s: %w", up.Name, err)
	}
	return 0, nil
}

// Package disruption computes for each PodDisruptionBudget how many of its pods
// may be evicted.
//
// Its invariant: a budget allows a disruption only by a count that includes all
// evictions granted before.
package disruption

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	appslisters "k8s.io/client-go/listers/apps/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	policylisters "k8s.io/client-go/listers/policy/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/clusterset"
	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/pods"
	"skein.dev/skein/controllers/run"
)

// Controller reconciles PodDisruptionBudgets.
type Controller struct {
	kit                    component.Kit
	budgets                policylisters.PodDisruptionBudgetLister
	budgetIndex            cache.Indexer
	pods                   *pods.Index
	replicaSets            appslisters.ReplicaSetLister
	deployments            appslisters.DeploymentLister
	statefulSets           appslisters.StatefulSetLister
	replicationControllers corelisters.ReplicationControllerLister // nil: not served
}

// New takes its informers from kit; serves tells which kinds the API serves.
func New(kit component.Kit, serves func(schema.GroupResource) bool) (run.Controller, error) {
	apps, core, policy := kit.Informers.Apps().V1(), kit.Informers.Core().V1(), kit.Informers.Policy().V1()
	index, err := pods.NewIndex(core.Pods().Informer())
	if err = errors.Join(err, component.IndexSelectors(policy.PodDisruptionBudgets().Informer())); err != nil {
		return run.Controller{}, err
	}
	c := &Controller{
		kit: kit, budgets: policy.PodDisruptionBudgets().Lister(), budgetIndex: policy.PodDisruptionBudgets().Informer().GetIndexer(), pods: index,
		replicaSets: apps.ReplicaSets().Lister(), deployments: apps.Deployments().Lister(), statefulSets: apps.StatefulSets().Lister(),
	}
	reads := []run.Source{
		{Informer: policy.PodDisruptionBudgets().Informer()},
		{Informer: core.Pods().Informer(), Keys: c.keysOfPod, Changed: pods.Changed},
		{Informer: apps.ReplicaSets().Informer(), Keys: run.NoKeys},
		{Informer: apps.Deployments().Informer(), Keys: c.keysOfOwner, Changed: generationChanged},
		{Informer: apps.StatefulSets().Informer(), Keys: c.keysOfOwner, Changed: generationChanged},
	}
	if serves(corev1.Resource("replicationcontrollers")) {
		c.replicationControllers = core.ReplicationControllers().Lister()
		reads = append(reads, run.Source{Informer: core.ReplicationControllers().Informer(), Keys: c.keysOfOwner, Changed: generationChanged})
	}
	return run.Controller{
		Name: "disruption-controller", Reads: reads, Writes: []string{"poddisruptionbudgets.policy/status"}, Paced: true, Reconcile: c.reconcile,
	}, nil
}

// generationChanged drops updates of pods' owners that leave their spec as it
// was.
func generationChanged(before, after any) bool {
	a, ok := before.(metav1.Object)
	b, ok2 := after.(metav1.Object)
	return !ok || !ok2 || a.GetGeneration() != b.GetGeneration()
}

func (c *Controller) keysOfPod(obj any) []run.Key {
	p, ok := obj.(*corev1.Pod)
	if !ok {
		return nil
	}
	return run.KeysOf(component.ListBudgets(c.budgetIndex, p))
}

// keysOfOwner returns the budgets of an owner's pods: they go by its number of replicas.
func (c *Controller) keysOfOwner(obj any) (keys []run.Key) {
	var of *metav1.LabelSelector
	switch o := obj.(type) {
	case *appsv1.Deployment:
		of = o.Spec.Selector
	case *appsv1.StatefulSet:
		of = o.Spec.Selector
	case *corev1.ReplicationController:
		of = &metav1.LabelSelector{MatchLabels: o.Spec.Selector}
	}
	owner, ok := run.KeyOf(obj)
	selector, err := metav1.LabelSelectorAsSelector(of)
	if !ok || err != nil {
		return nil
	}
	selected := c.pods.ListSelected(owner.Namespace, selector)
	for _, p := range selected {
		if keys = append(keys, c.keysOfPod(p)...); len(keys) > 4*len(selected) { // budgets overlap: pods times budgets would be too many
			all, _ := c.budgets.PodDisruptionBudgets(owner.Namespace).List(labels.Everything()) // a lister over a store never fails
			return run.KeysOf(all)
		}
	}
	return slices.Compact(keys)
}

func (c *Controller) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	pdb, err := c.budgets.PodDisruptionBudgets(key.Namespace).Get(key.Name)
	if apierrors.IsNotFound(err) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read budget: %w", err)
	}
	if pdb.DeletionTimestamp != nil {
		return 0, nil
	}
	sel, err := metav1.LabelSelectorAsSelector(pdb.Spec.Selector)
	if err != nil {
		return 0, nil //nolint:nilerr // validation refuses such selectors; trying again cannot help
	}
	mine := c.pods.ListSelected(key.Namespace, sel)
	now := time.Now()
	status, after, err := Decide(pdb, mine, c.newScaleReader(key.Namespace), now)
	if err != nil {
		status, after = FailedStatus(pdb, err, now), time.Minute
	}
	if equality.Semantic.DeepEqual(pdb.Status, status) {
		return after, nil
	}
	if err != nil { // one Event, not one for each reconcile
		c.kit.Recorder.Eventf(pdb, nil, corev1.EventTypeWarning, "CalculateExpectedPodCountFailed", "Count",
			"Failed to calculate the number of expected pods: %v", err)
	}
	up := pdb.DeepCopy()
	up.Status = status
	_, err = c.kit.Client.PolicyV1().PodDisruptionBudgets(key.Namespace).UpdateStatus(ctx, up, metav1.UpdateOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return 0, fmt.Errorf("update budget status: %w", err)
	}
	return after, nil
}

var errNoScale = errors.New("found no controllers for pod")

// newScaleReader returns a function that finds how many pods an owner wants. For a
// ReplicaSet of a Deployment that is the Deployment's number, because its own
// changes during a rollout.
func (c *Controller) newScaleReader(namespace string) Scale {
	return func(ref *metav1.OwnerReference) (int32, error) {
		var n *int32
		var err error
		switch ref.Kind {
		case "ReplicaSet":
			rs, e := c.replicaSets.ReplicaSets(namespace).Get(ref.Name)
			if e != nil {
				return 0, fmt.Errorf("read replicaset: %w", e)
			}
			n = rs.Spec.Replicas
			if up := metav1.GetControllerOfNoCopy(rs); up != nil && up.Kind == "Deployment" {
				d, e := c.deployments.Deployments(namespace).Get(up.Name)
				if err = e; e == nil {
					n = d.Spec.Replicas
				}
				if err == nil && clusterset.IsSpread(d) { // a budget knows only this cluster's pods
					n = new(pods.ReadDesiredReplicas(rs))
				}
			}
		case "StatefulSet":
			s, e := c.statefulSets.StatefulSets(namespace).Get(ref.Name)
			if err = e; e == nil {
				n = s.Spec.Replicas
			}
		case "ReplicationController":
			if c.replicationControllers == nil {
				return 0, errNoScale
			}
			rc, e := c.replicationControllers.ReplicationControllers(namespace).Get(ref.Name)
			if err = e; e == nil {
				n = rc.Spec.Replicas
			}
		default:
			return 0, fmt.Errorf("%w: %s %s has no scale", errNoScale, ref.Kind, ref.Name)
		}
		switch {
		case err != nil:
			return 0, fmt.Errorf("read %s %s: %w", ref.Kind, ref.Name, err)
		case n == nil:
			return 1, nil
		default:
			return *n, nil
		}
	}
}

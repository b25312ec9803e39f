// Package daemonset runs one pod on every node that a DaemonSet's template
// fits.
//
// Its invariant: outside a surge no node has two active pods of a set, and a
// rolling update never takes down more than maxUnavailable nodes at a time.
package daemonset

import (
	"context"
	"errors"
	"fmt"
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
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/flowcontrol"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/pods"
	"skein.dev/skein/controllers/revision"
	"skein.dev/skein/controllers/run"
)

func controllerKind() schema.GroupVersionKind { return appsv1.SchemeGroupVersion.WithKind("DaemonSet") }

// Controller reconciles DaemonSets.
type Controller struct {
	kit               component.Kit
	sets              appslisters.DaemonSetLister
	nodes             corelisters.NodeLister
	pods              cache.SharedIndexInformer
	expectations      *run.Expectations
	history           revision.History
	failedPodsBackoff *flowcontrol.Backoff // by set, generation and node
}

// Delays between replacements of pods that fail on the same node.
const (
	initialBackoff = 10 * time.Second
	maxBackoff     = 15 * time.Minute
)

// New takes its informers from kit.
func New(kit component.Kit) (run.Controller, error) {
	apps, core := kit.Informers.Apps().V1(), kit.Informers.Core().V1()
	c := &Controller{
		kit: kit, sets: apps.DaemonSets().Lister(), nodes: core.Nodes().Lister(), pods: core.Pods().Informer(),
		history: revision.History{Client: kit.Client.AppsV1(), Informer: apps.ControllerRevisions().Informer(), Kind: controllerKind()},
	}
	c.expectations, c.failedPodsBackoff = run.NewExpectations(c.pods), flowcontrol.NewBackOff(initialBackoff, maxBackoff)
	for _, inf := range []cache.SharedIndexInformer{c.pods, c.history.Informer} {
		if err := run.IndexByOwner(inf); err != nil {
			return run.Controller{}, err
		}
	}
	return run.Controller{
		Name: "daemonset-controller",
		Reads: []run.Source{
			{Informer: apps.DaemonSets().Informer()},
			{Informer: c.pods, Keys: c.keysOfPod, Changed: pods.Changed},
			{Informer: core.Nodes().Informer(), Keys: c.keysOfAll, Changed: nodeChanged},
			// Changes of revisions cause no reconcile: the next change of the set
			// reads them.
			{Informer: c.history.Informer, Keys: func(any) []run.Key { return nil }},
		},
		Writes:    []string{"pods", "daemonsets.apps/status", "controllerrevisions.apps"},
		Paced:     true,
		Reconcile: c.reconcile,
		Reset:     c.expectations.Reset,
	}, nil
}

func (c *Controller) keysOfPod(obj any) []run.Key {
	return pods.KeysOfOwnerOr("DaemonSet", func(p *corev1.Pod) []run.Key {
		sets, err := c.sets.GetPodDaemonSets(p)
		if err != nil { // none selects it
			return nil
		}
		return run.KeysOf(sets)
	})(obj)
}

func (c *Controller) keysOfAll(any) []run.Key {
	all, err := c.sets.List(labels.Everything())
	if err != nil { // a lister over a store never fails
		return nil
	}
	return run.KeysOf(all)
}

func nodeChanged(before, after any) bool {
	a, ok := before.(*corev1.Node)
	b, ok2 := after.(*corev1.Node)
	return !ok || !ok2 || a.UID != b.UID || a.Spec.Unschedulable != b.Spec.Unschedulable ||
		!equality.Semantic.DeepEqual(a.Labels, b.Labels) || !equality.Semantic.DeepEqual(a.Spec.Taints, b.Spec.Taints)
}

func (c *Controller) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	ds, err := c.sets.DaemonSets(key.Namespace).Get(key.Name)
	if apierrors.IsNotFound(err) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read daemonset: %w", err)
	}
	if ok, err := pods.SatisfiedExpectations(ctx, c.kit.Client.CoreV1(), c.expectations, key); !ok {
		return run.ExpectationsRetry, err
	}
	selector, err := metav1.LabelSelectorAsSelector(ds.Spec.Selector)
	if err != nil || selector.Empty() || ds.DeletionTimestamp != nil {
		return 0, nil //nolint:nilerr // validation refuses such selectors; trying again cannot help
	}
	own, ok, err := c.history.Claim(ctx, revision.Workload{
		Object: ds, Selector: selector, Template: &ds.Spec.Template, Collisions: ds.Status.CollisionCount, Claimer: c.newClaimer(ds),
	})
	if errors.Is(err, revision.ErrCollision) {
		return 0, c.countCollision(ctx, ds)
	}
	if err != nil || !ok {
		return run.ExpectationsRetry, err
	}
	nodes, err := c.nodes.List(labels.Everything())
	if err != nil {
		return 0, fmt.Errorf("list nodes: %w", err)
	}
	hash := own.Current.Labels[appsv1.ControllerRevisionHashLabelKey]
	plan := Decide(ds, hash, nodes, own.Pods, time.Now())
	c.replaceAfterBackoff(ds, &plan, time.Now())
	if err := c.applyPlan(ctx, key, ds, hash, plan); err != nil {
		return 0, err
	}
	if err := c.updateStatus(ctx, ds, plan.Status); err != nil {
		return 0, err
	}
	return plan.After, c.history.Prune(ctx, own, ds.Spec.RevisionHistoryLimit)
}

// replaceAfterBackoff moves pods from plan.Replace to plan.Delete once their
// node's back-off is over. It doubles with each failure and starts again when
// the set's spec changes.
func (c *Controller) replaceAfterBackoff(ds *appsv1.DaemonSet, plan *Plan, now time.Time) {
	c.failedPodsBackoff.GC()
	for _, p := range plan.Replace {
		if p.Status.Phase == corev1.PodFailed {
			id := fmt.Sprintf("%s/%d/%s", ds.UID, ds.Generation, targetNode(p))
			if c.failedPodsBackoff.IsInBackOffSinceUpdate(id, now) {
				plan.requeueAfter(c.failedPodsBackoff.Get(id))
				continue
			}
			c.failedPodsBackoff.Next(id, now)
		}
		plan.Delete = append(plan.Delete, p)
	}
}

// countCollision increases the status's collisionCount, so that the next
// revision gets another hash.
func (c *Controller) countCollision(ctx context.Context, ds *appsv1.DaemonSet) error {
	status := *ds.Status.DeepCopy()
	status.CollisionCount = pods.NextCollision(status.CollisionCount)
	return c.updateStatus(ctx, ds, status)
}

func (c *Controller) newClaimer(ds *appsv1.DaemonSet) pods.Claimer {
	return pods.Claimer{
		Client: c.kit.Client.CoreV1(), Informer: c.pods, Kind: controllerKind(),
		Live: func(ctx context.Context) (metav1.Object, error) {
			return c.kit.Client.AppsV1().DaemonSets(ds.Namespace).Get(ctx, ds.Name, metav1.GetOptions{})
		},
	}
}

func (c *Controller) applyPlan(ctx context.Context, key run.Key, ds *appsv1.DaemonSet, hash string, plan Plan) error {
	client := c.kit.Client.CoreV1().Pods(ds.Namespace)
	for _, p := range plan.Delete {
		err := client.Delete(ctx, p.Name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &p.UID}})
		if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
			return fmt.Errorf("delete pod %s: %w", p.Name, err)
		}
		c.expectations.Deleted(key, p)
		c.kit.Recorder.Eventf(ds, p, corev1.EventTypeNormal, "SuccessfulDelete", "Delete", "Deleted pod: %v", p.Name)
	}
	return pods.SlowStartEach(plan.Create, func(node string) error { return c.createPod(ctx, key, ds, hash, node) })
}

func (c *Controller) createPod(ctx context.Context, key run.Key, ds *appsv1.DaemonSet, hash, node string) error {
	made, err := pods.Create(ctx, c.kit.Client.CoreV1(), c.expectations, key, PodFor(ds, hash, node))
	if errors.Is(err, pods.ErrNamespaceTerminating) {
		return err
	}
	if err != nil {
		c.kit.Recorder.Eventf(ds, nil, corev1.EventTypeWarning, "FailedCreate", "Create", "Error creating: %v", errors.Unwrap(err))
		return fmt.Errorf("for node %s: %w", node, err)
	}
	c.kit.Recorder.Eventf(ds, made, corev1.EventTypeNormal, "SuccessfulCreate", "Create", "Created pod: %v", made.Name)
	return nil
}

func (c *Controller) updateStatus(ctx context.Context, ds *appsv1.DaemonSet, status appsv1.DaemonSetStatus) error {
	if equality.Semantic.DeepEqual(ds.Status, status) {
		return nil
	}
	up := ds.DeepCopy()
	up.Status = status
	_, err := c.kit.Client.AppsV1().DaemonSets(ds.Namespace).UpdateStatus(ctx, up, metav1.UpdateOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("update daemonset status: %w", err)
	}
	return nil
}

// Package podgc deletes pods that no kubelet will delete: those bound to nodes
// that no longer exist, those deleted before they were bound, and the oldest
// terminated ones beyond a threshold.
//
// Its invariant: a pod is an orphan only after its node has been missing for a
// while and the API confirms that it does not exist.
package podgc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreinformers "k8s.io/client-go/informers/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/pods"
	"skein.dev/skein/controllers/run"
)

const (
	// quarantine is the time for which a node must be missing before its pods
	// are deleted.
	quarantine = 40 * time.Second
	// DefaultThreshold is upstream's default for the number of terminated pods that are kept.
	DefaultThreshold = 12500
	// terminated names the index of these pods, their value in it, and their key. No node has such a name.
	terminated = "terminated pods"
)

// Controller has a key for each missing node, for each pod that was deleted before it was bound, and one for all terminated pods.
type Controller struct {
	kit       component.Kit
	pods      coreinformers.PodInformer
	index     *pods.Index
	nodes     corelisters.NodeLister
	threshold int

	// There cannot be too many terminated pods until their events are more than safeUntil.
	events, safeUntil atomic.Int64
	missingSince      map[string]time.Time // by node; only the one worker uses it
}

// New takes its informers from kit. It keeps threshold terminated pods; all if that is not positive.
func New(kit component.Kit, threshold int) (run.Controller, error) {
	core := kit.Informers.Core().V1()
	index, err := pods.NewIndex(core.Pods().Informer())
	c := &Controller{kit: kit, pods: core.Pods(), index: index, nodes: core.Nodes().Lister(), threshold: threshold}
	c.resetState()
	return run.Controller{
		Name: "pod-garbage-collector-controller",
		Reads: []run.Source{
			{Informer: core.Nodes().Informer(), Changed: func(any, any) bool { return false }},
			{Informer: core.Pods().Informer(), Keys: c.keysOfPod},
		},
		Writes:    []string{"pods", "pods/status"},
		Workers:   1,
		Timeout:   time.Minute,
		Paced:     true,
		Reconcile: c.reconcile,
		Reset:     c.resetState,
	}, errors.Join(err, run.IndexBy(core.Pods().Informer(), terminated, indexTerminated))
}

func indexTerminated(obj any) []string {
	if p, ok := obj.(*corev1.Pod); ok && pods.Finished(p) && p.DeletionTimestamp == nil {
		return []string{terminated}
	}
	return nil
}

func (c *Controller) resetState() {
	c.missingSince = map[string]time.Time{}
	c.safeUntil.Store(0)
}

// keysOfPod returns the keys under which a pod may have to be deleted.
func (c *Controller) keysOfPod(obj any) (keys []run.Key) {
	p, ok := obj.(*corev1.Pod)
	if !ok {
		return nil
	}
	if isDeletedUnbound(p) {
		keys = append(keys, run.Key{Namespace: p.Namespace, Name: p.Name})
	}
	if p.Spec.NodeName != "" && c.isMissing(p.Spec.NodeName) {
		keys = append(keys, run.Key{Name: p.Spec.NodeName})
	}
	if c.threshold > 0 && indexTerminated(p) != nil && c.events.Add(1) > c.safeUntil.Load() {
		keys = append(keys, run.Key{Name: terminated})
	}
	return keys
}

func isDeletedUnbound(p *corev1.Pod) bool { return p.DeletionTimestamp != nil && p.Spec.NodeName == "" }

func (c *Controller) isMissing(node string) bool {
	_, err := c.nodes.Get(node)
	return err != nil
}

func (c *Controller) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	switch {
	case c.kit.ReplicaVerified != nil && !c.kit.ReplicaVerified():
		return time.Second, nil
	case key.Name == terminated:
		return 0, c.removeTerminated(ctx)
	case key.Namespace == "":
		return c.removeOrphans(ctx, key.Name)
	}
	if p, err := c.pods.Lister().Pods(key.Namespace).Get(key.Name); err == nil && isDeletedUnbound(p) {
		return 0, c.removePod(ctx, p, "", "")
	}
	return 0, nil
}

func (c *Controller) removeTerminated(ctx context.Context) error {
	events := c.events.Load() // before the pods: what it counts is among them
	var all []*corev1.Pod
	for _, obj := range run.ByIndex(c.pods.Informer(), terminated, terminated) {
		all = append(all, obj.(*corev1.Pod)) // no other is in the index
	}
	c.safeUntil.Store(events + int64(c.threshold-len(all)))
	for _, p := range ExcessTerminated(all, c.threshold) {
		if err := c.removePod(ctx, p, "", ""); err != nil {
			return err
		}
	}
	return nil
}

// removeOrphans deletes the pods of a node that stays missing.
func (c *Controller) removeOrphans(ctx context.Context, node string) (time.Duration, error) {
	orphans := c.index.ListOnNode(node)
	if len(orphans) == 0 || !c.isMissing(node) {
		delete(c.missingSince, node)
		return 0, nil
	}
	if c.missingSince[node].IsZero() {
		c.missingSince[node] = time.Now()
	}
	if left := quarantine - time.Since(c.missingSince[node]); left > 0 {
		return left, nil
	}
	if _, err := c.kit.Client.CoreV1().Nodes().Get(ctx, node, metav1.GetOptions{}); err == nil {
		return 0, nil // its event is to come
	} else if !apierrors.IsNotFound(err) {
		return 0, fmt.Errorf("read node: %w", err)
	}
	for _, p := range orphans {
		if err := c.removePod(ctx, p, "DeletionByPodGC", "PodGC: node no longer exists"); err != nil {
			return 0, err
		}
	}
	delete(c.missingSince, node)
	return 0, nil
}

// removePod deletes a pod at once, without waiting for a kubelet. Before that
// it writes to the pod's status that the pod has failed and, if there is a
// reason, by which disruption: a Job keeps the pod until it has read that.
func (c *Controller) removePod(ctx context.Context, p *corev1.Pod, reason, message string) error {
	if err := (pods.FinalStatus{Failed: true, Reason: reason, Message: message}).Write(ctx, c.kit.Client.CoreV1(), p); err != nil {
		return err
	}
	uid := p.UID
	err := c.kit.Client.CoreV1().Pods(p.Namespace).Delete(ctx, p.Name, metav1.DeleteOptions{
		GracePeriodSeconds: new(int64), Preconditions: &metav1.Preconditions{UID: &uid},
	})
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		return fmt.Errorf("remove pod %s/%s: %w", p.Namespace, p.Name, err)
	}
	return nil
}

// ExcessTerminated returns the oldest terminated pods beyond limit; none if that is not positive.
func ExcessTerminated(all []*corev1.Pod, limit int) []*corev1.Pod {
	var done []*corev1.Pod
	for _, p := range all {
		if pods.Finished(p) && p.DeletionTimestamp == nil {
			done = append(done, p)
		}
	}
	if limit <= 0 || len(done) <= limit {
		return nil
	}
	// Times are in seconds. A pass that still sees the last one's pods must choose the same again.
	slices.SortFunc(done, func(a, b *corev1.Pod) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.UID, b.UID))
	})
	return done[:len(done)-limit]
}

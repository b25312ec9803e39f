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
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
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
	allPods          = "pods"
)

// Controller handles all pods in one reconcile.
type Controller struct {
	kit       component.Kit
	pods      corelisters.PodLister
	nodes     corelisters.NodeLister
	threshold int

	mu           sync.Mutex // guards the field below
	missingNodes map[string]time.Time
}

// New takes its informers from kit. It keeps threshold terminated pods; all if that is not positive.
func New(kit component.Kit, threshold int) (run.Controller, error) {
	core := kit.Informers.Core().V1()
	c := &Controller{kit: kit, pods: core.Pods().Lister(), nodes: core.Nodes().Lister(), threshold: threshold}
	c.resetState()
	all := run.SingleKey(allPods)
	return run.Controller{
		Name: "pod-garbage-collector-controller",
		Reads: []run.Source{
			{Informer: core.Nodes().Informer(), Keys: all, Changed: func(any, any) bool { return false }},
			{Informer: core.Pods().Informer(), Keys: c.keysOfPod},
		},
		Writes:    []string{"pods", "pods/status"},
		Workers:   1,
		Timeout:   time.Minute,
		Paced:     true,
		Reconcile: c.reconcile,
		Reset:     c.resetState,
	}, nil
}

func (c *Controller) resetState() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.missingNodes = map[string]time.Time{}
}

// keysOfPod returns the controller's only key for pods that may have to be
// deleted.
func (c *Controller) keysOfPod(obj any) []run.Key {
	p, ok := obj.(*corev1.Pod)
	if !ok {
		return nil
	}
	if p.Spec.NodeName == "" {
		if p.DeletionTimestamp == nil {
			return nil
		}
	} else if _, err := c.nodes.Get(p.Spec.NodeName); err == nil && !pods.Finished(p) {
		return nil
	}
	return []run.Key{{Name: allPods}}
}

func (c *Controller) reconcile(ctx context.Context, _ run.Key) (time.Duration, error) {
	if c.kit.ReplicaVerified != nil && !c.kit.ReplicaVerified() {
		return time.Second, nil
	}
	all, err := c.pods.List(labels.Everything())
	if err != nil {
		return 0, fmt.Errorf("list pods: %w", err)
	}
	after, err := c.removeOrphans(ctx, all)
	if err != nil {
		return 0, err
	}
	for _, p := range all {
		if p.DeletionTimestamp != nil && p.Spec.NodeName == "" {
			if err := c.removePod(ctx, p, "", ""); err != nil {
				return 0, err
			}
		}
	}
	for _, p := range ExcessTerminated(all, c.threshold) {
		if err := c.removePod(ctx, p, "", ""); err != nil {
			return 0, err
		}
	}
	return after, nil
}

// removeOrphans deletes the pods of nodes that stay missing.
func (c *Controller) removeOrphans(ctx context.Context, all []*corev1.Pod) (time.Duration, error) {
	now := time.Now()
	byNode := map[string][]*corev1.Pod{}
	for _, p := range all {
		if p.Spec.NodeName == "" {
			continue
		}
		if _, err := c.nodes.Get(p.Spec.NodeName); apierrors.IsNotFound(err) {
			byNode[p.Spec.NodeName] = append(byNode[p.Spec.NodeName], p)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for n := range c.missingNodes {
		if _, still := byNode[n]; !still {
			delete(c.missingNodes, n)
		}
	}
	var after time.Duration
	for n, orphaned := range byNode {
		since, known := c.missingNodes[n]
		if !known {
			since = now
			c.missingNodes[n] = now
		}
		if left := quarantine - now.Sub(since); left > 0 {
			if after == 0 || left < after {
				after = left
			}
			continue
		}
		_, err := c.kit.Client.CoreV1().Nodes().Get(ctx, n, metav1.GetOptions{})
		if !apierrors.IsNotFound(err) {
			continue
		}
		for _, p := range orphaned {
			if err := c.removePod(ctx, p, "DeletionByPodGC", "PodGC: node no longer exists"); err != nil {
				return 0, err
			}
		}
		delete(c.missingNodes, n)
	}
	return after, nil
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

package nodelifecycle

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/fencing/rule"
	"skein.dev/skein/controllers/pods"
)

// Verdict is the decision about one pod on a node.
type Verdict int

// The verdicts.
const (
	Keep   Verdict = iota
	Evict          // delete it with its own grace period
	Remove         // delete it at once: no kubelet is there to confirm its end
)

// Judge decides about a pod on a node with the given taints, all of which have
// the time they were added; after is the time until the next decision, 0: none
// is needed.
func Judge(pod *corev1.Pod, taints []corev1.Taint, health Health, now time.Time) (v Verdict, after time.Duration) {
	if _, mirror := pod.Annotations[corev1.MirrorPodAnnotationKey]; mirror {
		return Keep, 0
	}
	lost := (health == Lost || health == Fenced) && hasNoExecuteTaint(taints, corev1.TaintNodeUnreachable)
	if pod.DeletionTimestamp != nil {
		if health == OutOfService {
			return Remove, 0
		}
		if !lost || mayStillRun(pod, health) {
			return Keep, 0
		}
		if left := pod.DeletionTimestamp.Sub(now); left > 0 {
			return Keep, left
		}
		return Remove, 0
	}
	due, ever := evictionTime(pod, taints)
	if !ever {
		return Keep, 0
	}
	if due.After(now) {
		return Keep, due.Sub(now)
	}
	switch {
	case health == OutOfService:
		return Remove, 0
	case !lost:
		return Evict, 0
	case mayStillRun(pod, health):
		return Keep, 0
	default:
		return Remove, 0
	}
}

// mayStillRun reports whether the pod must not run twice and may still run on its lost node.
// It stays until the node is back, is fenced, or is marked as out of service.
func mayStillRun(pod *corev1.Pod, health Health) bool {
	switch rule.OnRecord(pod) {
	case rule.Evict:
		return false
	case rule.Stop:
		return health != Fenced
	default:
		return true
	}
}

// evictionTime returns when the pod no longer tolerates the node's NoExecute taints.
// tolerationSeconds count from the time the taint was added, or from the pod's
// binding if that is later.
func evictionTime(pod *corev1.Pod, taints []corev1.Taint) (due time.Time, ever bool) {
	for i := range taints {
		t := &taints[i]
		if t.Effect != corev1.TaintEffectNoExecute {
			continue
		}
		tolerated, seconds := toleratesTaint(pod, t)
		if tolerated && seconds == nil {
			continue
		}
		var end time.Time
		if tolerated && *seconds > 0 {
			end = bindingTime(pod)
			if t.TimeAdded != nil && t.TimeAdded.After(end) {
				end = t.TimeAdded.Time
			}
			end = end.Add(time.Duration(*seconds) * time.Second)
		}
		if !ever || end.Before(due) {
			due, ever = end, true
		}
	}
	return due, ever
}

// bindingTime returns when the pod was bound to its node.
func bindingTime(pod *corev1.Pod) time.Time {
	if c := pods.Condition(pod, corev1.PodScheduled); c != nil && c.Status == corev1.ConditionTrue {
		return c.LastTransitionTime.Time
	}
	return pod.CreationTimestamp.Time
}

// withTimeAdded returns the node's taints with the time each NoExecute taint was
// added. kubectl does not write that time: then it is the time at which this
// controller first saw the taint.
//
// A taint that follows from the Ready condition counts from the node's return at the earliest. It
// may be from before a shutdown of the whole cluster, and the kubelet needs time to report again.
func (c *Controller) withTimeAdded(node *corev1.Node, now time.Time) []corev1.Taint {
	c.mu.Lock()
	defer c.mu.Unlock()
	seen, taints := map[string]time.Time{}, slices.Clone(node.Spec.Taints)
	for i := range taints {
		t := &taints[i]
		if back := c.presentSince[node.Name]; isConditionTaint(t.Key) && t.TimeAdded != nil && back.After(t.TimeAdded.Time) {
			t.TimeAdded = &metav1.Time{Time: back}
		}
		if t.Effect != corev1.TaintEffectNoExecute || t.TimeAdded != nil {
			continue
		}
		at, ok := c.taintsFirstSeen[node.Name][t.Key]
		if !ok {
			at = now
		}
		seen[t.Key], t.TimeAdded = at, &metav1.Time{Time: at}
	}
	if len(seen) == 0 {
		delete(c.taintsFirstSeen, node.Name)
	} else {
		c.taintsFirstSeen[node.Name] = seen
	}
	return taints
}

// notePresence records since when the node's machine has been there without a break.
func (c *Controller) notePresence(node string, health Health, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if health == Lost {
		delete(c.presentSince, node)
	} else if _, known := c.presentSince[node]; !known {
		c.presentSince[node] = now
	}
}

// toleratesTaint reports whether the pod tolerates the taint, and for how many
// seconds; nil: for ever. Of several matching tolerations the shortest counts.
func toleratesTaint(pod *corev1.Pod, t *corev1.Taint) (ok bool, seconds *int64) {
	for i := range pod.Spec.Tolerations {
		tol := &pod.Spec.Tolerations[i]
		if !tol.ToleratesTaint(logr.Discard(), t, false) {
			continue
		}
		if tol.TolerationSeconds != nil && (seconds == nil || *tol.TolerationSeconds < *seconds) {
			seconds = tol.TolerationSeconds
		}
		ok = true
	}
	return ok, seconds
}

func (c *Controller) evictPods(ctx context.Context, node *corev1.Node, health Health, now time.Time) (time.Duration, error) {
	var next time.Duration
	taints := c.withTimeAdded(node, now)
	for _, pod := range c.pods.ListOnNode(node.Name) {
		if c.options.KeepPods && pod.DeletionTimestamp == nil {
			continue
		}
		v, after := Judge(pod, taints, health, now)
		next = minPositive(next, after)
		if v == Keep {
			continue
		}
		if v == Remove && health == Fenced && rule.OnRecord(pod) == rule.Stop {
			if err := c.replaceFenced(ctx, node, pod); err != nil {
				return 0, err
			}
			continue
		}
		if err := c.deletePod(ctx, pod, v); err != nil {
			return 0, err
		}
	}
	return next, nil
}

func (c *Controller) deletePod(ctx context.Context, pod *corev1.Pod, v Verdict) error {
	opts := metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &pod.UID}}
	end := pods.FinalStatus{Failed: v == Remove} // the kubelet cannot report it
	if v == Remove {
		opts.GracePeriodSeconds = new(int64)
	}
	if pod.DeletionTimestamp == nil {
		end.Reason, end.Message = "DeletionByTaintManager", "Taint manager: deleting due to NoExecute taint"
		c.kit.Recorder.Eventf(pod, nil, corev1.EventTypeNormal, "TaintManagerEviction", "TaintManagerEviction",
			"Marking for deletion Pod %s/%s", pod.Namespace, pod.Name)
	}
	if err := end.Write(ctx, c.kit.Client.CoreV1(), pod); err != nil {
		return err
	}
	err := c.kit.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, opts)
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		return fmt.Errorf("evict pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	return nil
}

// markPodsNotReady sets the Ready condition of a lost node's pods to false, so
// that services drop them before they are evicted.
func (c *Controller) markPodsNotReady(ctx context.Context, node *corev1.Node) error {
	for _, pod := range c.pods.ListOnNode(node.Name) {
		if !pods.Ready(pod) || pods.Finished(pod) {
			continue
		}
		up := pod.DeepCopy()
		for i := range up.Status.Conditions {
			cond := &up.Status.Conditions[i]
			if cond.Type == corev1.PodReady {
				cond.Status, cond.LastTransitionTime = corev1.ConditionFalse, metav1.Now()
				cond.Reason, cond.Message = "NodeLost", fmt.Sprintf("Node %s which was running the pod is unresponsive", node.Name)
			}
		}
		_, err := c.kit.Client.CoreV1().Pods(pod.Namespace).UpdateStatus(ctx, up, metav1.UpdateOptions{})
		if apierrors.IsNotFound(err) {
			continue
		}
		if err != nil {
			return fmt.Errorf("mark pod %s/%s not ready: %w", pod.Namespace, pod.Name, err)
		}
		c.kit.Recorder.Eventf(pod, nil, corev1.EventTypeWarning, "NodeNotReady", "NodeNotReady", "Node is not ready")
	}
	return nil
}

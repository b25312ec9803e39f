package sched

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/component"
	"skein.dev/skein/sched/decide"
)

// preemptFor looks for pods of lower priority whose deletion would let pod run.
// If there are any, it nominates their node for pod and deletes them. It returns
// the decision with the result of the search.
func (s *session) preemptFor(ctx context.Context, pod *decide.PodInfo, snap *decide.Snapshot, d decide.Decision) decide.Decision {
	if d.Blocked != "" || d.Nodes == 0 || pod.Profile != nil && pod.Profile.NoPreemption {
		return d
	}
	found := decide.Preempt(snap, pod, d, s.scheduler.listBudgets)
	s.scheduler.metrics.preemption.Inc()
	if found.Node == "" {
		d.Preemption = found.Message
		if found.Eligible {
			s.releaseNomination(ctx, pod)
		}
		return d
	}
	s.setNomination(ctx, pod, found.Node)
	s.evictVictims(ctx, pod.Object, found.Victims)
	s.clearLesserNominations(ctx, pod, found.Node)
	return d
}

// clearLesserNominations takes a node from the pods of lower priority that are nominated for it.
func (s *session) clearLesserNominations(ctx context.Context, pod *decide.PodInfo, node string) {
	s.mu.Lock()
	var lesser []*decide.PodInfo
	for _, other := range s.cluster.NominatedPods(node) {
		if other.Priority < pod.Priority {
			lesser = append(lesser, other)
		}
	}
	s.mu.Unlock()
	for _, other := range lesser { // what they were nominated for is taken now
		s.setNomination(ctx, other, "")
	}
}

// listBudgets implements decide.Budgets. As upstream's scheduler, it leaves out pods without labels and budgets for all pods.
func (s *Scheduler) listBudgets(p *corev1.Pod) (all []decide.Budget) {
	for _, b := range component.ListBudgets(s.budgetInformer.GetIndexer(), p) {
		_, isCounted := b.Status.DisruptedPods[p.Name]
		if !isCounted && len(p.Labels) > 0 && len(b.Spec.Selector.MatchLabels)+len(b.Spec.Selector.MatchExpressions) > 0 {
			all = append(all, decide.Budget{Key: types.NamespacedName{Namespace: b.Namespace, Name: b.Name}, DisruptionsAllowed: b.Status.DisruptionsAllowed})
		}
	}
	return all
}

// setNomination records the node on which resources are kept for the pod, here
// and in the pod's status; an empty node ends the nomination. It reports whether that is a change.
func (s *session) setNomination(ctx context.Context, pod *decide.PodInfo, node string) bool {
	s.mu.Lock()
	had := s.cluster.NominatedNode(pod.Object.UID)
	if had == node || s.queue.pods[pod.Object.UID] == nil { // deleted meanwhile
		s.mu.Unlock()
		return false
	}
	s.cluster.Nominate(pod, node)
	s.mu.Unlock()
	s.runAsync(ctx, func() { s.writeNomination(ctx, pod.Object, node) })
	return true
}

// writeNomination sets nominatedNodeName. Scheduling goes on if that fails.
func (s *session) writeNomination(ctx context.Context, pod *corev1.Pod, node string) {
	if err := s.patchStatus(ctx, pod, map[string]any{"nominatedNodeName": node}); err != nil && ctx.Err() == nil {
		s.scheduler.cfg.Kit.Log.WarnContext(ctx, "writing the nominated node failed", "pod", podKey(pod), "err", err)
	}
}

// releaseNomination gives the room that is kept for a pod to whoever waits for it.
func (s *session) releaseNomination(ctx context.Context, pod *decide.PodInfo) {
	if s.setNomination(ctx, pod, "") {
		s.requeueFor(podGone)
	}
}

// evictVictims deletes pods for one of higher priority, and marks the groups that go as a whole.
func (s *session) evictVictims(ctx context.Context, pod *corev1.Pod, victims []*decide.PodInfo) {
	s.scheduler.metrics.victims.Observe(float64(len(victims)))
	why := pod.Spec.SchedulerName + ": preempting to accommodate a higher priority pod"
	marked := map[string]bool{}
	for _, v := range victims {
		if v.Object.DeletionTimestamp != nil {
			continue
		}
		if g, ok := s.scheduler.findPodGroup(v.PodGroup); ok && g.isIndivisible() && !marked[v.PodGroup] {
			marked[v.PodGroup] = true
			s.reportOnGroup(ctx, g, func(all *[]metav1.Condition) bool {
				return apimeta.SetStatusCondition(all, metav1.Condition{
					Type: schedulingv1beta1.DisruptionTarget, Status: metav1.ConditionTrue, Reason: schedulingv1beta1.PodGroupReasonPreemptionByScheduler, Message: why,
				})
			})
		}
		s.mu.Lock()
		node := s.cluster.NodeOf(v.Object.UID)
		s.mu.Unlock()
		s.runAsync(ctx, func() {
			kit := &s.scheduler.cfg.Kit
			if err := s.disruptPod(ctx, v.Object, corev1.PodReasonPreemptionByScheduler, why); err != nil && ctx.Err() == nil {
				kit.Log.WarnContext(ctx, "preempting failed", "pod", podKey(v.Object), "err", err)
				s.requeueFor(podGone) // no end of the victim will wake the pod
				return
			}
			kit.Log.InfoContext(ctx, "pod preempted", "pod", podKey(v.Object), "for", podKey(pod), "node", node)
			kit.Recorder.Eventf(v.Object, pod, corev1.EventTypeNormal, "Preempted", "Preempting", "Preempted by pod %v on node %v", pod.UID, node)
		})
	}
}

// disruptPod deletes a pod. The condition DisruptionTarget is written first, by which a Job tells
// that from a failure.
func (s *session) disruptPod(ctx context.Context, pod *corev1.Pod, reason, message string) error {
	err := s.patchStatus(ctx, pod, map[string]any{"conditions": []any{corev1.PodCondition{
		Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: reason, Message: message,
		LastTransitionTime: metav1.Now(), ObservedGeneration: pod.Generation,
	}}})
	if err != nil {
		return err
	}
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err = s.scheduler.cfg.Kit.Client.CoreV1().Pods(pod.Namespace).Delete(call, pod.Name, metav1.DeleteOptions{
		Preconditions: &metav1.Preconditions{UID: &pod.UID},
	})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("delete pod: %w", err)
	}
	return nil
}

// runAsync runs do in a goroutine, of which there are at most Config.Binds.
// Requests to the API go here, so that the loop does not wait for them.
func (s *session) runAsync(ctx context.Context, do func()) {
	if !s.takeAsyncSlot(ctx) {
		return
	}
	s.asyncCalls.Go(func() {
		defer func() { <-s.asyncSlots }()
		do()
	})
}

// takeAsyncSlot waits for a slot, and returns false if ctx ends first. If this peer's API hangs the
// role had better move; an extender would hang for the next holder too.
func (s *session) takeAsyncSlot(ctx context.Context) bool {
	for {
		select {
		case s.asyncSlots <- struct{}{}:
			s.progress() // one attempt of a gang may start thousands of requests
			return true
		case <-ctx.Done():
			return false
		case <-time.After(Heartbeat):
			if s.bindsByExtender() {
				s.progress()
			}
		}
	}
}

// patchStatus patches the pod's status, if it is still the pod with this UID.
func (s *session) patchStatus(ctx context.Context, pod *corev1.Pod, status map[string]any) error {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"uid": pod.UID}, "status": status})
	if err != nil {
		return fmt.Errorf("encode status: %w", err)
	}
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_, err = s.scheduler.cfg.Kit.Client.CoreV1().Pods(pod.Namespace).Patch(call, pod.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("patch status: %w", err)
	}
	return nil
}

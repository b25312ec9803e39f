package sched

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/sched/decide"
)

// callTimeout bounds one request to the API.
const callTimeout = 15 * time.Second

// bindPod creates the Binding that assigns the pod to the node. The pod is
// assumed to be there already; if the binding fails, the assumption is undone.
// It reports whether the pod is known to be bound.
func (s *session) bindPod(ctx context.Context, qp *queuedPod, pod *corev1.Pod, node string) bool {
	kit := &s.scheduler.cfg.Kit
	err := s.createBinding(ctx, pod, node)
	if err == nil {
		s.scheduler.metrics.recordAttempt(qp, resultScheduled)
		s.mu.Lock()
		s.queue.finishPod(qp)
		s.mu.Unlock()
		kit.Recorder.Eventf(pod, nil, corev1.EventTypeNormal, "Scheduled", "Binding",
			"Successfully assigned %v/%v to %v%s", pod.Namespace, pod.Name, node, qp.locality)
		return true
	}
	if ctx.Err() == nil {
		s.scheduler.metrics.recordAttempt(qp, resultError)
		s.forgetAssumed(ctx, qp, pod, node, err)
	}
	return false
}

// isBound asks the API whether the pod has a node. One that is gone has none.
func (s *session) isBound(ctx context.Context, pod *corev1.Pod) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	live, err := s.scheduler.cfg.Kit.Client.CoreV1().Pods(pod.Namespace).Get(ctx, pod.Name, metav1.GetOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return false, fmt.Errorf("read pod: %w", err)
	}
	return err == nil && live.UID == pod.UID && live.Spec.NodeName != "", nil
}

// forgetAssumed undoes an assumption after a failed binding. The request may
// have taken effect although its response was lost, so the pod is read first.
func (s *session) forgetAssumed(ctx context.Context, qp *queuedPod, pod *corev1.Pod, node string, cause error) {
	kit := &s.scheduler.cfg.Kit
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	live, err := kit.Client.CoreV1().Pods(pod.Namespace).Get(call, pod.Name, metav1.GetOptions{})
	gone := apierrors.IsNotFound(err) || (err == nil && (live.UID != pod.UID || live.DeletionTimestamp != nil))
	bound := err == nil && live.UID == pod.UID && live.Spec.NodeName != ""
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case bound && live.Spec.NodeName == node, !s.assumed[pod.UID]: // done, or the informer has shown it meanwhile
		s.queue.finishPod(qp)
		return
	case bound || gone:
		s.queue.finishPod(qp)
	default:
		kit.Log.WarnContext(ctx, "binding failed", "pod", podKey(pod), "node", node, "err", cause)
		kit.Recorder.Eventf(pod, nil, corev1.EventTypeWarning, "FailedScheduling", "Scheduling", "binding rejected: %v", cause)
		s.queue.requeueWithBackoff(qp, time.Now())
		if qp.pod.PodGroup != "" { // others of its gang may be bound already
			s.cluster.Nominate(qp.pod, node)
		}
	}
	delete(s.assumed, pod.UID)
	s.cluster.RemovePod(pod.UID)
	s.queue.requeueHelpedBy(podGone, time.Now())
	s.wakeLoop()
}

// parkPod reports why a pod waits, until an event may undo the refusal by one of the rules.
func (s *session) parkPod(ctx context.Context, qp *queuedPod, pod *decide.PodInfo, message string, rules []string) {
	s.scheduler.metrics.recordAttempt(qp, resultUnschedulable)
	if qp.reportFailed.Swap(false) || message != qp.lastMessage {
		qp.lastMessage, qp.reported = message, s.reportUnschedulable(ctx, qp, pod.Object, message)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.warnAtRiskLocked(pod.Object)
	s.queue.addUnschedulable(qp, rules, time.Now())
}

// reportUnschedulable records the event and the condition for a pod that no node
// fits, without holding up the loop. The channel is closed after that, unless ctx ends.
func (s *session) reportUnschedulable(ctx context.Context, qp *queuedPod, pod *corev1.Pod, message string) <-chan struct{} {
	done := make(chan struct{})
	s.runAsync(ctx, func() {
		defer close(done)
		s.scheduler.cfg.Kit.Recorder.Eventf(pod, nil, corev1.EventTypeWarning, "FailedScheduling", "Scheduling", "%s", message)
		if err := s.patchUnschedulable(ctx, pod, message); err != nil && ctx.Err() == nil {
			s.scheduler.cfg.Kit.Log.WarnContext(ctx, "writing the pod's condition failed", "pod", podKey(pod), "err", err)
			qp.reportFailed.Store(true) // the next attempt writes it: autoscalers wait for it
		}
	})
	return done
}

// patchUnschedulable writes the condition PodScheduled=False, unless the pod has
// it with the same message.
func (s *session) patchUnschedulable(ctx context.Context, pod *corev1.Pod, message string) error {
	c := corev1.PodCondition{
		Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: corev1.PodReasonUnschedulable,
		Message: message, ObservedGeneration: pod.Generation, LastTransitionTime: metav1.Now(),
	}
	for _, have := range pod.Status.Conditions {
		if have.Type != c.Type {
			continue
		}
		if have.Status == c.Status && have.Reason == c.Reason && have.Message == c.Message {
			return nil
		}
		if have.Status == c.Status {
			c.LastTransitionTime = have.LastTransitionTime
		}
	}
	return s.patchStatus(ctx, pod, map[string]any{"conditions": []any{c}})
}

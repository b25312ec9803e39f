package sched

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/sched/decide"
	"skein.dev/skein/sched/extender"
)

// listExtenders returns the extenders that are concerned with a pod.
func (s *session) listExtenders(pod *corev1.Pod) (concerned []*extender.Extender) {
	all := s.config.Load().Extenders
	for i := range all {
		if e := (*extender.Extender)(&all[i]); e.Concerns(pod) {
			concerned = append(concerned, e)
		}
	}
	return concerned
}

// askExtenders notes in pod what the extenders say of some nodes. It fails if one that must not be
// ignored does not filter them. Other pods wait meanwhile, as with kube-scheduler.
func (s *session) askExtenders(ctx context.Context, pod *decide.PodInfo, candidates func() []*decide.Node) (err error) {
	pod.Verdicts = nil
	extenders := s.listExtenders(pod.Object)
	if len(extenders) == 0 {
		return nil
	}
	s.runWithProgress(func() {
		err = catchPanic(func() error {
			var nodes []*corev1.Node
			for _, n := range candidates() {
				nodes = append(nodes, n.Object)
			}
			return s.collectVerdicts(ctx, extenders, pod, nodes)
		})
	})
	return err
}

func (s *session) collectVerdicts(ctx context.Context, extenders []*extender.Extender, pod *decide.PodInfo, nodes []*corev1.Node) error {
	verdicts := &decide.Verdicts{Refusals: map[string]string{}, Scores: map[string]int64{}}
	goOn := func(err error) {
		s.scheduler.cfg.Kit.Log.WarnContext(ctx, "extender failed, scheduling without it", "pod", podKey(pod.Object), "err", err)
	}
	for _, e := range extenders {
		if e.FilterVerb == "" || len(nodes) == 0 {
			continue
		}
		refusals, err := e.Filter(ctx, pod.Object, nodes)
		if err != nil && !e.Ignorable {
			return err
		}
		if err != nil {
			goOn(err)
		}
		maps.Copy(verdicts.Refusals, refusals)
		nodes = slices.DeleteFunc(nodes, func(n *corev1.Node) bool { return refusals[n.Name] != "" })
	}
	for _, e := range extenders {
		if e.PrioritizeVerb == "" || len(nodes) < 2 {
			continue
		}
		scores, err := e.Prioritize(ctx, pod.Object, nodes)
		if err != nil {
			goOn(err)
		}
		for node, score := range scores {
			verdicts.Scores[node] += score
		}
	}
	pod.Verdicts = verdicts
	return nil
}

// retryAfterError tells of a failure that is not the pod's, and puts the pod into back-off.
func (s *session) retryAfterError(qp *queuedPod, pod *corev1.Pod, err error) {
	s.scheduler.metrics.recordAttempt(qp, resultError)
	if message := err.Error(); message != qp.lastMessage {
		qp.lastMessage = message
		s.scheduler.cfg.Kit.Recorder.Eventf(pod, nil, corev1.EventTypeWarning, "FailedScheduling", "Scheduling", "%.900s", message)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue.requeueWithBackoff(qp, time.Now())
}

// createBinding binds a pod, or has the extender do it that binds pods like it.
func (s *session) createBinding(ctx context.Context, pod *corev1.Pod, node string) error {
	for _, e := range s.listExtenders(pod) {
		if e.BindVerb == "" {
			continue
		}
		err := e.Bind(ctx, pod, node)
		if err == nil {
			err = s.confirmBinding(ctx, pod)
		}
		if err == nil || !e.Ignorable {
			return err
		}
		s.scheduler.cfg.Kit.Log.WarnContext(ctx, "extender failed, binding without it", "pod", podKey(pod), "err", err)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout) // its own: an extender may have used up as much
	defer cancel()
	return s.scheduler.cfg.Kit.Client.CoreV1().Pods(pod.Namespace).Bind(ctx, &corev1.Binding{
		ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID},
		Target:     corev1.ObjectReference{Kind: "Node", Name: node},
	}, metav1.CreateOptions{})
}

var errBindingNotMade = errors.New("the extender reported that it bound the pod, but the pod has no node")

// confirmBinding checks an extender's word. Else a pod that it has not bound would hold its room
// and never be tried again.
func (s *session) confirmBinding(ctx context.Context, pod *corev1.Pod) error {
	bound, err := s.isBound(ctx, pod)
	if err == nil && !bound {
		return errBindingNotMade
	}
	return err
}

// bindsByExtender reports whether an extender binds some pods.
func (s *session) bindsByExtender() bool {
	all := s.config.Load().Extenders
	for i := range all {
		if all[i].BindVerb != "" {
			return true
		}
	}
	return false
}

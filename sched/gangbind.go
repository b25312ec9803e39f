package sched

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/sched/decide"
	"skein.dev/skein/sched/devices"
)

// The API binds one pod at a time, so a gang's bindings are a transaction of the scheduler's own
// (decision 38):
//
//  1. Each pod is nominated for its node, and the group gets bindingCondition.
//  2. The pods are bound.
//  3. The condition goes.
//
// Whoever holds the role after a failure in between keeps the nominated room and binds the rest. If
// that has not succeeded within maxBindingTime, it deletes the pods that were bound since step 1.
const (
	bindingCondition = "mesh.skein.dev/Binding"
	maxBindingTime   = time.Minute
)

var errNotBound = errors.New("the pod is not known to be bound")

// gangCalls bounds the requests that one gang makes at the same time.
const gangCalls = 8

// assumeGang counts all pods of the placements on their nodes and starts their bindings, unless
// one of them was deleted meanwhile.
func (s *session) assumeGang(ctx context.Context, a *gangAttempt, placements []decide.Placement) {
	s.mu.Lock()
	complete := !slices.ContainsFunc(placements, func(at decide.Placement) bool {
		return s.queue.pods[at.Pod.Object.UID] != a.queued[at.Pod.Object.UID]
	})
	var reports []<-chan struct{}
	for _, at := range placements {
		qp := a.queued[at.Pod.Object.UID]
		if !complete {
			s.queue.requeueWithBackoff(qp, time.Now())
			continue
		}
		s.assumePodLocked(qp, at.Pod, at.Node)
		if qp.reported != nil {
			reports = append(reports, qp.reported)
		}
	}
	s.mu.Unlock()
	if !complete {
		return
	}
	held := map[types.UID]*devices.Placement{}
	for _, at := range placements {
		held[at.Pod.Object.UID] = s.holdDevices(at.Pod, at.Node.Name)
	}
	s.runAsync(ctx, func() {
		for _, written := range reports { // "unschedulable" must not arrive after the binding
			select {
			case <-written:
			case <-ctx.Done():
				return
			}
		}
		s.bindGang(ctx, a, placements, held)
	})
}

// bindGang binds no pod before all have their devices.
func (s *session) bindGang(ctx context.Context, a *gangAttempt, placements []decide.Placement, held map[types.UID]*devices.Placement) {
	var attaching atomic.Bool
	err := forEachPlacement(placements, func(at decide.Placement) error {
		if held[at.Pod.Object.UID] == nil {
			return nil
		}
		ready, err := s.writePlacement(ctx, held[at.Pod.Object.UID])
		attaching.CompareAndSwap(false, !ready)
		return err
	})
	if err == nil && !attaching.Load() {
		err = s.announceBindings(ctx, a, placements)
	}
	if err != nil || attaching.Load() {
		for _, at := range placements {
			switch qp := a.queued[at.Pod.Object.UID]; {
			case ctx.Err() != nil:
			case err != nil:
				s.forgetAssumed(ctx, qp, at.Pod.Object, at.Node.Name, err)
			default:
				s.awaitBindingConditions(ctx, qp, at.Pod.Object, at.Node.Name)
			}
		}
		return
	}
	err = forEachPlacement(placements, func(at decide.Placement) error {
		if !s.bindPod(ctx, a.queued[at.Pod.Object.UID], at.Pod.Object, at.Node.Name) {
			return errNotBound
		}
		return nil
	})
	if err == nil && a.Needed > 1 { // else reviewGroups does it, once the informer shows enough pods
		s.warnOfGroupError(ctx, a.group, s.updateGroupConditions(ctx, a.group, markScheduled))
	}
}

// announceBindings writes down what is about to be bound. One binding is all or nothing by itself.
func (s *session) announceBindings(ctx context.Context, a *gangAttempt, placements []decide.Placement) error {
	wasPreempted := apimeta.FindStatusCondition(a.group.Status.Conditions, schedulingv1beta1.DisruptionTarget) != nil
	if a.Needed == 1 && !wasPreempted {
		return nil
	}
	err := forEachPlacement(placements, func(at decide.Placement) error {
		return s.patchStatus(ctx, at.Pod.Object, map[string]any{"nominatedNodeName": at.Node.Name})
	})
	if err != nil {
		return err
	}
	return s.updateGroupConditions(ctx, a.group, func(all *[]metav1.Condition) bool {
		changed := apimeta.RemoveStatusCondition(all, schedulingv1beta1.DisruptionTarget)
		return apimeta.SetStatusCondition(all, metav1.Condition{
			Type: bindingCondition, Status: metav1.ConditionTrue, Reason: "Binding", Message: "The pods have nodes and are being bound to them.",
		}) || changed
	})
}

// forEachPlacement calls do for all placements, some at a time, and returns the first error.
func forEachPlacement(placements []decide.Placement, do func(decide.Placement) error) error {
	var calls errgroup.Group
	calls.SetLimit(gangCalls)
	for _, at := range placements {
		calls.Go(func() error { return do(at) })
	}
	return calls.Wait()
}

// markScheduled edits the conditions of a group of which enough pods are bound.
func markScheduled(all *[]metav1.Condition) bool {
	changed := apimeta.RemoveStatusCondition(all, bindingCondition)
	return apimeta.SetStatusCondition(all, metav1.Condition{
		Type: schedulingv1beta1.PodGroupInitiallyScheduled, Status: metav1.ConditionTrue, Reason: "Scheduled",
	}) || changed
}

// noteUnsettledLocked has a group looked at by the next review.
func (s *session) noteUnsettledLocked(key string) {
	if _, ok := s.unsettled[key]; !ok {
		s.unsettled[key] = time.Now()
	}
}

// reviewGroups finishes what bindings have left open, those of an earlier holder of the role too.
func (s *session) reviewGroups(ctx context.Context, now time.Time) {
	s.mu.Lock()
	keys := slices.Collect(maps.Keys(s.unsettled))
	s.mu.Unlock()
	for _, key := range keys {
		s.mu.Lock()
		step := s.reviewGroupLocked(ctx, key, now)
		s.mu.Unlock()
		if step != nil {
			s.runAsync(ctx, step)
		}
	}
}

// reviewGroupLocked returns the writes that are due for a group, nil if none is. The group stays
// unsettled until the informer shows that none will be.
func (s *session) reviewGroupLocked(ctx context.Context, key string, now time.Time) func() {
	g, ok := s.scheduler.findPodGroup(key)
	if !ok || !s.hasOwnMemberLocked(key) {
		delete(s.unsettled, key)
		return nil
	}
	c, binding := s.takeCensusLocked(g), apimeta.FindStatusCondition(g.Status.Conditions, bindingCondition)
	complete := len(c.bound)+c.succeeded >= g.minCount()
	switch {
	case s.undoing[key]:
	case complete && markScheduled(&g.Status.DeepCopy().Conditions):
		return func() { s.warnOfGroupError(ctx, g, s.updateGroupConditions(ctx, g, markScheduled)) }
	case binding == nil:
		delete(s.unsettled, key)
	case c.assumed == 0 && now.Sub(s.unsettled[key]) >= maxBindingTime:
		s.unsettled[key], s.undoing[key] = now, true
		return func() {
			s.warnOfGroupError(ctx, g, s.undoBindings(ctx, g, c.bound, binding.LastTransitionTime))
			s.mu.Lock()
			defer s.mu.Unlock()
			delete(s.undoing, key)
		}
	}
	return nil
}

// hasOwnMemberLocked reports whether a group is this scheduler's, and not another one's.
func (s *session) hasOwnMemberLocked(key string) bool {
	for _, p := range s.members[key] {
		if s.config.Load().Profiles[p.Spec.SchedulerName] != nil {
			return true
		}
	}
	return false
}

// undoBindings deletes those of a group's pods that were bound since a time: a binding cannot be
// taken back, and they hold room that they cannot use.
func (s *session) undoBindings(ctx context.Context, g podGroup, bound []*corev1.Pod, since metav1.Time) error {
	why := fmt.Sprintf("Deleted because the rest of pod group %q could not be bound within %v", g.Name, maxBindingTime)
	var errs []error
	for _, p := range bound {
		if !slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.PodScheduled && !c.LastTransitionTime.Before(&since)
		}) {
			continue
		}
		if err := s.disruptPod(ctx, p, "GangIncomplete", why); err != nil {
			errs = append(errs, err)
			continue
		}
		s.scheduler.cfg.Kit.Log.InfoContext(ctx, "pod of an incomplete gang deleted", "pod", podKey(p), "podGroup", g.key())
		s.scheduler.cfg.Kit.Recorder.Eventf(p, g.PodGroup, corev1.EventTypeWarning, "GangIncomplete", "Deleting", "%s", why)
	}
	if len(errs) > 0 {
		return errors.Join(errs...)
	}
	return s.updateGroupConditions(ctx, g, func(all *[]metav1.Condition) bool { return apimeta.RemoveStatusCondition(all, bindingCondition) })
}

package sched

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/retry"

	"skein.dev/skein/sched/decide"
)

// podGroup adds to a PodGroup the questions that the scheduler has for it.
type podGroup struct{ *schedulingv1beta1.PodGroup }

// findPodGroup returns a group by "namespace/name".
func (s *Scheduler) findPodGroup(key string) (podGroup, bool) {
	obj, _, _ := s.podGroups.GetStore().GetByKey(key) // an informer's store does not fail
	g, ok := obj.(*schedulingv1beta1.PodGroup)
	return podGroup{g}, ok
}

func (g podGroup) key() string { return g.Namespace + "/" + g.Name }

// minCount returns how many pods must have a node for the group to be scheduled.
func (g podGroup) minCount() int {
	if gang := g.Spec.SchedulingPolicy.Gang; gang != nil {
		return int(gang.MinCount)
	}
	return 1
}

func (g podGroup) topologyKey() string {
	if c := g.Spec.SchedulingConstraints; c != nil && len(c.Topology) > 0 { // the API allows one
		return c.Topology[0].Key
	}
	return ""
}

func (g podGroup) isIndivisible() bool {
	return g.Spec.DisruptionMode != nil && g.Spec.DisruptionMode.All != nil
}

// hasPriorityOf reports whether a pod may be scheduled as one of the group.
func (g podGroup) hasPriorityOf(p *decide.PodInfo) bool {
	return g.Spec.Priority == nil || *g.Spec.Priority == p.Priority
}

func (s *session) setPodGroup(before, after any) {
	obj, ok := after.(*schedulingv1beta1.PodGroup)
	if !ok {
		return
	}
	g := podGroup{obj}
	s.mu.Lock()
	s.cluster.SetIndivisible(g.key(), g.isIndivisible())
	s.noteUnsettledLocked(g.key())
	s.mu.Unlock()
	if was, ok := before.(*schedulingv1beta1.PodGroup); !ok || !equality.Semantic.DeepEqual(was.Spec, g.Spec) {
		s.requeueFor(podGroupChanged)
	}
}

func (s *session) dropPodGroup(obj any) {
	if g, ok := obj.(*schedulingv1beta1.PodGroup); ok {
		s.mu.Lock()
		s.cluster.SetIndivisible(podGroup{g}.key(), false)
		s.mu.Unlock()
		s.requeueFor(podGroupChanged)
	}
}

// memberState is what a pod means for the size of its group.
type memberState int

const (
	memberPending memberState = iota
	memberBound
	memberSucceeded // it counts as placed: else the last pods of a Job would wait for ever
	memberLost
)

func stateOfMember(p *corev1.Pod) memberState {
	switch {
	case p.Status.Phase == corev1.PodSucceeded && p.DeletionTimestamp == nil:
		return memberSucceeded
	case isTerminated(p) || p.DeletionTimestamp != nil:
		return memberLost
	case p.Spec.NodeName != "":
		return memberBound
	default:
		return memberPending
	}
}

// trackMember notes the latest version of a pod that is of a group, or that it is gone.
func (s *session) trackMember(p *corev1.Pod, gone bool) {
	key := decide.PodGroupOf(p)
	if key == "" {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	before, now := memberPending, stateOfMember(p)
	if was := s.members[key][p.UID]; was != nil {
		before = stateOfMember(was)
	}
	if s.members[key] == nil {
		s.members[key] = map[types.UID]*corev1.Pod{}
	}
	s.members[key][p.UID] = p
	if gone {
		now = memberLost
		if delete(s.members[key], p.UID); len(s.members[key]) == 0 {
			delete(s.members, key)
		}
	}
	if now != before {
		s.noteUnsettledLocked(key)
		s.queue.requeueHelpedBy(podGroupChanged, time.Now())
		s.wakeLoop()
	}
}

// census is a group's pods at one moment.
type census struct {
	bound     []*corev1.Pod
	assumed   int // whose binding is under way
	succeeded int
	nodes     []string // of those that are bound or assumed
	waiting   []*queuedPod
}

func (s *session) takeCensusLocked(g podGroup) (c census) {
	for uid, p := range s.members[g.key()] {
		switch state, qp := stateOfMember(p), s.queue.pods[uid]; {
		case state == memberSucceeded:
			c.succeeded++
		case state == memberBound:
			c.bound, c.nodes = append(c.bound, p), append(c.nodes, p.Spec.NodeName)
		case state == memberLost:
		case s.assumed[uid]:
			c.assumed, c.nodes = c.assumed+1, append(c.nodes, s.cluster.NodeOf(uid))
		case qp != nil && g.hasPriorityOf(qp.pod):
			c.waiting = append(c.waiting, qp)
		}
	}
	return c
}

// updateGroupConditions changes the conditions of a group as the API has them, if edit reports
// that it changed something. A group that is gone is no error.
func (s *session) updateGroupConditions(ctx context.Context, g podGroup, edit func(*[]metav1.Condition) bool) error {
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	groups := s.scheduler.cfg.Kit.Client.SchedulingV1beta1().PodGroups(g.Namespace)
	err := retry.RetryOnConflict(retry.DefaultRetry, func() error {
		live, err := groups.Get(call, g.Name, metav1.GetOptions{})
		if err != nil || live.UID != g.UID || !edit(&live.Status.Conditions) {
			return err
		}
		_, err = groups.UpdateStatus(call, live, metav1.UpdateOptions{})
		return err
	})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("update status of pod group %s: %w", g.key(), err)
	}
	return nil
}

// reportOnGroup is updateGroupConditions for what the loop need not wait for. It asks the API
// nothing if the informer's version needs no change.
func (s *session) reportOnGroup(ctx context.Context, g podGroup, edit func(*[]metav1.Condition) bool) {
	if !edit(&g.Status.DeepCopy().Conditions) {
		return
	}
	s.runAsync(ctx, func() { s.warnOfGroupError(ctx, g, s.updateGroupConditions(ctx, g, edit)) })
}

func (s *session) warnOfGroupError(ctx context.Context, g podGroup, err error) {
	if err != nil && ctx.Err() == nil {
		s.scheduler.cfg.Kit.Log.WarnContext(ctx, "updating a pod group failed", "podGroup", g.key(), "err", err)
	}
}

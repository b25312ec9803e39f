package sched

import (
	"context"
	"fmt"
	"hash/maphash"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/sched/decide"
	"skein.dev/skein/sched/devices"
)

// gangAttempt is one decision on the waiting pods of a group, all of which are in flight.
type gangAttempt struct {
	decide.Gang

	group    podGroup
	queued   map[types.UID]*queuedPod
	claims   map[types.UID][]*corev1.PersistentVolumeClaim // those that are bound with their pod
	snapshot *decide.Snapshot
	seed     uint64
}

// scheduleMember decides on a pod of a group, together with the group's other waiting pods as long
// as too few have a node. It returns false for a pod that may be scheduled like any other.
func (s *session) scheduleMember(ctx context.Context, qp *queuedPod, pod *decide.PodInfo) bool {
	g, ok := s.scheduler.findPodGroup(pod.PodGroup)
	if !ok {
		s.holdMember(ctx, qp, pod, fmt.Sprintf("pod group %q not found", *pod.Object.Spec.SchedulingGroup.PodGroupName))
		return true
	}
	if !g.hasPriorityOf(pod) {
		s.holdMember(ctx, qp, pod, fmt.Sprintf("the pod has priority %d and its pod group %q has %d: they must be equal", pod.Priority, g.Name, *g.Spec.Priority))
		return true
	}
	s.mu.Lock()
	c := s.takeCensusLocked(g)
	missing := g.minCount() - len(c.nodes) - c.succeeded
	pods := []*queuedPod{qp}
	if missing > 1 || len(c.nodes) == 0 && g.topologyKey() != "" {
		pods = c.waiting
	}
	switch {
	case !slices.Contains(c.waiting, qp), s.undoing[g.key()]: // an event of the pod is under way, or the others' deletion
		s.queue.requeueWithBackoff(qp, time.Now())
		s.mu.Unlock()
	case missing <= 0 && len(c.nodes) > 0 && g.topologyKey() == "":
		s.mu.Unlock()
		return false
	case slices.ContainsFunc(pods, func(other *queuedPod) bool { return other != qp && other.subqueue == inFlight }): // its volumes are being bound
		s.queue.requeueWithBackoff(qp, time.Now())
		s.mu.Unlock()
	case len(pods) < missing:
		s.mu.Unlock()
		s.holdMember(ctx, qp, pod, fmt.Sprintf("pod group %q has too few pods: it waits until %d can be scheduled together", g.Name, g.minCount()))
	default:
		a := s.startAttemptLocked(g, pods)
		a.Needed, a.BoundOn = max(missing, 1), c.nodes
		s.mu.Unlock()
		s.scheduleGang(ctx, a)
	}
	return true
}

// holdMember parks a pod whose group is not complete, and keeps no room for it. Its first attempt
// is silent: most often the rest is made within the second.
func (s *session) holdMember(ctx context.Context, qp *queuedPod, pod *decide.PodInfo, why string) {
	s.checkDevices(ctx, pod) // for releaseRoom
	s.releaseRoom(ctx, []*decide.PodInfo{pod})
	if qp.attempts > 1 {
		s.parkPod(ctx, qp, pod, why, []string{decide.RuleGang})
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue.requeueWithBackoff(qp, time.Now())
}

// releaseRoom gives the nodes and devices that are kept for pods to whoever waits for them.
func (s *session) releaseRoom(ctx context.Context, pods []*decide.PodInfo) {
	for _, p := range pods {
		s.releaseNomination(ctx, p)
		if request, ok := p.Devices.(*devices.Request); ok {
			request.GiveUpClaims()
			s.releaseUnusable(ctx, p)
		}
	}
}

func (s *session) startAttemptLocked(g podGroup, pods []*queuedPod) *gangAttempt {
	a := &gangAttempt{
		group: g, queued: map[types.UID]*queuedPod{}, claims: map[types.UID][]*corev1.PersistentVolumeClaim{},
		seed: maphash.Comparable(s.scheduler.seed, s.cycle),
	}
	a.TopologyKey = g.topologyKey()
	for _, qp := range pods {
		if qp.subqueue != inFlight {
			s.queue.takePod(qp, time.Now())
			s.preparePodLocked(qp.pod)
		}
		a.Pods, a.queued[qp.pod.Object.UID] = append(a.Pods, qp.pod), qp
	}
	a.snapshot = s.cluster.Snapshot()
	return a
}

// scheduleGang binds enough pods of a gang, or makes room for them, or says why they wait.
func (s *session) scheduleGang(ctx context.Context, a *gangAttempt) {
	defer func() {
		for _, p := range a.Pods {
			p.Devices = nil // it has the whole inventory
		}
	}()
	for _, p := range a.Pods {
		if a.claims[p.Object.UID], p.Blocked = s.scheduler.checkClaims(p); p.Blocked == "" {
			p.Blocked = s.checkDevices(ctx, p)
		}
		s.progress()
		err := errDevicesUnseen // the room that the last scheduler has kept for the gang stays so
		if p.Blocked != err.Error() {
			err = s.askExtenders(ctx, p, a.snapshot.Nodes) // about all: which nodes fit depends on the pods before it
		}
		if err != nil {
			for _, p := range a.Pods {
				s.retryAfterError(a.queued[p.Object.UID], p.Object, err)
			}
			return
		}
	}
	var plan, preemption decide.GangPlan
	var err error
	awaitsVictims, began := false, time.Now()
	s.runWithProgress(func() {
		err = catchPanic(func() error {
			if plan = decide.PlaceGang(a.snapshot, a.Gang, a.seed); len(plan.Placements) > 0 {
				return nil
			}
			if awaitsVictims = a.AwaitsVictims(a.snapshot); !awaitsVictims {
				s.scheduler.metrics.preemption.Inc()
				preemption = decide.PreemptForGang(a.snapshot, a.Gang, a.seed, s.scheduler.listBudgets)
			}
			return nil
		})
	})
	s.scheduler.metrics.algorithm.Observe(time.Since(began).Seconds())
	switch {
	case err != nil:
		for _, p := range a.Pods {
			s.handlePanic(ctx, a.queued[p.Object.UID], p, err)
		}
		return
	case len(plan.Placements) > 0:
		s.startGang(ctx, a, plan.Placements)
		return
	case len(preemption.Placements) > 0:
		s.nominateGang(ctx, a, preemption.Placements)
		for _, at := range preemption.Placements {
			s.clearLesserNominations(ctx, at.Pod, at.Node.Name)
		}
		s.evictVictims(ctx, preemption.Placements[0].Pod.Object, preemption.Victims)
	case !awaitsVictims:
		s.releaseRoom(ctx, a.Pods)
	}
	s.parkGang(ctx, a, plan)
}

// listUnplaced returns the pods of the attempt that have no placement.
func (a *gangAttempt) listUnplaced(placements []decide.Placement) []*decide.PodInfo {
	placed := map[types.UID]bool{}
	for _, at := range placements {
		placed[at.Pod.Object.UID] = true
	}
	return slices.DeleteFunc(slices.Clone(a.Pods), func(p *decide.PodInfo) bool { return placed[p.Object.UID] })
}

// nominateGang keeps the room of the placements, and no other, for the gang.
func (s *session) nominateGang(ctx context.Context, a *gangAttempt, placements []decide.Placement) {
	s.releaseRoom(ctx, a.listUnplaced(placements))
	for _, at := range placements {
		s.setNomination(ctx, at.Pod, at.Node.Name)
	}
}

// parkGang tells the pods of a gang and their group why they wait.
func (s *session) parkGang(ctx context.Context, a *gangAttempt, plan decide.GangPlan) {
	why := plan.Refusal.Message()
	if a.Needed > 1 {
		why = fmt.Sprintf("pod group %q needs nodes for %d pods together, but only %d fit. The next pod: %s", a.group.Name, a.Needed, plan.Fitting, why)
	}
	rules := slices.Concat(plan.Rules, []string{decide.RuleGang})
	for _, p := range a.Pods {
		s.parkPod(ctx, a.queued[p.Object.UID], p, why, rules)
	}
	s.reportOnGroup(ctx, a.group, func(all *[]metav1.Condition) bool {
		return !apimeta.IsStatusConditionTrue(*all, schedulingv1beta1.PodGroupInitiallyScheduled) && apimeta.SetStatusCondition(all, metav1.Condition{
			Type: schedulingv1beta1.PodGroupInitiallyScheduled, Status: metav1.ConditionFalse, Reason: schedulingv1beta1.PodGroupReasonUnschedulable, Message: why,
		})
	})
}

// startGang binds the pods that have a placement, unless one of them lacks a volume: then these are
// bound first, and the gang is decided again. The other pods get an attempt of their own later.
func (s *session) startGang(ctx context.Context, a *gangAttempt, placements []decide.Placement) {
	unplaced := a.listUnplaced(placements)
	if slices.ContainsFunc(placements, func(at decide.Placement) bool { return len(at.Pod.UnboundClaims) > 0 }) {
		s.nominateGang(ctx, a, placements)
		for _, at := range placements {
			pending := slices.DeleteFunc(a.claims[at.Pod.Object.UID], func(c *corev1.PersistentVolumeClaim) bool {
				return !slices.ContainsFunc(at.Pod.UnboundClaims, func(own decide.UnboundClaim) bool { return own.Name == c.Name })
			})
			s.runAsync(ctx, func() { s.bindClaims(ctx, a.queued[at.Pod.Object.UID], at.Pod, at.Node, pending) })
		}
	} else {
		s.releaseRoom(ctx, unplaced)
		s.assumeGang(ctx, a, placements)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range unplaced {
		s.queue.requeueWithBackoff(a.queued[p.Object.UID], time.Now())
	}
}

package sched

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/sched/decide"
)

// addEventHandlers applies the informers' events to the session and returns once
// all existing objects have been applied. The caller calls undo also after an
// error.
func (s *session) addEventHandlers(ctx context.Context) (undo func(), err error) {
	var undos []func()
	undo = func() {
		for _, f := range undos {
			f()
		}
	}
	var regs []cache.ResourceEventHandlerRegistration
	add := func(inf cache.SharedIndexInformer, set func(before, after any), del func(any)) error {
		reg, err := inf.AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc:    func(obj any) { s.recoverPanic(ctx, func() { set(nil, obj) }) },
			UpdateFunc: func(before, after any) { s.recoverPanic(ctx, func() { set(before, after) }) },
			DeleteFunc: func(obj any) {
				if gone, ok := obj.(cache.DeletedFinalStateUnknown); ok {
					obj = gone.Obj
				}
				s.recoverPanic(ctx, func() { del(obj) })
			},
		})
		if err != nil {
			return fmt.Errorf("add event handler: %w", err)
		}
		regs = append(regs, reg)
		undos = append(undos, func() { _ = inf.RemoveEventHandler(reg) }) // fails only for informers that have stopped
		return nil
	}
	if err := add(s.scheduler.nodes, s.setNode, s.dropNode); err != nil {
		return undo, err
	}
	if err := add(s.scheduler.namespaces, s.setNamespace, s.dropNamespace); err != nil {
		return undo, err
	}
	if err := add(s.scheduler.podGroups, s.setPodGroup, s.dropPodGroup); err != nil {
		return undo, err
	}
	if s.scheduler.volumes != nil {
		woken := func(any) { s.requeueFor(volumeChanged) }
		for _, inf := range s.scheduler.volumes.informers {
			if err := add(inf, func(_, after any) { woken(after) }, woken); err != nil {
				return undo, err
			}
		}
	}
	for _, inf := range s.scheduler.devices.listInformers() {
		if err := add(inf, s.noteDeviceChange, func(obj any) { s.noteDeviceChange(nil, obj) }); err != nil {
			return undo, err
		}
	}
	if err := add(s.scheduler.pods, s.setPod, s.forgetPod); err != nil {
		return undo, err
	}
	for _, reg := range regs {
		for done := reg.HasSyncedChecker().Done(); done != nil; {
			select {
			case <-done:
				done = nil
			case <-ctx.Done():
				return undo, nil
			case <-time.After(Heartbeat):
				s.progress()
			}
		}
	}
	return undo, nil
}

// recoverPanic runs f; a panic over one object is logged and does not end the
// process.
func (s *session) recoverPanic(ctx context.Context, f func()) {
	defer func() {
		if p := recover(); p != nil {
			s.scheduler.cfg.Kit.Log.ErrorContext(ctx, "event handler panicked", "panic", fmt.Sprint(p))
		}
	}()
	f()
}

// requeueFor wakes the waiting pods that an event may help.
func (s *session) requeueFor(c clusterEvent) {
	s.mu.Lock()
	s.queue.requeueHelpedBy(c, time.Now())
	s.mu.Unlock()
	s.wakeLoop()
}

func (s *session) setNode(before, after any) {
	n, ok := after.(*corev1.Node)
	if !ok {
		return
	}
	was, _ := before.(*corev1.Node)
	fitsTheSame := was != nil && sameNode(was, n)
	if fitsTheSame && equality.Semantic.DeepEqual(was.Status.Images, n.Status.Images) {
		return
	}
	s.mu.Lock()
	s.cluster.SetNode(n)
	s.mu.Unlock()
	if !fitsTheSame { // images are only scored
		s.requeueFor(nodeChanged)
	}
}

// sameNode reports whether two versions of a node are equal for all rules.
func sameNode(a, b *corev1.Node) bool {
	return a.Spec.Unschedulable == b.Spec.Unschedulable &&
		equality.Semantic.DeepEqual(a.Spec.Taints, b.Spec.Taints) &&
		equality.Semantic.DeepEqual(a.Labels, b.Labels) &&
		equality.Semantic.DeepEqual(a.Status.Allocatable, b.Status.Allocatable) &&
		slices.Equal(a.Status.DeclaredFeatures, b.Status.DeclaredFeatures)
}

func (s *session) dropNode(obj any) {
	if n, ok := obj.(*corev1.Node); ok {
		s.mu.Lock()
		s.cluster.RemoveNode(n.Name)
		s.mu.Unlock()
		s.requeueFor(podPlaced) // its topology domain, and its pods, no longer count
	}
}

func (s *session) setNamespace(before, after any) {
	n, ok := after.(*corev1.Namespace)
	if !ok {
		return
	}
	if was, ok := before.(*corev1.Namespace); ok && equality.Semantic.DeepEqual(was.Labels, n.Labels) {
		return
	}
	l := map[string]string{}
	maps.Copy(l, n.Labels)
	s.mu.Lock()
	s.cluster.SetNamespace(n.Name, l)
	s.mu.Unlock()
	s.requeueFor(namespaceChanged)
}

func (s *session) dropNamespace(obj any) {
	if n, ok := obj.(*corev1.Namespace); ok {
		s.mu.Lock()
		s.cluster.SetNamespace(n.Name, nil)
		s.mu.Unlock()
	}
}

// isTerminated reports whether all containers of the pod have ended for good.
func isTerminated(p *corev1.Pod) bool {
	return p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
}

func (s *session) setPod(before, after any) {
	p, ok := after.(*corev1.Pod)
	if !ok {
		return
	}
	was, _ := before.(*corev1.Pod)
	if was != nil && was.UID != p.UID {
		s.forgetPod(was)
		was = nil
	}
	s.trackMember(p, false)
	s.trackDeadline(was, p)
	switch {
	case isTerminated(p):
		s.dropPod(p)
	case p.Spec.NodeName != "":
		s.addAssignedPod(was, p)
	default:
		s.addPendingPod(was, p)
	}
}

// addAssignedPod counts a pod on the node that it is bound to.
func (s *session) addAssignedPod(was, p *corev1.Pod) {
	if was != nil && was.Spec.NodeName == p.Spec.NodeName && sameScheduledPod(was, p) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.cluster.RefreshPod(p)
		return
	}
	prepared := decide.NewPodInfo(p)
	s.mu.Lock()
	fresh := s.cluster.NodeOf(p.UID) != p.Spec.NodeName
	own := s.assumed[p.UID]
	delete(s.assumed, p.UID)
	s.queue.removePod(p.UID)
	s.cluster.ClearNomination(p.UID)
	s.cluster.SetPod(p.Spec.NodeName, prepared)
	s.mu.Unlock()
	if fresh || own || (was != nil && !equality.Semantic.DeepEqual(was.Labels, p.Labels)) {
		s.requeueFor(podPlaced)
	}
	if was != nil && !sameRequests(was, p) { // resized in place: it may take less now
		s.requeueFor(podGone)
	}
}

// sameScheduledPod reports whether two versions of a bound pod use the same of
// their node.
func sameScheduledPod(a, b *corev1.Pod) bool {
	return a.Generation == b.Generation && (a.DeletionTimestamp == nil) == (b.DeletionTimestamp == nil) &&
		equality.Semantic.DeepEqual(a.Labels, b.Labels) &&
		equality.Semantic.DeepEqual(a.Spec, b.Spec) &&
		sameRequests(a, b)
}

// sameRequests reports whether two versions of a pod take the same amounts, which its status decides too.
func sameRequests(a, b *corev1.Pod) bool {
	return maps.EqualFunc(decide.RequestsOf(a), decide.RequestsOf(b), resource.Quantity.Equal)
}

// addPendingPod queues a pod that has no node, if this scheduler is responsible
// for it.
func (s *session) addPendingPod(was, p *corev1.Pod) {
	if p.DeletionTimestamp != nil {
		s.dropPod(p)
		return
	}
	if !s.isReadyToSchedule(p) {
		return
	}
	if was != nil && equality.Semantic.DeepEqual(was.Spec, p.Spec) && equality.Semantic.DeepEqual(was.Labels, p.Labels) && sameClaims(was, p) &&
		decide.StartBy(was).Equal(decide.StartBy(p)) {
		return // only its status changed
	}
	prepared := decide.NewPodInfo(p)
	s.mu.Lock()
	if !s.assumed[p.UID] {
		if node := p.Status.NominatedNodeName; node != "" && was == nil { // by the scheduler that held the role before
			s.cluster.Nominate(prepared, node)
		} else if had := s.cluster.NominatedNode(p.UID); had != "" {
			s.cluster.Nominate(prepared, had)
		}
		s.queue.addPod(prepared, time.Now())
	}
	s.mu.Unlock()
	s.wakeLoop()
}

// forgetPod drops a pod whose object is gone.
func (s *session) forgetPod(obj any) {
	if p, ok := obj.(*corev1.Pod); ok {
		s.trackMember(p, true)
		s.dropPod(p)
	}
}

// dropPod stops queueing and counting a pod.
func (s *session) dropPod(p *corev1.Pod) {
	s.mu.Lock()
	delete(s.deadlines, p.UID)
	s.queue.removePod(p.UID)
	delete(s.assumed, p.UID)
	counted := s.cluster.NodeOf(p.UID) != "" || s.cluster.NominatedNode(p.UID) != ""
	s.cluster.ClearNomination(p.UID)
	s.cluster.RemovePod(p.UID)
	s.mu.Unlock()
	if counted {
		s.requeueFor(podGone)
	}
}

package sched

import (
	"context"
	"fmt"
	"hash/maphash"
	"maps"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/keymutex"

	"skein.dev/skein/api/component"
	"skein.dev/skein/sched/config"
	"skein.dev/skein/sched/decide"
	"skein.dev/skein/sched/devices"
)

// maxPanics bounds how often deciding one pod may panic. After that the pod is
// ignored until it changes.
const maxPanics = 3

// session holds the scheduler's state during one Run.
type session struct {
	scheduler  *Scheduler
	progress   func()
	wake       chan struct{} // capacity 1: the queue has changed
	asyncSlots chan struct{} // one for each goroutine of runAsync
	asyncCalls sync.WaitGroup
	assignedAt uint64 // the revision at which the role was assigned; 0: unknown
	holds      devices.Holds
	claimLocks keymutex.KeyMutex // by the key of a ResourceClaim, while it is written

	config        atomic.Pointer[config.Config]
	configRefused bool           // the loop has told that it does not follow the newest one
	batcher       decide.Batcher // the loop's own

	mu      sync.Mutex // guards the fields below
	queue   *queue
	cluster *decide.Cluster
	assumed map[types.UID]bool // counted on the node of their binding, which no informer has shown yet
	cycle   uint64

	members   map[string]map[types.UID]*corev1.Pod // the pods of each pod group
	unsettled map[string]time.Time                 // pod groups whose status may be due to change, and since when
	undoing   map[string]bool                      // pod groups whose bound pods are being deleted: no further one is bound
	deadlines map[types.UID]*deadline
}

func newSession(s *Scheduler, progress func()) *session {
	r := &session{
		scheduler: s, progress: progress, claimLocks: keymutex.NewHashed(4 * s.cfg.Binds),
		wake: make(chan struct{}, 1), asyncSlots: make(chan struct{}, s.cfg.Binds),
		queue: newQueue(), cluster: decide.NewCluster(), assumed: map[types.UID]bool{},
		members: map[string]map[types.UID]*corev1.Pod{}, unsettled: map[string]time.Time{}, undoing: map[string]bool{},
		deadlines: map[types.UID]*deadline{},
	}
	first, _ := s.loadConfig() // followConfig tells of an error
	r.config.Store(first)
	r.queue.initialBackoff, r.queue.maxBackoff = first.InitialBackoff, first.MaxBackoff
	return r
}

// wakeLoop makes the loop look at the queue.
func (s *session) wakeLoop() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// schedulePods takes pods off the queue until ctx ends. Decisions are made one
// after the other; only the requests to the API overlap.
func (s *session) schedulePods(ctx context.Context) {
	var reviewedAt time.Time
	flushedAt := time.Now()
	for ctx.Err() == nil {
		s.progress()
		now := time.Now()
		if now.Sub(reviewedAt) >= time.Second { // what no event announces
			reviewedAt, s.batcher = now, decide.Batcher{}
			s.followConfig(ctx)
			s.reviewDeadlines(now)
			s.reviewGroups(ctx, now)
			s.reviewHolds(now)
		}
		if now.Sub(flushedAt) >= 30*time.Second { // also while the queue is never empty
			flushedAt = now
			s.mu.Lock()
			s.queue.requeueStale(now)
			s.mu.Unlock()
		}
		next, wait := s.takeNext(now)
		if next.queued != nil {
			if next.pod.PodGroup == "" || !s.scheduleMember(ctx, next.queued, next.pod) {
				s.schedulePod(ctx, next.queued, next.pod, next.snapshot, next.cycle)
			}
			continue
		}
		if wait <= 0 || wait > Heartbeat {
			wait = Heartbeat
		}
		timer := time.NewTimer(wait)
		select {
		case <-ctx.Done():
		case <-s.wake:
		case <-timer.C:
		}
		timer.Stop()
	}
}

// schedulingCycle is a pod that was taken off the queue, and the cluster at that moment.
type schedulingCycle struct {
	queued   *queuedPod
	pod      *decide.PodInfo
	snapshot *decide.Snapshot
	cycle    uint64
}

// takeNext begins the cycle of the next pod, or returns how long to wait for one.
func (s *session) takeNext(now time.Time) (next schedulingCycle, wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock() // after a panic too: the session ends only when its bindings have
	qp, wait := s.queue.popNext(now)
	if qp == nil {
		return next, wait
	}
	s.preparePodLocked(qp.pod)
	s.cycle++
	return schedulingCycle{qp, qp.pod, s.cluster.Snapshot(), s.cycle}, 0
}

// preparePodLocked readies a pod that was taken off the queue for a decision.
func (s *session) preparePodLocked(pod *decide.PodInfo) {
	s.cluster.RemovePod(pod.Object.UID) // reserveNode may have counted it
	pod.Blocked = ""                    // by an earlier attempt of its gang
	pod.ServiceGroups, pod.Profile = s.serviceGroups(pod.Object), s.config.Load().Profiles[pod.Object.Spec.SchedulerName]
}

// schedulePod decides on one pod and starts its binding, or reports why it must
// wait.
func (s *session) schedulePod(ctx context.Context, qp *queuedPod, pod *decide.PodInfo, snap *decide.Snapshot, cycle uint64) {
	pending, blocked := s.scheduler.checkClaims(pod)
	if blocked == "" {
		blocked = s.checkDevices(ctx, pod)
	}
	if blocked == "" {
		if err := s.askExtenders(ctx, pod, func() []*decide.Node { return decide.FeasibleNodes(snap, pod) }); err != nil {
			s.retryAfterError(qp, pod.Object, err)
			return
		}
	}
	began := time.Now()
	d, err := s.decidePod(pod, snap, cycle, blocked)
	s.scheduler.metrics.algorithm.Observe(time.Since(began).Seconds())
	if err != nil {
		s.handlePanic(ctx, qp, pod, err)
		return
	}
	if d.Node == "" {
		s.parkPod(ctx, qp, pod, s.preemptFor(ctx, pod, snap, d).Message(), d.Rules())
		s.withdrawVolumeNode(ctx, qp, pod.Object)
		s.releaseUnusable(ctx, pod)
		return
	}
	if len(pending) > 0 {
		n := snap.Node(d.Node)
		if !s.reserveNode(qp, n.Name) {
			return
		}
		isNew := qp.volumeNode != n.Name
		qp.volumeNode = n.Name
		s.runAsync(ctx, func() {
			if isNew { // it tells autoscalers and the next holder of the role where the pod is going
				s.writeNomination(ctx, pod.Object, n.Name)
			}
			s.bindClaims(ctx, qp, pod, n, pending)
		})
		return
	}
	s.mu.Lock()
	if s.queue.pods[pod.Object.UID] != qp { // deleted meanwhile
		s.mu.Unlock()
		return
	}
	s.assumePodLocked(qp, pod, snap.Node(d.Node))
	s.mu.Unlock()
	held := s.holdDevices(pod, d.Node)
	s.runAsync(ctx, func() {
		if s.reserveDevices(ctx, qp, held, d.Node) {
			s.bindPod(ctx, qp, pod.Object, d.Node)
		}
	})
}

// assumePodLocked counts a pod on the node that it is about to be bound to.
func (s *session) assumePodLocked(qp *queuedPod, pod *decide.PodInfo, n *decide.Node) {
	placed, object := *pod, *pod.Object // nobody changes what the copies share
	object.Spec.NodeName = n.Name
	placed.Object, placed.Verdicts, placed.Devices = &object, nil, nil
	if kept := s.cluster.NominatedNode(object.UID); kept != "" && kept != n.Name {
		s.queue.requeueHelpedBy(podGone, time.Now())
	}
	s.cluster.ClearNomination(object.UID)
	s.cluster.SetPod(n.Name, &placed)
	s.assumed[object.UID] = true
	qp.locality = decide.DescribeLocality(n, pod)
}

// reserveNode counts a pod on its node while its volumes are bound, so that no
// other pod is given the same resources. It returns false if the pod was deleted
// meanwhile.
func (s *session) reserveNode(qp *queuedPod, node string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	uid := qp.pod.Object.UID
	if s.queue.pods[uid] != qp {
		return false
	}
	held := *qp.pod
	s.cluster.ClearNomination(uid)
	s.cluster.SetPod(node, &held)
	return true
}

// withdrawVolumeNode takes the node for which its volumes were being bound out of the status of
// a pod that fits nowhere now, unless preemption has nominated one.
func (s *session) withdrawVolumeNode(ctx context.Context, qp *queuedPod, pod *corev1.Pod) {
	if qp.volumeNode == "" {
		return
	}
	qp.volumeNode = ""
	s.mu.Lock()
	isNominated := s.cluster.NominatedNode(pod.UID) != ""
	s.mu.Unlock()
	if !isNominated {
		s.runAsync(ctx, func() { s.writeNomination(ctx, pod, "") })
	}
}

// serviceGroups returns the groups of bound pods that are selected by all
// Services which select p. Replicas of a Service are spread even if their other
// labels differ. The caller holds mu.
func (s *session) serviceGroups(p *corev1.Pod) []string {
	shared := labels.Set{}
	for _, svc := range component.ListSelecting(s.scheduler.serviceInformer.GetIndexer(), p) {
		maps.Copy(shared, svc.Spec.Selector)
	}
	return s.cluster.GroupsMatching(p.Namespace, shared)
}

// decidePod runs the rules and turns a panic into an error.
func (s *session) decidePod(pod *decide.PodInfo, snap *decide.Snapshot, cycle uint64, blocked string) (d decide.Decision, err error) {
	err = catchPanic(func() error {
		if blocked != "" {
			d = decide.Decision{Blocked: blocked, Nodes: snap.Len()}
		} else {
			d = s.batcher.DecidePod(snap, pod, maphash.Comparable(s.scheduler.seed, cycle))
		}
		return nil
	})
	return d, err
}

// catchPanic returns the error of rules that it runs, or their panic as one.
func catchPanic(rules func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("decide pod: panic: %v\n%s", p, debug.Stack())
		}
	}()
	return rules()
}

// runWithProgress waits for work that is bounded but may take seconds, and keeps the role meanwhile.
func (s *session) runWithProgress(work func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		work()
	}()
	tick := time.NewTicker(Heartbeat)
	defer tick.Stop()
	for {
		select {
		case <-done:
			return
		case <-tick.C:
			s.progress()
		}
	}
}

// handlePanic retries a pod whose decision panicked, at most maxPanics times.
func (s *session) handlePanic(ctx context.Context, qp *queuedPod, pod *decide.PodInfo, err error) {
	qp.panics++
	s.scheduler.metrics.recordAttempt(qp, resultError)
	s.scheduler.cfg.Kit.Log.ErrorContext(ctx, "scheduling a pod panicked", "pod", podKey(pod.Object), "crashes", qp.panics, "err", err)
	s.mu.Lock()
	defer s.mu.Unlock()
	if qp.panics < maxPanics {
		s.queue.requeueWithBackoff(qp, time.Now())
		return
	}
	s.queue.removePod(pod.Object.UID) // until it changes or the role moves
	s.scheduler.cfg.Kit.Recorder.Eventf(pod.Object, nil, corev1.EventTypeWarning, "FailedScheduling", "Scheduling",
		"The scheduler crashed on this pod %d times and skips it until it changes", maxPanics)
}

func podKey(p *corev1.Pod) string { return p.Namespace + "/" + p.Name }

package sched

import (
	"cmp"
	"container/heap"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/sched/config"
	"skein.dev/skein/sched/decide"
)

// clusterEvent is a change in the cluster that may make a waiting pod
// schedulable.
type clusterEvent int

const (
	nodeChanged clusterEvent = iota // a node was added, or changed in what a rule looks at
	podGone                         // a bound pod ended or requests less
	podPlaced                       // a pod was placed or its labels changed, or a node is gone
	volumeChanged
	namespaceChanged
	deviceChanged   // a ResourceClaim, a ResourceSlice or a DeviceTaintRule
	podGroupChanged // a PodGroup, or what has become of one of its pods
	eventKinds      // their number
)

// mayUndoRefusal reports whether an event can end the refusal by a rule, as
// upstream's queueing hints do.
func mayUndoRefusal(c clusterEvent, rule string) bool {
	switch c {
	case nodeChanged:
		return true
	case podGroupChanged:
		return rule == decide.RuleGang
	case podGone:
		return rule == decide.RuleResources || rule == decide.RulePorts || rule == decide.RuleSpread || rule == decide.RuleInterPod ||
			rule == decide.RuleExclusiveClaims || rule == decide.RuleVolumeLimits || rule == decide.RuleExtenders
	case podPlaced, namespaceChanged:
		return rule == decide.RuleInterPod || (c == podPlaced && rule == decide.RuleSpread)
	case volumeChanged:
		return rule == decide.RuleVolumes || rule == decide.RuleVolumeZone || rule == decide.RuleVolumeLimits
	case deviceChanged:
		return rule == decide.RuleDevices
	default:
		return false
	}
}

// maxUnschedulableTime bounds how long a pod waits for an event. After it the pod is tried in any case.
const maxUnschedulableTime = 5 * time.Minute

// queuedPod is a pod without a node and its place in the queue.
type queuedPod struct {
	pod                *decide.PodInfo
	profile            string    // its scheduler name
	waitingSince       time.Time // within a priority and deadline the pod that has waited longest goes first
	attempts           int
	poppedAt           time.Time       // begin of the last attempt
	firstPoppedAt      time.Time       // begin of the first one
	backoffUntil       time.Time       // it is not tried before
	unschedulableSince time.Time       // when no node fitted last
	refusedBy          []string        // rules that refused nodes in the last attempt
	lastMessage        string          // of the last event
	locality           string          // what of its data the node has that it is assumed on
	volumeNode         string          // the node that its status names while its volumes are bound
	reported           <-chan struct{} // closed once lastMessage is in the pod's status; nil: none was written
	refused            bool            // its last attempt found no node
	overtaken          bool            // by an earlier deadline, since its last attempt
	changed            bool            // since its last attempt began
	reportFailed       atomic.Bool     // lastMessage is not in the pod's status after all
	panics             int
	eventsSeen         [eventKinds]uint64 // eventCounts when it was popped
	subqueue           subqueue
	heapIndex          int // position in its heap
}

type subqueue int

const (
	inFlight subqueue = iota
	activeQueue
	backoffQueue
	unschedulablePods
)

// queue holds the pods that wait for a node. It reads no clock and is not safe
// for concurrent use. A pod is in one of four places:
//
//	active         is tried next, by priority, then by deadline; new pods come here
//	in flight      popNext gave it to the loop: finishPod once it is bound,
//	               requeueWithBackoff if binding failed, addUnschedulable if
//	               no node fits
//	back-off       becomes active when its back-off is over
//	unschedulable  becomes active, or goes to back-off if that is not over yet,
//	               when an event may help (requeueHelpedBy), the pod itself
//	               changes (addPod) or it has waited long (requeueStale)
type queue struct {
	pods          map[types.UID]*queuedPod
	unschedulable map[types.UID]*queuedPod
	active        activeHeap
	backoff       backoffHeap
	eventCounts   [eventKinds]uint64
	hasDeadlines  bool // a pod has had one since the queue was empty

	initialBackoff, maxBackoff time.Duration
}

func newQueue() *queue {
	defaults := config.Default("")
	return &queue{
		pods: map[types.UID]*queuedPod{}, unschedulable: map[types.UID]*queuedPod{},
		initialBackoff: defaults.InitialBackoff, maxBackoff: defaults.MaxBackoff,
	}
}

// addPod adds a new pod, or takes over a change of one that waits. If that was
// unschedulable it is tried again, for the change may let it fit.
func (q *queue) addPod(p *decide.PodInfo, now time.Time) {
	q.hasDeadlines = q.hasDeadlines && len(q.pods) > 0 || !p.StartBy.IsZero()
	qp, ok := q.pods[p.Object.UID]
	if !ok {
		qp = &queuedPod{waitingSince: now, profile: p.Object.Spec.SchedulerName}
		q.pods[p.Object.UID] = qp
		qp.pod = p
		q.moveToActive(qp)
		return
	}
	qp.pod, qp.changed = p, true
	switch qp.subqueue {
	case activeQueue:
		heap.Fix(&q.active, qp.heapIndex)
	case unschedulablePods:
		q.moveToActiveOrBackoff(qp, now)
	case backoffQueue, inFlight:
	}
}

// removePod forgets a pod that was deleted or bound.
func (q *queue) removePod(uid types.UID) {
	qp, ok := q.pods[uid]
	if !ok {
		return
	}
	delete(q.pods, uid)
	q.leaveSubqueue(qp)
}

// leaveSubqueue takes a pod out of the place where it waits.
func (q *queue) leaveSubqueue(qp *queuedPod) {
	switch qp.subqueue {
	case activeQueue:
		heap.Remove(&q.active, qp.heapIndex)
	case backoffQueue:
		heap.Remove(&q.backoff, qp.heapIndex)
	case unschedulablePods:
		delete(q.unschedulable, qp.pod.Object.UID)
	case inFlight:
	}
	qp.subqueue = inFlight
}

func (q *queue) moveToActive(qp *queuedPod) {
	qp.subqueue = activeQueue
	heap.Push(&q.active, qp)
}

// moveToActiveOrBackoff wakes an unschedulable pod. Its back-off still counts.
func (q *queue) moveToActiveOrBackoff(qp *queuedPod, now time.Time) {
	delete(q.unschedulable, qp.pod.Object.UID)
	if qp.backoffUntil.After(now) {
		qp.subqueue = backoffQueue
		heap.Push(&q.backoff, qp)
		return
	}
	q.moveToActive(qp)
}

// popNext returns the next pod, or nil and how long until the next back-off is
// over (0: none waits for that).
func (q *queue) popNext(now time.Time) (*queuedPod, time.Duration) {
	for len(q.backoff) > 0 && !q.backoff[0].backoffUntil.After(now) {
		qp, _ := heap.Pop(&q.backoff).(*queuedPod)
		q.moveToActive(qp)
	}
	if len(q.active) == 0 {
		if len(q.backoff) == 0 {
			return nil, 0
		}
		return nil, q.backoff[0].backoffUntil.Sub(now)
	}
	q.hurryEarlierDeadlines()
	qp := q.active[0]
	q.takePod(qp, now)
	return qp, 0
}

// takePod begins an attempt for a pod, wherever it waits.
func (q *queue) takePod(qp *queuedPod, now time.Time) {
	q.leaveSubqueue(qp)
	qp.refused, qp.overtaken, qp.changed = false, false, false
	qp.attempts++
	qp.poppedAt = now
	if qp.attempts == 1 {
		qp.firstPoppedAt = now
	}
	qp.eventsSeen = q.eventCounts
}

// finishPod forgets a pod that has its node.
func (q *queue) finishPod(qp *queuedPod) {
	if q.pods[qp.pod.Object.UID] == qp {
		delete(q.pods, qp.pod.Object.UID)
	}
}

// requeueWithBackoff puts a pod in flight into back-off, after an attempt that
// failed for another reason than the rules.
func (q *queue) requeueWithBackoff(qp *queuedPod, now time.Time) {
	if q.pods[qp.pod.Object.UID] != qp {
		return // it was deleted meanwhile
	}
	qp.waitingSince = now
	qp.backoffUntil = now.Add(q.backoffAfter(qp.attempts))
	qp.subqueue = backoffQueue
	heap.Push(&q.backoff, qp)
}

// addUnschedulable puts a pod in flight that no node fits among the
// unschedulable ones, with the rules that refused it. Events since popNext
// count: if one of them may help, or the pod has changed, it goes to back-off at once.
func (q *queue) addUnschedulable(qp *queuedPod, rules []string, now time.Time) {
	if q.pods[qp.pod.Object.UID] != qp {
		return
	}
	qp.refused, qp.refusedBy = true, rules
	qp.waitingSince = now // pods that came during the attempt go first
	qp.backoffUntil = now.Add(q.backoffAfter(qp.attempts))
	qp.unschedulableSince = now
	for c := range eventKinds {
		if qp.changed || q.eventCounts[c] != qp.eventsSeen[c] && qp.mayBeHelpedBy(c) {
			qp.subqueue = backoffQueue
			heap.Push(&q.backoff, qp)
			return
		}
	}
	qp.subqueue = unschedulablePods
	q.unschedulable[qp.pod.Object.UID] = qp
}

// mayBeHelpedBy reports whether an event may undo one of the refusals.
func (qp *queuedPod) mayBeHelpedBy(c clusterEvent) bool {
	if len(qp.refusedBy) == 0 {
		return true // no rule refused it: there was no node, or a volume was missing
	}
	for _, r := range qp.refusedBy {
		if mayUndoRefusal(c, r) {
			return true
		}
	}
	return false
}

// requeueHelpedBy wakes the pods that an event may help.
func (q *queue) requeueHelpedBy(c clusterEvent, now time.Time) {
	q.eventCounts[c]++
	for _, qp := range q.unschedulable {
		if qp.mayBeHelpedBy(c) {
			q.moveToActiveOrBackoff(qp, now)
		}
	}
}

// requeueStale wakes pods that have waited long, in case an event helped them
// that mayUndoRefusal does not know.
func (q *queue) requeueStale(now time.Time) {
	for _, qp := range q.unschedulable {
		if now.Sub(qp.unschedulableSince) > maxUnschedulableTime {
			q.moveToActiveOrBackoff(qp, now)
		}
	}
}

// backoffAfter returns the back-off after a number of attempts: it doubles with
// each.
func (q *queue) backoffAfter(attempts int) time.Duration {
	d := q.initialBackoff
	for range attempts - 1 {
		if d *= 2; d >= q.maxBackoff {
			return q.maxBackoff
		}
	}
	return d
}

type activeHeap []*queuedPod

func (h activeHeap) Len() int { return len(h) }
func (h activeHeap) Less(i, j int) bool {
	return cmp.Or(cmp.Compare(h[j].pod.Priority, h[i].pod.Priority), compareDeadlines(h[i].pod.StartBy, h[j].pod.StartBy),
		h[i].waitingSince.Compare(h[j].waitingSince)) < 0
}

func (h activeHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapIndex, h[j].heapIndex = i, j
}

// Push is heap.Interface's.
func (h *activeHeap) Push(x any) {
	qp, _ := x.(*queuedPod)
	qp.heapIndex = len(*h)
	*h = append(*h, qp)
}

// Pop is heap.Interface's.
func (h *activeHeap) Pop() any {
	old := *h
	qp := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	return qp
}

type backoffHeap []*queuedPod

func (h backoffHeap) Len() int           { return len(h) }
func (h backoffHeap) Less(i, j int) bool { return h[i].backoffUntil.Before(h[j].backoffUntil) }
func (h backoffHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapIndex, h[j].heapIndex = i, j
}

// Push is heap.Interface's.
func (h *backoffHeap) Push(x any) { (*activeHeap)(h).Push(x) }

// Pop is heap.Interface's.
func (h *backoffHeap) Pop() any { return (*activeHeap)(h).Pop() }

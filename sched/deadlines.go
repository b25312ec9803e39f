package sched

import (
	"container/heap"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/sched/decide"
)

// deadline is the annotation start-by of a pod that has not started, with what was told of it.
type deadline struct {
	pod        *corev1.Pod
	text       string
	toldAtRisk bool
	toldLast   bool // that it was missed, or is no time
}

// trackDeadline follows a pod with the annotation start-by until it starts or is deleted.
func (s *session) trackDeadline(was, p *corev1.Pod) {
	text, has := p.Annotations[decide.StartByAnnotation]
	if !has && (was == nil || was.Annotations[decide.StartByAnnotation] == "") {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if started := p.Status.Phase != "" && p.Status.Phase != corev1.PodPending; !has || started || p.DeletionTimestamp != nil {
		delete(s.deadlines, p.UID)
		return
	}
	d := s.deadlines[p.UID]
	if d == nil || d.text != text {
		d = &deadline{text: text}
		s.deadlines[p.UID] = d
	}
	d.pod = p
	s.reviewDeadlineLocked(d, time.Now())
}

// reviewDeadlines tells of the deadlines that have passed.
func (s *session) reviewDeadlines(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range s.deadlines {
		s.reviewDeadlineLocked(d, now)
	}
}

func (s *session) reviewDeadlineLocked(d *deadline, now time.Time) {
	if d.toldLast || s.config.Load().Profiles[d.pod.Spec.SchedulerName] == nil {
		return
	}
	switch at := decide.StartBy(d.pod); {
	case at.IsZero():
		s.warnOfDeadline(d, "InvalidStartBy", "%s %.60q is ignored: want a time such as 2030-01-31T08:00:00Z (RFC 3339)", decide.StartByAnnotation, d.text)
	case now.Before(at):
		return
	case d.pod.Spec.NodeName == "":
		s.warnOfDeadline(d, "StartByMissed", "Should have started by %s, but has no node yet", d.text)
	default:
		s.warnOfDeadline(d, "StartByMissed", "Should have started by %s, but is not running on %s yet", d.text, d.pod.Spec.NodeName)
	}
	d.toldLast = true
}

// warnAtRiskLocked tells once that a pod which was found unschedulable is going to miss its deadline.
func (s *session) warnAtRiskLocked(p *corev1.Pod) {
	if d := s.deadlines[p.UID]; d != nil && !d.toldAtRisk && !d.toldLast {
		d.toldAtRisk = true
		s.warnOfDeadline(d, "StartByAtRisk", "Will not start by %s unless it becomes schedulable before then", d.text)
	}
}

func (s *session) warnOfDeadline(d *deadline, reason, format string, args ...any) {
	s.scheduler.cfg.Kit.Recorder.Eventf(d.pod, nil, corev1.EventTypeWarning, reason, "Scheduling", format, args...)
}

// compareDeadlines orders two times of which either may be zero: the earlier first, and none last.
func compareDeadlines(a, b time.Time) int {
	if a.IsZero() || b.IsZero() {
		return b.Compare(a)
	}
	return a.Compare(b)
}

// hurryEarlierDeadlines ends the back-off of the pods that an event has woken and whose deadline is
// before that of the next pod: else that one would take the room which they have waited for. No
// pod is overtaken twice, so that a stream of events starves none.
func (q *queue) hurryEarlierDeadlines() {
	next := q.active[0]
	if !q.hasDeadlines || next.overtaken {
		return
	}
	for _, qp := range slices.Clone(q.backoff) {
		if qp.refused && qp.pod.Priority == next.pod.Priority && compareDeadlines(qp.pod.StartBy, next.pod.StartBy) < 0 {
			next.overtaken, qp.overtaken = true, true
			heap.Remove(&q.backoff, qp.heapIndex)
			q.moveToActive(qp)
		}
	}
}

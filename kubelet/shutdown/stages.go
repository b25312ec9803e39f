// Package shutdown delays the machine's shutdown until the pods have ended in order
// (upstream: graceful node shutdown), and stops containers in order where no kubelet runs.
//
// Its invariant: the machine is never held for longer than the stages allow, and only
// logind itself can say that it shuts down.
package shutdown

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/kubelet/config/v1beta1"
)

// Stage is the time that pods from one priority on get to end.
type Stage struct {
	Priority int32
	Grace    time.Duration
}

// Stages follow each other, the lowest priority first.
type Stages []Stage

// criticalPriority is that of the class system-cluster-critical.
const criticalPriority = 2_000_000_000

// NewStages returns the stages that the settings ask for; none if the machine is not to be held.
func NewStages(s *v1beta1.KubeletConfiguration) Stages {
	var out Stages
	if all, critical := s.ShutdownGracePeriod.Duration, s.ShutdownGracePeriodCriticalPods.Duration; all > 0 {
		out = Stages{{0, all - critical}, {criticalPriority, critical}}
	}
	for _, p := range s.ShutdownGracePeriodByPodPriority {
		out = append(out, Stage{p.Priority, time.Duration(p.ShutdownGracePeriodSeconds) * time.Second})
	}
	slices.SortStableFunc(out, func(a, b Stage) int { return cmp.Compare(a.Priority, b.Priority) })
	return out
}

// HaltStages returns the stages in which pods are stopped when the service manager shuts the
// machine down. Critical pods go last, because the others may need their network or storage.
func HaltStages() Stages { return Stages{{0, 2 * time.Minute}, {criticalPriority, 30 * time.Second}} }

// Total returns how long all stages may take.
func (s Stages) Total() time.Duration {
	var sum time.Duration
	for _, stage := range s {
		sum += stage.Grace
	}
	return sum
}

// Place returns the index of the stage in which the pod ends, and its grace period: its
// own, unless the stage is shorter.
func (s Stages) Place(pod *corev1.Pod) (index int, grace time.Duration) {
	var priority int32
	if pod.Spec.Priority != nil {
		priority = *pod.Spec.Priority
	}
	for index+1 < len(s) && s[index+1].Priority <= priority {
		index++
	}
	grace = s[index].Grace
	if own := pod.Spec.TerminationGracePeriodSeconds; own != nil && *own <= int64(grace/time.Second) {
		grace = time.Duration(*own) * time.Second
	}
	return index, grace
}

package deployment

import (
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Reasons and messages of the Progressing and Available conditions, upstream's.
const (
	reasonNewCreated   = "NewReplicaSetCreated"
	reasonUpdated      = "ReplicaSetUpdated"
	reasonAvailable    = "NewReplicaSetAvailable"
	reasonTimedOut     = "ProgressDeadlineExceeded"
	reasonPaused       = "DeploymentPaused"
	reasonResumed      = "DeploymentResumed"
	reasonMinimum      = "MinimumReplicasAvailable"
	reasonBelowMinimum = "MinimumReplicasUnavailable"
	unlimitedProgress  = int32(1<<31 - 1)
	minimumYes         = "Deployment has minimum availability."
	minimumNo          = "Deployment does not have minimum availability."
)

// computeStatus adds up what the ReplicaSets report. observed are those that
// existed before this plan.
func (r *rollout) computeStatus(observed []*appsv1.ReplicaSet, now time.Time) appsv1.DeploymentStatus {
	if observed == nil {
		observed = r.allSets
	}
	s := *r.deployment.Status.DeepCopy()
	s.ObservedGeneration = r.deployment.Generation
	s.Replicas = sumReplicas(observed, func(s *appsv1.ReplicaSet) int32 { return s.Status.Replicas })
	s.ReadyReplicas = sumReplicas(observed, func(s *appsv1.ReplicaSet) int32 { return s.Status.ReadyReplicas })
	s.AvailableReplicas = sumReplicas(observed, availableReplicas)
	s.UnavailableReplicas = max(0, sumReplicas(r.allSets, replicasOf)-s.AvailableReplicas)
	s.UpdatedReplicas = 0
	s.TerminatingReplicas = sumTerminating(observed)
	if r.newSet != nil && !r.created {
		s.UpdatedReplicas = r.newSet.Status.Replicas
	}
	elsewhere := r.share.Elsewhere
	s.Replicas, s.UpdatedReplicas = s.Replicas+elsewhere.Replicas, s.UpdatedReplicas+elsewhere.Updated
	s.ReadyReplicas, s.AvailableReplicas = s.ReadyReplicas+elsewhere.Ready, s.AvailableReplicas+elsewhere.Available
	s.UnavailableReplicas += elsewhere.Replicas - elsewhere.Available
	_, unavailable := r.resolveFenceposts(r.totalReplicas())
	c := appsv1.DeploymentCondition{
		Type: appsv1.DeploymentAvailable, Status: corev1.ConditionFalse, Reason: reasonBelowMinimum, Message: minimumNo,
	}
	if s.AvailableReplicas >= r.totalReplicas()-unavailable {
		c.Status, c.Reason, c.Message = corev1.ConditionTrue, reasonMinimum, minimumYes
	}
	setCondition(&s, c, now)
	r.copyReplicaFailure(&s, observed, now)
	return s
}

func sumTerminating(sets []*appsv1.ReplicaSet) *int32 {
	var n *int32
	for _, s := range sets {
		if s.Status.TerminatingReplicas == nil {
			continue
		}
		if n == nil {
			n = new(int32)
		}
		*n += *s.Status.TerminatingReplicas
	}
	return n
}

// copyReplicaFailure copies the condition ReplicaFailure from a ReplicaSet, the
// new one first.
func (r *rollout) copyReplicaFailure(s *appsv1.DeploymentStatus, observed []*appsv1.ReplicaSet, now time.Time) {
	var found *appsv1.ReplicaSetCondition
	for _, set := range observed {
		for i := range set.Status.Conditions {
			if set.Status.Conditions[i].Type == appsv1.ReplicaSetReplicaFailure && (found == nil || (r.newSet != nil && set.UID == r.newSet.UID)) {
				found = &set.Status.Conditions[i]
			}
		}
	}
	if found == nil {
		removeCondition(s, appsv1.DeploymentReplicaFailure)
		return
	}
	setCondition(s, appsv1.DeploymentCondition{
		Type: appsv1.DeploymentReplicaFailure, Status: found.Status, Reason: found.Reason, Message: found.Message,
	}, now)
}

// isComplete reports whether by the stored status all pods are of the current
// template and available, and there are no others.
func (r *rollout) isComplete() bool { return r.isCompleteBy(&r.deployment.Status) }

func (r *rollout) isCompleteBy(s *appsv1.DeploymentStatus) bool {
	return s.UpdatedReplicas == r.totalReplicas() && s.Replicas == r.totalReplicas() &&
		s.AvailableReplicas == r.totalReplicas() && s.ObservedGeneration >= r.deployment.Generation
}

// updateProgressing updates the Progressing condition and returns the time
// until the progress deadline has to be checked.
func (r *rollout) updateProgressing(s *appsv1.DeploymentStatus, now time.Time) time.Duration {
	have := findCondition(&r.deployment.Status, appsv1.DeploymentProgressing)
	limit := r.deployment.Spec.ProgressDeadlineSeconds
	if limit == nil || *limit == unlimitedProgress {
		removeCondition(s, appsv1.DeploymentProgressing)
		return 0
	}
	c := appsv1.DeploymentCondition{Type: appsv1.DeploymentProgressing, Status: corev1.ConditionTrue}
	switch {
	case r.deployment.Spec.Paused:
		if have == nil || have.Reason != reasonPaused {
			c.Status, c.Reason, c.Message = corev1.ConditionUnknown, reasonPaused, "Deployment is paused"
			setCondition(s, c, now)
		}
		return 0
	case have != nil && have.Reason == reasonPaused:
		c.Status, c.Reason, c.Message = corev1.ConditionUnknown, reasonResumed, "Deployment is resumed"
	case have != nil && have.Reason == reasonAvailable && s.Replicas == s.UpdatedReplicas && !r.created:
		return 0
	case r.created:
		c.Reason, c.Message = reasonNewCreated, fmt.Sprintf("Created new replica set %q", r.newSet.Name)
	case r.isCompleteBy(s):
		c.Reason, c.Message = reasonAvailable, r.progressMessage("ReplicaSet %q has successfully progressed.", "Deployment %q has successfully progressed.")
	case have == nil || r.hasProgressed(s) || have.Reason == reasonAvailable: // the last: a rollout to a set that exists
		c.Reason, c.Message = reasonUpdated, r.progressMessage("ReplicaSet %q is progressing.", "Deployment %q is progressing.")
	case r.hasTimedOut(have, now):
		c.Status, c.Reason = corev1.ConditionFalse, reasonTimedOut
		c.Message = r.progressMessage("ReplicaSet %q has timed out progressing.", "Deployment %q has timed out progressing.")
		setCondition(s, c, now)
		return 0
	default:
		return max(have.LastUpdateTime.Add(r.progressDeadline()).Sub(now), 0) + time.Second
	}
	replaceCondition(s, c, now)
	if c.Reason == reasonAvailable {
		return 0
	}
	return r.progressDeadline() + time.Second
}

func (r *rollout) progressDeadline() time.Duration {
	return time.Duration(*r.deployment.Spec.ProgressDeadlineSeconds) * time.Second
}

func (r *rollout) progressMessage(set, deployment string) string {
	if r.newSet != nil {
		return fmt.Sprintf(set, r.newSet.Name)
	}
	return fmt.Sprintf(deployment, r.deployment.Name)
}

// hasProgressed reports whether the rollout has moved forward since the stored
// status.
func (r *rollout) hasProgressed(s *appsv1.DeploymentStatus) bool {
	was := &r.deployment.Status
	return s.UpdatedReplicas > was.UpdatedReplicas ||
		s.Replicas-s.UpdatedReplicas < was.Replicas-was.UpdatedReplicas ||
		s.ReadyReplicas > was.ReadyReplicas || s.AvailableReplicas > was.AvailableReplicas
}

func (r *rollout) hasTimedOut(have *appsv1.DeploymentCondition, now time.Time) bool {
	switch have.Reason {
	case reasonAvailable:
		return false
	case reasonTimedOut:
		return true
	}
	return now.After(have.LastUpdateTime.Add(r.progressDeadline()))
}

func findCondition(s *appsv1.DeploymentStatus, t appsv1.DeploymentConditionType) *appsv1.DeploymentCondition {
	for i := range s.Conditions {
		if s.Conditions[i].Type == t {
			return &s.Conditions[i]
		}
	}
	return nil
}

// setCondition writes c unless there is one with the same status and reason.
func setCondition(s *appsv1.DeploymentStatus, c appsv1.DeploymentCondition, now time.Time) {
	if have := findCondition(s, c.Type); have != nil && have.Status == c.Status && have.Reason == c.Reason {
		return
	}
	replaceCondition(s, c, now)
}

// replaceCondition writes c with a new update time; the transition time moves
// only with the status.
func replaceCondition(s *appsv1.DeploymentStatus, c appsv1.DeploymentCondition, now time.Time) {
	c.LastUpdateTime, c.LastTransitionTime = metav1.NewTime(now), metav1.NewTime(now)
	if have := findCondition(s, c.Type); have != nil {
		if have.Status == c.Status {
			c.LastTransitionTime = have.LastTransitionTime
		}
		*have = c
		return
	}
	s.Conditions = append(s.Conditions, c)
}

func removeCondition(s *appsv1.DeploymentStatus, t appsv1.DeploymentConditionType) {
	out := s.Conditions[:0]
	for _, c := range s.Conditions {
		if c.Type != t {
			out = append(out, c)
		}
	}
	s.Conditions = out
}

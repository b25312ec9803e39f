package deployment

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"
	"skein.dev/skein/controllers/pods"
)

// desiredReplicas returns how many pods are to run in this cluster.
func (r *rollout) desiredReplicas() int32 { return r.share.Replicas }

// totalReplicas returns how many are to run in all.
func (r *rollout) totalReplicas() int32 { return ptr.Deref(r.deployment.Spec.Replicas, 1) }

// findScaledSize returns the size for which the running ReplicaSets were last scaled.
func findScaledSize(sets []*appsv1.ReplicaSet) (size int32) {
	for _, s := range sets {
		if replicasOf(s) > 0 {
			size = max(size, pods.ReadDesiredReplicas(s))
		}
	}
	return size
}

// surgeAndUnavailable resolves maxSurge (rounded up) and maxUnavailable
// (rounded down). If both are zero one pod may be unavailable, or the rollout
// could never begin (upstream: ResolveFenceposts).
func (r *rollout) surgeAndUnavailable() (surge, unavailable int32) {
	return r.resolveFenceposts(r.desiredReplicas())
}

func (r *rollout) resolveFenceposts(replicas int32) (surge, unavailable int32) {
	if r.deployment.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType {
		return 0, 0
	}
	u := r.deployment.Spec.Strategy.RollingUpdate
	if u == nil {
		u = &appsv1.RollingUpdateDeployment{}
	}
	quarter := intstr.FromString("25%")
	surge = resolveIntOrPercent(intstr.ValueOrDefault(u.MaxSurge, quarter), replicas, true)
	unavailable = resolveIntOrPercent(intstr.ValueOrDefault(u.MaxUnavailable, quarter), replicas, false)
	if surge == 0 && unavailable == 0 {
		unavailable = 1
	}
	return surge, min(unavailable, replicas)
}

func resolveIntOrPercent(v *intstr.IntOrString, total int32, up bool) int32 {
	n, err := intstr.GetScaledValueFromIntOrPercent(v, int(total), up)
	if err != nil { // validation refuses it
		return 0
	}
	return int32(n)
}

// annotateSize records the deployment's size for which s is scaled.
func (r *rollout) annotateSize(s *appsv1.ReplicaSet) {
	surge, _ := r.surgeAndUnavailable()
	s.Annotations = withKey(s.Annotations, desiredAnnotation, strconv.Itoa(int(r.desiredReplicas())))
	s.Annotations[maxAnnotation] = strconv.Itoa(int(r.desiredReplicas() + surge))
}

func (r *rollout) resizeSet(s *appsv1.ReplicaSet, n int32) {
	n = max(n, 0)
	s.Spec.Replicas = &n
	r.annotateSize(s)
}

// isScalingEvent reports whether the deployment's size has changed since its
// running ReplicaSets were last scaled.
func (r *rollout) isScalingEvent() bool {
	for _, s := range r.allSets {
		if replicasOf(s) == 0 {
			continue
		}
		n, err := strconv.Atoi(s.Annotations[desiredAnnotation])
		if err == nil && int32(n) != r.desiredReplicas() {
			return true
		}
	}
	return false
}

// newSetReplicas returns how large the new ReplicaSet may be now.
func (r *rollout) newSetReplicas() int32 {
	if r.deployment.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType {
		return r.desiredReplicas()
	}
	surge, _ := r.surgeAndUnavailable()
	room := r.desiredReplicas() + surge - sumReplicas(r.allSets, replicasOf)
	if room <= 0 {
		return replicasOf(r.newSet)
	}
	return replicasOf(r.newSet) + min(room, r.desiredReplicas()-replicasOf(r.newSet))
}

func (r *rollout) recreatePods(oldRun bool, now time.Time) {
	stopped := true
	for _, s := range r.oldSets {
		if replicasOf(s) > 0 {
			r.resizeSet(s, 0)
			stopped = false
		}
	}
	if !stopped || oldRun {
		return
	}
	r.ensureNewSet(now)
	if replicasOf(r.newSet) != r.desiredReplicas() {
		r.resizeSet(r.newSet, r.desiredReplicas())
	}
}

// rollingUpdate scales the new ReplicaSet up as far as maxSurge allows and old
// ones down as far as maxUnavailable allows, unavailable pods first.
func (r *rollout) rollingUpdate() {
	switch n := replicasOf(r.newSet); {
	case n > r.desiredReplicas():
		r.resizeSet(r.newSet, r.desiredReplicas())
	case n < r.desiredReplicas():
		if want := r.newSetReplicas(); want != n {
			r.resizeSet(r.newSet, want)
		}
	}
	if sumReplicas(r.oldSets, replicasOf) == 0 {
		return
	}
	_, unavailable := r.surgeAndUnavailable()
	least := r.desiredReplicas() - unavailable
	missing := replicasOf(r.newSet) - r.newSet.Status.AvailableReplicas
	room := sumReplicas(r.allSets, replicasOf) - least - missing
	if room <= 0 {
		return
	}
	for _, s := range r.oldSets {
		broken := replicasOf(s) - s.Status.AvailableReplicas
		if n := min(room, broken); n > 0 {
			r.resizeSet(s, replicasOf(s)-n)
			room -= n
		}
	}
	spare := sumReplicas(r.allSets, remainingAvailable) - least
	for _, s := range r.oldSets {
		if n := min(spare, replicasOf(s)); n > 0 {
			r.resizeSet(s, replicasOf(s)-n)
			spare -= n
		}
	}
}

func availableReplicas(s *appsv1.ReplicaSet) int32 { return s.Status.AvailableReplicas }

// remainingAvailable counts the available pods that a ReplicaSet will still
// have at its size: its status may count pods that are about to be deleted.
func remainingAvailable(s *appsv1.ReplicaSet) int32 { return min(availableReplicas(s), replicasOf(s)) }

// scaleSets follows a change of the deployment's size. During a rollout it
// scales all running ReplicaSets in proportion, so that no more pods are at
// risk than before.
func (r *rollout) scaleSets() {
	var active []*appsv1.ReplicaSet
	for _, s := range r.allSets {
		if replicasOf(s) > 0 {
			active = append(active, s)
		}
	}
	if one := r.findActiveOrLatest(active); one != nil {
		r.resizeSet(one, r.desiredReplicas())
		return
	}
	if r.newSet != nil && replicasOf(r.newSet) == r.desiredReplicas() && r.newSet.Status.AvailableReplicas == r.desiredReplicas() &&
		r.newSet.Annotations[desiredAnnotation] == strconv.Itoa(int(r.desiredReplicas())) {
		for _, s := range r.oldSets {
			if replicasOf(s) > 0 {
				r.resizeSet(s, 0)
			}
		}
		return
	}
	if r.deployment.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType {
		for _, s := range active { // Recreate scales the old ones to zero
			r.annotateSize(s)
		}
		return
	}
	r.scaleProportionally(active)
}

// findActiveOrLatest returns the only running ReplicaSet, or the newest one if
// none runs; nil if several run (upstream's name).
func (r *rollout) findActiveOrLatest(active []*appsv1.ReplicaSet) *appsv1.ReplicaSet {
	switch len(active) {
	case 1:
		return active[0]
	case 0:
		if r.newSet != nil {
			return r.newSet
		}
		if len(r.oldSets) > 0 {
			return r.oldSets[len(r.oldSets)-1]
		}
	}
	return nil
}

func (r *rollout) scaleProportionally(active []*appsv1.ReplicaSet) {
	surge, _ := r.surgeAndUnavailable()
	allowed := int32(0)
	if r.desiredReplicas() > 0 {
		allowed = r.desiredReplicas() + surge
	}
	total := sumReplicas(active, replicasOf)
	add := allowed - total
	slices.SortStableFunc(active, func(a, b *appsv1.ReplicaSet) int {
		age := compareAge(a, b)
		if add > 0 {
			age = -age
		}
		return cmp.Or(cmp.Compare(replicasOf(b), replicasOf(a)), age)
	})
	added := int32(0)
	want := make([]int32, len(active))
	for i, s := range active {
		want[i] = replicasOf(s)
		if add == 0 {
			continue
		}
		share := r.proportionalChange(s, allowed, total)
		if add > 0 {
			share = min(max(share, 0), add-added)
		} else {
			share = max(min(share, 0), add-added)
		}
		want[i] += share
		added += share
	}
	for i, s := range active {
		if i == 0 { // the remainder of rounding
			want[i] += add - added
		}
		r.resizeSet(s, want[i])
	}
}

// proportionalChange returns by how much s grows (or shrinks) so that it keeps
// its share of the whole.
func (r *rollout) proportionalChange(s *appsv1.ReplicaSet, allowed, total int32) int32 {
	if r.desiredReplicas() == 0 {
		return -replicasOf(s)
	}
	was, err := strconv.Atoi(s.Annotations[maxAnnotation])
	if err != nil || was == 0 {
		was = int(total)
	}
	return int32(math.Round(float64(replicasOf(s))*float64(allowed)/float64(was))) - replicasOf(s)
}

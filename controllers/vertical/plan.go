package vertical

import (
	"cmp"
	"math"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	vpav1 "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/apis/autoscaling.k8s.io/v1"
	"k8s.io/utils/ptr"

	"skein.dev/skein/api/vertical"
	"skein.dev/skein/controllers/pods"
)

// The defaults of upstream's updater.
const (
	longLived       = 12 * time.Hour // from this age on a pod is updated within the bounds, too,
	minChange       = 0.1            // if it differs by so much
	quickKill       = 10 * time.Minute
	minReplicas     = 2
	deferredTimeout = 5 * time.Minute
	resizingTimeout = time.Hour
)

// Workload is what the updater decides on.
type Workload struct {
	Autoscaler  *vertical.Autoscaler
	Pods        []*corev1.Pod
	LimitRanges []*corev1.LimitRange
	// Replicas is how many pods their controllers want, by UID; of others as many as there are.
	Replicas map[types.UID]int
	// Since is when the recommendation became what it is. A younger pod has had it at its
	// admission, and would be no other if it were made again.
	Since time.Time
	// Refused are the pods that the API does not let be resized.
	Refused map[types.UID]bool
}

// Update is a change of one pod.
type Update struct {
	Pod        *corev1.Pod
	Containers []corev1.Container // with the resources that they are to have
	Evict      bool               // else it is resized in place
	Restarts   bool               // that restarts a container

	grows  bool
	change float64 // sum over the resources, each as a fraction of the pod's request
}

// Plan returns the pods to update now, those first that need more. At most half of the pods of one
// controller are disrupted at a time; a resize without a restart disrupts none.
func (w Workload) Plan(now time.Time) []Update {
	mode := vertical.ModeOf(w.Autoscaler)
	if mode == vpav1.UpdateModeOff || mode == vpav1.UpdateModeInitial {
		return nil
	}
	var due []Update
	for _, p := range w.Pods {
		if u, ok := w.chooseUpdate(mode, p, now); ok && pods.Active(p) {
			due = append(due, u)
		}
	}
	slices.SortFunc(due, func(a, b Update) int {
		switch {
		case a.grows == b.grows:
			return cmp.Or(cmp.Compare(b.change, a.change), cmp.Compare(a.Pod.Name, b.Pod.Name))
		case a.grows:
			return -1
		default:
			return 1
		}
	})
	budgets := w.countBudgets()
	return slices.DeleteFunc(due, func(u Update) bool {
		return (u.Evict || u.Restarts) && !budgets[ownerOf(u.Pod)].admitDisruption(u.Pod)
	})
}

// chooseUpdate returns how a pod is to be updated, false if not at all.
func (w Workload) chooseUpdate(mode vpav1.UpdateMode, p *corev1.Pod, now time.Time) (Update, bool) {
	u, needed := w.assessPod(p, now)
	if needed && mode != vpav1.UpdateModeRecreate && !w.Refused[p.UID] {
		return u, true // also while an earlier resize is stuck
	}
	u.Evict = true
	helps := needed && !p.CreationTimestamp.After(w.Since)
	return u, mode == vpav1.UpdateModeRecreate && helps || mode == vpav1.UpdateModeInPlaceOrRecreate && (helps || isStuck(p, now))
}

// assessPod returns the pod's update, and whether it is worth making.
func (w Workload) assessPod(p *corev1.Pod, now time.Time) (u Update, needed bool) {
	v := w.Autoscaler
	u = Update{Pod: p, Containers: vertical.Apply(v, p, w.LimitRanges)}
	had, change := map[corev1.ResourceName]float64{}, map[corev1.ResourceName]float64{}
	allowed := false
	for i, c := range p.Spec.Containers {
		next, advice := u.Containers[i].Resources, vertical.RecommendationFor(v, c.Name)
		for r := range advice.Target {
			from, to := vertical.Amount(c.Resources.Requests, r), vertical.Amount(next.Requests, r)
			had[r], change[r] = had[r]+float64(from), change[r]+float64(to-from)
			if from == to {
				continue
			}
			upper := vertical.Amount(advice.UpperBound, r)
			needed = needed || from == 0 || from < vertical.Amount(advice.LowerBound, r) || upper > 0 && from > upper
			needed = needed || r == corev1.ResourceMemory && to > from && wasKilledQuickly(v, p, c.Name)
			u.grows = u.grows || to > from
			u.Restarts = u.Restarts || slices.Contains(c.ResizePolicy, corev1.ContainerResizePolicy{ResourceName: r, RestartPolicy: corev1.RestartContainer})
		}
		allowed = allowed || !equality.Semantic.DeepEqual(c.Resources, next) && meetsRequirements(v, c.Resources.Requests, next.Requests)
	}
	for r := range had {
		u.change += math.Abs(change[r]) / max(had[r], 1)
	}
	old := p.Status.StartTime != nil && now.Sub(p.Status.StartTime.Time) >= longLived
	return u, allowed && (needed || isStuck(p, now) || old && u.change >= minChange)
}

func wasKilledQuickly(v *vertical.Autoscaler, p *corev1.Pod, container string) bool {
	within := quickKill
	if u := v.Spec.UpdatePolicy; u != nil && u.EvictAfterOOMSeconds != nil {
		within = time.Duration(*u.EvictAfterOOMSeconds) * time.Second
	}
	return slices.ContainsFunc(p.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool {
		kill := findKill(&s)
		return s.Name == container && kill != nil && kill.FinishedAt.Sub(kill.StartedAt.Time) < within
	})
}

// meetsRequirements reports whether a change goes in the directions that the autoscaler's
// evictionRequirements ask for.
func meetsRequirements(v *vertical.Autoscaler, from, to corev1.ResourceList) bool {
	return v.Spec.UpdatePolicy == nil || !slices.ContainsFunc(v.Spec.UpdatePolicy.EvictionRequirements, func(e *vpav1.EvictionRequirement) bool {
		return e != nil && !slices.ContainsFunc(e.Resources, func(r corev1.ResourceName) bool {
			a, b := vertical.Amount(from, r), vertical.Amount(to, r)
			return a != b && (b > a) == (e.ChangeRequirement == vpav1.TargetHigherThanRequests)
		})
	})
}

// isStuck reports whether the pod's node cannot carry a resize out, or has not for long.
func isStuck(p *corev1.Pod, now time.Time) bool {
	if c := pods.Condition(p, corev1.PodResizePending); c != nil && c.Status == corev1.ConditionTrue {
		current := c.ObservedGeneration == 0 || c.ObservedGeneration == p.Generation
		return current && (c.Reason == corev1.PodReasonInfeasible || now.Sub(c.LastTransitionTime.Time) > deferredTimeout)
	}
	c := pods.Condition(p, corev1.PodResizeInProgress)
	return c != nil && c.Status == corev1.ConditionTrue && (c.Reason == corev1.PodReasonError || now.Sub(c.LastTransitionTime.Time) > resizingTimeout)
}

// budget is how many pods of one controller may be disrupted, and how many of those that are ready.
type budget struct{ all, ready int }

func (b *budget) admitDisruption(p *corev1.Pod) bool {
	if b.all <= 0 || pods.Ready(p) && b.ready <= 0 {
		return false
	}
	if b.all--; pods.Ready(p) {
		b.ready--
	}
	return true
}

func (w Workload) countBudgets() map[types.UID]*budget {
	least := minReplicas
	if u := w.Autoscaler.Spec.UpdatePolicy; u != nil {
		least = int(ptr.Deref(u.MinReplicas, minReplicas))
	}
	live, ready := map[types.UID]int{}, map[types.UID]int{}
	for _, p := range w.Pods {
		if pods.Active(p) {
			if live[ownerOf(p)]++; pods.Ready(p) {
				ready[ownerOf(p)]++
			}
		}
	}
	out := map[types.UID]*budget{}
	for owner, n := range live {
		wanted := cmp.Or(w.Replicas[owner], n)
		out[owner] = &budget{}
		if half := max(wanted/2, 1); n >= least {
			out[owner] = &budget{all: half, ready: ready[owner] - (wanted - half)}
		}
	}
	return out
}

// ownerOf returns the controller of a pod, which every pod of an autoscaler has.
func ownerOf(p *corev1.Pod) types.UID { return metav1.GetControllerOfNoCopy(p).UID }

package deployment

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/clusterset"
	"skein.dev/skein/controllers/pods"
)

// The annotations that kubectl rollout reads, and those that record for which
// size of the deployment a ReplicaSet was last scaled.
const (
	RevisionAnnotation = "deployment.kubernetes.io/revision"
	historyAnnotation  = "deployment.kubernetes.io/revision-history"
	desiredAnnotation  = pods.DesiredReplicasAnnotation
	maxAnnotation      = "deployment.kubernetes.io/max-replicas"
)

// Plan is the result of [Decide].
type Plan struct {
	Create   *appsv1.ReplicaSet   // nil: none
	Updates  []Update             // in order
	Delete   []*appsv1.ReplicaSet // beyond the history limit
	Revision string               // of the deployment; "": leave it
	Status   appsv1.DeploymentStatus
	After    time.Duration // look again even if nothing happens; 0: no need
}

// Update is a ReplicaSet to write, with its size before and after.
type Update struct {
	Set      *appsv1.ReplicaSet
	From, To int32
}

// rollout holds the state of one call of [Decide]. Its ReplicaSets are copies.
type rollout struct {
	deployment *appsv1.Deployment
	share      clusterset.Share     // of this cluster; all of a deployment that is not spread
	allSets    []*appsv1.ReplicaSet // oldest first
	newSet     *appsv1.ReplicaSet   // of the current template; nil: none yet
	oldSets    []*appsv1.ReplicaSet // all but newSet
	created    bool                 // newSet does not exist in the API yet
}

// Decide plans the next step of d. The ReplicaSets are scaled to this cluster's share, and the status is that of
// all clusters. oldRun tells whether pods of an older template still run. The arguments stay unchanged.
func Decide(d *appsv1.Deployment, share clusterset.Share, sets []*appsv1.ReplicaSet, oldRun bool, now time.Time) Plan {
	r := newRollout(d, sets)
	r.share = share
	// What has run here goes only when the others have it: a cluster that comes back takes its share pod by pod.
	needed := r.totalReplicas()
	if !share.Unsettled {
		needed -= share.Elsewhere.Available
	}
	r.share.Replicas = max(share.Replicas, min(findScaledSize(sets), needed))
	if d.DeletionTimestamp != nil {
		return Plan{Status: r.computeStatus(nil, now)}
	}
	complete := r.isComplete()
	switch {
	case d.Spec.Paused:
		r.scaleSets()
	case r.isScalingEvent():
		r.updateNewSetMetadata()
		r.scaleSets()
	case d.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType:
		r.recreatePods(oldRun, now)
	default:
		r.ensureNewSet(now)
		r.rollingUpdate()
	}
	var p Plan
	before := map[string]*appsv1.ReplicaSet{}
	for _, s := range sets {
		before[string(s.UID)] = s
	}
	for _, s := range r.allSets {
		was, known := before[string(s.UID)]
		if r.created && s == r.newSet {
			p.Create = s
		} else if known && !equality.Semantic.DeepEqual(was, s) {
			p.Updates = append(p.Updates, Update{Set: s, From: replicasOf(was), To: replicasOf(s)})
		}
	}
	if r.newSet != nil && !d.Spec.Paused {
		p.Revision = r.newSet.Annotations[RevisionAnnotation]
	}
	if complete || d.Spec.Paused {
		p.Delete = r.setsBeyondLimit()
	}
	p.Status = r.computeStatus(sets, now)
	if p.After = r.updateProgressing(&p.Status, now); share.Recheck > 0 && (p.After == 0 || share.Recheck < p.After) {
		p.After = share.Recheck
	}
	return p
}

func newRollout(d *appsv1.Deployment, sets []*appsv1.ReplicaSet) *rollout {
	r := &rollout{deployment: d}
	for _, s := range sets {
		r.allSets = append(r.allSets, s.DeepCopy())
	}
	slices.SortFunc(r.allSets, compareAge)
	r.newSet = findNewReplicaSet(d, r.allSets)
	for _, s := range r.allSets {
		if s != r.newSet {
			r.oldSets = append(r.oldSets, s)
		}
	}
	return r
}

func compareAge(a, b *appsv1.ReplicaSet) int {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
}

// findNewReplicaSet returns the oldest ReplicaSet with the deployment's current
// template, or nil (upstream's name).
func findNewReplicaSet(d *appsv1.Deployment, sets []*appsv1.ReplicaSet) *appsv1.ReplicaSet {
	var best *appsv1.ReplicaSet
	for _, s := range sets {
		if sameTemplate(&s.Spec.Template, &d.Spec.Template) && (best == nil || compareAge(s, best) < 0) {
			best = s
		}
	}
	return best
}

// sameTemplate compares two templates without the pod-template-hash label.
func sameTemplate(a, b *corev1.PodTemplateSpec) bool {
	a, b = a.DeepCopy(), b.DeepCopy()
	delete(a.Labels, appsv1.DefaultDeploymentUniqueLabelKey)
	delete(b.Labels, appsv1.DefaultDeploymentUniqueLabelKey)
	return equality.Semantic.DeepEqual(a, b)
}

// ensureNewSet makes sure that there is a ReplicaSet of the current template,
// with the highest revision.
func (r *rollout) ensureNewSet(now time.Time) {
	if r.newSet != nil {
		r.updateNewSetMetadata()
		return
	}
	d := r.deployment
	template := *d.Spec.Template.DeepCopy()
	hash := pods.Hash(&template, d.Status.CollisionCount)
	template.Labels = withKey(template.Labels, appsv1.DefaultDeploymentUniqueLabelKey, hash)
	selector := d.Spec.Selector.DeepCopy()
	selector.MatchLabels = withKey(selector.MatchLabels, appsv1.DefaultDeploymentUniqueLabelKey, hash)
	zero := int32(0)
	r.newSet = &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{
			Name: d.Name + "-" + hash, Namespace: d.Namespace, Labels: template.Labels,
			Annotations:       map[string]string{},
			OwnerReferences:   []metav1.OwnerReference{*metav1.NewControllerRef(d, appsv1.SchemeGroupVersion.WithKind("Deployment"))},
			CreationTimestamp: metav1.NewTime(now),
		},
		Spec: appsv1.ReplicaSetSpec{
			Replicas: &zero, MinReadySeconds: d.Spec.MinReadySeconds, Selector: selector, Template: template,
		},
	}
	r.created = true
	r.allSets = append(r.allSets, r.newSet)
	r.updateNewSetMetadata()
	r.resizeSet(r.newSet, r.newSetReplicas())
}

// updateNewSetMetadata gives the new ReplicaSet the highest revision, so that a return
// to an old template counts as a new revision, and copies the deployment's
// annotations and minReadySeconds to it.
func (r *rollout) updateNewSetMetadata() {
	if r.newSet == nil {
		return
	}
	top := int64(0)
	for _, s := range r.oldSets {
		top = max(top, revisionOf(s))
	}
	if r.newSet.Annotations == nil {
		r.newSet.Annotations = map[string]string{}
	}
	maps.Copy(r.newSet.Annotations, annotationsToCopy(r.deployment.Annotations))
	if have := revisionOf(r.newSet); have <= top {
		if was := r.newSet.Annotations[RevisionAnnotation]; was != "" {
			history := r.newSet.Annotations[historyAnnotation]
			if history != "" {
				history += ","
			}
			r.newSet.Annotations[historyAnnotation] = history + was
		}
		r.newSet.Annotations[RevisionAnnotation] = strconv.FormatInt(top+1, 10)
	}
	if r.newSet.Spec.MinReadySeconds != r.deployment.Spec.MinReadySeconds {
		r.newSet.Spec.MinReadySeconds = r.deployment.Spec.MinReadySeconds
	}
}

// annotationsToCopy returns the deployment's annotations that its ReplicaSets
// have, too.
func annotationsToCopy(in map[string]string) map[string]string {
	out := map[string]string{}
	for k, v := range in {
		if k != corev1.LastAppliedConfigAnnotation && k != appsv1.DeprecatedRollbackTo &&
			!strings.HasPrefix(k, "deployment.kubernetes.io/") {
			out[k] = v
		}
	}
	return out
}

// setsBeyondLimit returns the old, empty ReplicaSets beyond the history limit,
// lowest revision first.
func (r *rollout) setsBeyondLimit() []*appsv1.ReplicaSet {
	limit := r.deployment.Spec.RevisionHistoryLimit
	if limit == nil {
		return nil
	}
	old := slices.DeleteFunc(slices.Clone(r.oldSets), func(s *appsv1.ReplicaSet) bool { return s.DeletionTimestamp != nil })
	slices.SortStableFunc(old, func(a, b *appsv1.ReplicaSet) int { return cmp.Compare(revisionOf(a), revisionOf(b)) })
	n := len(old) - int(*limit)
	var out []*appsv1.ReplicaSet
	for _, s := range old[:max(0, n)] {
		if replicasOf(s) == 0 && s.Status.Replicas == 0 && s.Generation <= s.Status.ObservedGeneration {
			out = append(out, s)
		}
	}
	return out
}

func revisionOf(s *appsv1.ReplicaSet) int64 {
	n, err := strconv.ParseInt(s.Annotations[RevisionAnnotation], 10, 64)
	if err != nil {
		return 0
	}
	return n
}

func replicasOf(s *appsv1.ReplicaSet) int32 {
	if s == nil || s.Spec.Replicas == nil {
		return 0
	}
	return *s.Spec.Replicas
}

func sumReplicas(sets []*appsv1.ReplicaSet, f func(*appsv1.ReplicaSet) int32) int32 {
	n := int32(0)
	for _, s := range sets {
		n += f(s)
	}
	return n
}

func withKey(m map[string]string, k, v string) map[string]string {
	out := maps.Clone(m)
	if out == nil {
		out = map[string]string{}
	}
	out[k] = v
	return out
}

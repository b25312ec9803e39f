package clusterset

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	api "skein.dev/skein/api/clusterset"
)

// reconcileCopy keeps the copy of a linked mesh's Deployment. A copy is deleted only on the word of the link
// that has made it, or when its namespace no longer accepts it: it may be all that is left of the application.
func (r *reconciler) reconcileCopy(ctx context.Context, key types.NamespacedName, v view) error {
	client := r.kit.Client.AppsV1().Deployments(key.Namespace)
	have, ns := getObject[appsv1.Deployment](r.deployments, key), getObject[corev1.Namespace](r.namespaces, types.NamespacedName{Name: key.Namespace})
	if have == nil || !api.IsSpread(have) {
		r.forgetMissing(key)
	}
	if have == nil {
		for _, origin := range slices.Sorted(maps.Keys(v.entries)) {
			if want := v.buildCopy(key, origin); want != nil && acceptsDeployments(ns, origin) {
				_, err := client.Create(ctx, want, metav1.CreateOptions{})
				return r.reportCopy(want, origin, err)
			}
		}
		return nil
	}
	origin := have.Labels[api.OriginLabel]
	remote, isLinked := v.remotes[origin]
	isItsOwn := strings.HasPrefix(have.Annotations[originAnnotation], remote.ID+"/")
	switch want := v.buildCopy(key, origin); {
	case !isLinked || ns == nil || have.DeletionTimestamp != nil:
		return nil // an original of this mesh, or what a link has left
	case isItsOwn && (!acceptsDeployments(ns, origin) || want == nil && remote.current):
		return deleteObject(ctx, client.Delete, have)
	case want == nil || !acceptsDeployments(ns, origin):
		return nil
	case isItsOwn && !equality.Semantic.DeepEqual(want.Spec.Selector, have.Spec.Selector): // the original was made anew
		return deleteObject(ctx, client.Delete, have)
	default:
		d := have.DeepCopy()
		d.Spec, d.Labels = want.Spec, want.Labels
		maps.DeleteFunc(d.Annotations, func(name, _ string) bool { return !isLocalAnnotation(name) })
		for name, value := range want.Annotations {
			metav1.SetMetaDataAnnotation(&d.ObjectMeta, name, value)
		}
		if equality.Semantic.DeepEqual(d, have) {
			return nil
		}
		_, err := client.Update(ctx, d, metav1.UpdateOptions{})
		return r.reportCopy(have, origin, err)
	}
}

func (r *reconciler) reportCopy(d *appsv1.Deployment, origin string, err error) error {
	if err == nil {
		return nil
	}
	if !isStale(err) {
		r.kit.Recorder.Eventf(d, nil, corev1.EventTypeWarning, "FailedCopy", "Copy", "Cannot write the copy of cluster %s's Deployment: %.900v", origin, err)
	}
	return fmt.Errorf("write copy of the Deployment of %s: %w", origin, err)
}

// buildCopy returns the copy that a mesh asks for, nil if it asks for none or has no quorum: then what it says may
// be older than the copy.
func (v view) buildCopy(key types.NamespacedName, origin string) *appsv1.Deployment {
	w := v.entries[origin].Workload
	if w == nil || w.Original == nil || !v.remotes[origin].current {
		return nil
	}
	d := w.Original.DeepCopy()
	d.Namespace, d.Name = key.Namespace, key.Name
	maps.DeleteFunc(d.Annotations, func(name, _ string) bool { return isLocalAnnotation(name) })
	metav1.SetMetaDataLabel(&d.ObjectMeta, api.OriginLabel, origin)
	metav1.SetMetaDataAnnotation(&d.ObjectMeta, originAnnotation, v.remotes[origin].ID+"/"+strconv.FormatInt(w.Generation, 10))
	return d
}

// takeoverAfter is how long a mesh keeps its share of a Deployment while it is out of reach, has no quorum, or
// has no copy. A restart of its daemons takes less.
const takeoverAfter = 10 * time.Second

// settleAfter is how long a mesh that is back may count pods that it had before it was lost.
const settleAfter = 30 * time.Second

// FindShare implements api.Spreader.
func (m *Importer) FindShare(d *appsv1.Deployment) (share api.Share, known bool) {
	v, settled := m.viewItem(item{deploymentKind, keyOf(d)})
	if !settled {
		return share, false
	}
	total := ptr.Deref(d.Spec.Replicas, 1)
	weights, err := api.ParseWeights(d.Annotations[api.ClustersAnnotation])
	if err != nil || len(v.remotes) == 0 {
		m.warnOfAbsence(d, "This cluster is not linked to any other, so it runs all replicas: see `skein link list`")
		return api.Share{Replicas: total}, true
	}
	origin, generation := readOrigin(d, v.self)
	recheckIn := func(left time.Duration) { share.Recheck = min(cmp.Or(share.Recheck, left), left) }
	for name := range weights {
		if name == v.self {
			continue
		}
		w, r := v.entries[name].Workload, v.remotes[name]
		if w != nil && r.current {
			m.noteMissing(d, name, false)
			addCounts(&share.Elsewhere, w, origin, generation)
			if left := settleAfter - time.Since(r.returned); left > 0 {
				share.Unsettled = true
				recheckIn(left)
			}
			continue
		}
		if slices.Contains(v.withholding, name) { // it runs its share, of which nothing is known
			share.Unsettled = true
			continue
		}
		since, why := m.explainAbsence(d, name, v)
		if left := takeoverAfter - time.Since(since); left > 0 {
			if recheckIn(left); w != nil { // it may only elect a leader, or count pods of machines that it has lost
				share.Unsettled = true
				addCounts(&share.Elsewhere, w, origin, generation)
			}
			continue
		}
		m.warnOfAbsence(d, fmt.Sprintf("Cluster %s %s; the other clusters take over its replicas", name, why))
		delete(weights, name)
	}
	share.Replicas = weights.Divide(total)[v.self]
	return share, true
}

// addCounts adds the pods of another mesh. They are updated if it has the original's generation, or an original of its own.
func addCounts(sum *api.Counts, w *workload, origin string, generation int64) {
	sum.Replicas += w.Counts.Replicas
	sum.Ready += w.Counts.Ready
	sum.Available += w.Counts.Available
	if w.Origin != origin || w.Generation == generation {
		sum.Updated += w.Counts.Updated
	}
}

// explainAbsence returns since when and why the mesh of that name has not run its share of d.
func (m *Importer) explainAbsence(d *appsv1.Deployment, name string, v view) (since time.Time, why string) {
	r, isLinked := v.remotes[name]
	since = m.noteMissing(d, name, r.current)
	switch {
	case !isLinked:
		return time.Time{}, "is not linked to this one"
	case slices.Contains(v.lost, name):
		return r.lastCurrent, "is unreachable"
	case !r.current:
		return r.lastCurrent, "has no quorum"
	}
	origin, _ := readOrigin(d, v.self)
	return since, fmt.Sprintf("has no copy: in that cluster, namespace %s needs the annotation %s=%s and must have no other Deployment with this name; see its events", d.Namespace, api.AcceptAnnotation, origin)
}

// noteMissing notes whether a mesh that could have a copy of d has none, and returns since when.
func (m *Importer) noteMissing(d *appsv1.Deployment, name string, isMissing bool) time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	key := keyOf(d)
	if !isMissing {
		delete(m.missing[key], name)
		return time.Time{}
	}
	if m.missing[key] == nil {
		m.missing[key] = map[string]time.Time{}
	}
	if m.missing[key][name].IsZero() {
		m.missing[key][name] = time.Now()
	}
	return m.missing[key][name]
}

func (m *Importer) forgetMissing(key types.NamespacedName) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.missing, key)
}

// warnOfAbsence records an Event. The recorder counts those that repeat, and thins them out.
func (m *Importer) warnOfAbsence(d *appsv1.Deployment, message string) {
	m.kit.Recorder.Eventf(d, nil, corev1.EventTypeWarning, "ClusterAbsent", "Spread", "%s", message)
}

// WatchShares implements api.Spreader.
func (m *Importer) WatchShares(ctx context.Context, changed func(types.NamespacedName)) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-m.shares.Wake():
		}
		for key := range m.shares.Take() {
			changed(key)
		}
	}
}

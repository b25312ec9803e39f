package decide

import (
	"crypto/sha256"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// revisionLabels returns the labels that differ among pods of one workload.
func revisionLabels() []string {
	return []string{
		"pod-template-hash", "controller-revision-hash", "pod-template-generation",
		"statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index", "batch.kubernetes.io/job-completion-index",
	}
}

// groupLabels returns the pod's labels without revisionLabels.
func groupLabels(p *corev1.Pod) labels.Set {
	l := maps.Clone(p.Labels)
	for _, k := range revisionLabels() {
		delete(l, k)
	}
	return l
}

// groupOf returns the name of the pod's group: pods of one namespace with the
// same labels, or without labels those of one controller.
func groupOf(p *corev1.Pod) string {
	l := groupLabels(p)
	if len(l) == 0 {
		if ref := metav1.GetControllerOfNoCopy(p); ref != nil {
			return shortenKey(p.Namespace + " of " + string(ref.UID))
		}
		return ""
	}
	return shortenKey(p.Namespace + " with " + l.String()) // sorted by key
}

// shortenKey returns a short text itself, and the SHA-256 of a longer one: users choose how long keys of maps would be.
func shortenKey(text string) string {
	if len(text) < sha256.Size {
		return text
	}
	sum := sha256.Sum256([]byte(text))
	return string(sum[:])
}

// groupIndex has the groups of bound pods, by name and by each of their labels.
type groupIndex struct {
	byName  map[string]*replicaGroup
	byLabel map[namespacedLabel]map[string]bool
}

type namespacedLabel struct{ namespace, key, value string }

type replicaGroup struct {
	labels labels.Set
	pods   int
}

func newGroupIndex() groupIndex {
	return groupIndex{map[string]*replicaGroup{}, map[namespacedLabel]map[string]bool{}}
}

func (x groupIndex) countPod(p *PodInfo, sign int) {
	g := x.byName[p.Group]
	if g == nil {
		g = &replicaGroup{labels: groupLabels(p.Object)}
		x.byName[p.Group] = g
		for key, value := range g.labels {
			l := namespacedLabel{p.Object.Namespace, key, value}
			if x.byLabel[l] == nil {
				x.byLabel[l] = map[string]bool{}
			}
			x.byLabel[l][p.Group] = true
		}
	}
	if g.pods += sign; g.pods > 0 {
		return
	}
	delete(x.byName, p.Group)
	for key, value := range g.labels {
		l := namespacedLabel{p.Object.Namespace, key, value}
		if delete(x.byLabel[l], p.Group); len(x.byLabel[l]) == 0 {
			delete(x.byLabel, l)
		}
	}
}

// GroupsMatching returns the groups of bound pods in a namespace that have these labels, sorted.
func (c *Cluster) GroupsMatching(namespace string, selector labels.Set) (all []string) {
	var fewest map[string]bool
	for key, value := range selector {
		have := c.groups.byLabel[namespacedLabel{namespace, key, value}]
		if have == nil {
			return nil
		}
		if fewest == nil || len(have) < len(fewest) {
			fewest = have
		}
	}
	for name := range fewest {
		if labels.ValidatedSetSelector(selector).Matches(c.groups.byName[name].labels) {
			all = append(all, name)
		}
	}
	slices.Sort(all)
	return all
}

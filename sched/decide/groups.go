package decide

import (
	"maps"
	"strings"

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
			return string(ref.UID)
		}
		return ""
	}
	var b strings.Builder
	b.WriteString(p.Namespace)
	b.WriteString("\x00")
	b.WriteString(l.String()) // sorted by key
	return b.String()
}

// groupIndex counts the bound pods of each group, by namespace and name of the
// group.
type groupIndex map[string]map[string]*replicaGroup

type replicaGroup struct {
	labels labels.Set
	pods   int
}

func (x groupIndex) countPod(p *PodInfo, sign int) {
	ns := p.Object.Namespace
	g := x[ns][p.Group]
	if g == nil {
		if x[ns] == nil {
			x[ns] = map[string]*replicaGroup{}
		}
		g = &replicaGroup{labels: groupLabels(p.Object)}
		x[ns][p.Group] = g
	}
	if g.pods += sign; g.pods > 0 {
		return
	}
	if delete(x[ns], p.Group); len(x[ns]) == 0 {
		delete(x, ns)
	}
}

// GroupsMatching returns the groups of bound pods in a namespace that the
// selector matches.
func (c *Cluster) GroupsMatching(namespace string, selector labels.Selector) []string {
	var out []string
	for name, g := range c.groups[namespace] {
		if selector.Matches(g.labels) {
			out = append(out, name)
		}
	}
	return out
}

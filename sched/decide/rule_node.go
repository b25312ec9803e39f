package decide

import (
	"maps"
	"slices"
	"unique"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
)

// nodeNameFilter refuses all nodes but the one that the pod names.
func nodeNameFilter(_ *Snapshot, p *PodInfo) filter {
	name := p.Object.Spec.NodeName
	if name == "" {
		return nil
	}
	why := oneReason(ReasonName)
	return func(n *Node) []string {
		if n.Name == name {
			return nil
		}
		return why
	}
}

// unschedulableFilter refuses cordoned nodes, unless the pod tolerates their
// taint.
func unschedulableFilter(_ *Snapshot, p *PodInfo) filter {
	why := oneReason(ReasonUnschedulable)
	tolerated := toleratesTaint(p.Object.Spec.Tolerations, &corev1.Taint{
		Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule,
	})
	return func(n *Node) []string {
		if n.unschedulable && !tolerated {
			return why
		}
		return nil
	}
}

// namedNodesFilter refuses the nodes that a pod's affinity excludes by their names, before any other
// rule does: the message for a DaemonSet's pod then has the reasons of its own node alone.
// Upstream does that in the PreFilter of NodeAffinity.
func namedNodesFilter(_ *Snapshot, p *PodInfo) filter {
	names := findNamedNodes(p.Object)
	if names == nil {
		return nil
	}
	why := oneReason(ReasonNotNamed)
	if len(names) == 0 {
		why = oneReason(ReasonNamesConflict)
	}
	return func(n *Node) []string {
		if names.Has(n.Name) {
			return nil
		}
		return why
	}
}

// findNamedNodes returns the only nodes that the matchFields of the pod's required affinity allow;
// nil if there is a term that names none.
func findNamedNodes(p *corev1.Pod) (all sets.Set[string]) {
	a := p.Spec.Affinity
	if a == nil || a.NodeAffinity == nil || a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution == nil {
		return nil
	}
	for _, term := range a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
		var ofTerm sets.Set[string]
		for _, r := range term.MatchFields {
			switch {
			case r.Key != metav1.ObjectNameField || r.Operator != corev1.NodeSelectorOpIn:
			case ofTerm == nil:
				ofTerm = sets.New(r.Values...)
			default:
				ofTerm = ofTerm.Intersection(sets.New(r.Values...))
			}
		}
		if ofTerm == nil {
			return nil
		}
		if all == nil {
			all = sets.New[string]()
		}
		maps.Copy(all, ofTerm)
	}
	return all
}

// nodeAffinityFilter refuses nodes outside the pod's selector and required
// affinity, or outside that of its profile.
func nodeAffinityFilter(_ *Snapshot, p *PodInfo) filter {
	added := p.profile().RequiredNodes
	if !p.hasNodeAffinity && added == nil {
		return nil
	}
	why, enforced := oneReason(ReasonAffinity), oneReason(ReasonAddedAffinity)
	return func(n *Node) []string {
		if added != nil && !added.Match(n.Object) {
			return enforced
		}
		if !p.selectsNode(n) {
			return why
		}
		return nil
	}
}

// internedLabel is a label's key and value. Two are compared as pointers are, without a visit to their memory.
type internedLabel = unique.Handle[[2]string]

func internLabels(all map[string]string) (interned []internedLabel) {
	for key, value := range all {
		interned = append(interned, unique.Make([2]string{key, value}))
	}
	return interned
}

// selectsNode reports whether the node matches the pod's node selector and required node affinity.
func (p *PodInfo) selectsNode(n *Node) bool {
	for _, label := range p.nodeSelector {
		if !slices.Contains(n.labels, label) {
			return false
		}
	}
	ok, err := p.requiredNodes.Match(n.Object)
	return ok && err == nil
}

// hostPortFilter refuses nodes where another pod has one of the host ports.
func hostPortFilter(_ *Snapshot, p *PodInfo) filter {
	if len(p.ports) == 0 {
		return nil
	}
	why := oneReason(ReasonPorts)
	return func(n *Node) []string {
		for _, taken := range n.ports {
			if slices.ContainsFunc(p.ports, taken.conflictsWith) {
				return why
			}
		}
		return nil
	}
}

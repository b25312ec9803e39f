package decide

import (
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// spreadConstraint is a topology spread constraint with its counts for one pod.
type spreadConstraint struct {
	*corev1.TopologySpreadConstraint
	selector  labels.Selector
	selfMatch int            // 1 if the constraint's selector matches the pod itself
	podsIn    map[string]int // matching pods per domain
	minDomain string         // the domain with the fewest pods
	secondMin int            // the fewest pods in any other domain
}

// listSpreadConstraints returns the pod's constraints. A replica that has none, of a Service or of a
// controller that keeps replicas, gets those of its profile, for the pods with its labels.
func (p *PodInfo) listSpreadConstraints() []corev1.TopologySpreadConstraint {
	own, defaults := p.Object.Spec.TopologySpreadConstraints, p.profile().DefaultConstraints
	if len(own) > 0 || len(defaults) == 0 {
		return own
	}
	owner, shared := metav1.GetControllerOfNoCopy(p.Object), groupLabels(p.Object)
	isReplica := len(p.ServiceGroups) > 0 || owner != nil && slices.Contains([]string{"ReplicaSet", "ReplicationController", "StatefulSet"}, owner.Kind)
	if !isReplica || len(shared) == 0 {
		return nil
	}
	defaults = slices.Clone(defaults)
	for i := range defaults {
		defaults[i].LabelSelector = &metav1.LabelSelector{MatchLabels: shared}
	}
	return defaults
}

// newSpreadConstraints parses the pod's constraints with this whenUnsatisfiable
// and counts the pods that they select.
func newSpreadConstraints(s *Snapshot, p *PodInfo, when corev1.UnsatisfiableConstraintAction) []spreadConstraint {
	var out []spreadConstraint
	all := p.listSpreadConstraints()
	for i := range all {
		c := &all[i]
		if c.WhenUnsatisfiable != when {
			continue
		}
		sel := selectorOf(c.LabelSelector)
		for _, k := range c.MatchLabelKeys {
			if v, ok := p.Object.Labels[k]; ok {
				if req, err := labels.NewRequirement(k, "in", []string{v}); err == nil {
					sel = sel.Add(*req)
				}
			}
		}
		x := spreadConstraint{TopologySpreadConstraint: c, selector: sel, podsIn: map[string]int{}}
		if sel.Matches(labels.Set(p.Object.Labels)) {
			x.selfMatch = 1
		}
		out = append(out, x)
	}
	for i := range out {
		out[i].countPods(s, p, out)
	}
	return out
}

// countPods counts over the eligible nodes: those with the keys of all
// constraints that the pod's node affinity and, if the constraint says so, its
// tolerations allow.
func (c *spreadConstraint) countPods(s *Snapshot, p *PodInfo, all []spreadConstraint) {
	for _, n := range s.nodes {
		if !hasTopologyKeys(n, all) || !c.countsNode(n, p) {
			continue
		}
		v := n.Object.Labels[c.TopologyKey]
		c.podsIn[v] += 0 // the domain exists even without pods
		c.podsIn[v] += c.countMatchingPods(n, p)
	}
	c.secondMin = math.MaxInt
	lowest := math.MaxInt
	for v, pods := range c.podsIn {
		if pods < lowest {
			c.minDomain, lowest, c.secondMin = v, pods, lowest
		} else {
			c.secondMin = min(c.secondMin, pods)
		}
	}
}

// countMatchingPods counts the pods on the node that the constraint selects.
func (c *spreadConstraint) countMatchingPods(n *Node, p *PodInfo) int {
	pods := 0
	for _, other := range n.pods {
		o := other.Object
		if o.Namespace == p.Object.Namespace && o.DeletionTimestamp == nil && c.selector.Matches(labels.Set(o.Labels)) {
			pods++
		}
	}
	return pods
}

// countsNode reports whether the constraint's inclusion policies let the node
// count.
func (c *spreadConstraint) countsNode(n *Node, p *PodInfo) bool {
	if c.NodeAffinityPolicy == nil || *c.NodeAffinityPolicy == corev1.NodeInclusionPolicyHonor {
		if ok, err := p.requiredNodes.Match(n.Object); err != nil || !ok {
			return false
		}
	}
	if c.NodeTaintsPolicy != nil && *c.NodeTaintsPolicy == corev1.NodeInclusionPolicyHonor {
		return taintFilter(nil, p)(n) == nil
	}
	return true
}

// hasTopologyKeys reports whether the node has the label of every constraint.
func hasTopologyKeys(n *Node, all []spreadConstraint) bool {
	for i := range all {
		if _, ok := n.Object.Labels[all[i].TopologyKey]; !ok {
			return false
		}
	}
	return true
}

// skewWith returns the skew if the pod ran on the node: its domain's pods less
// those of the emptiest domain. With fewer domains than minDomains the missing
// ones count as empty.
func (c *spreadConstraint) skewWith(n *Node, p *PodInfo, all []spreadConstraint) int {
	v := n.Object.Labels[c.TopologyKey]
	here, known := c.podsIn[v]
	if n.original != nil && known && hasTopologyKeys(n, all) && c.countsNode(n, p) {
		here += c.countMatchingPods(n, p) - c.countMatchingPods(n.original, p)
	}
	lowest := c.podsIn[c.minDomain]
	if v == c.minDomain {
		lowest = c.secondMin
	}
	if known {
		lowest = min(lowest, here)
	}
	if len(c.podsIn) == 0 || (c.MinDomains != nil && len(c.podsIn) < int(*c.MinDomains)) {
		lowest = 0
	}
	return here + c.selfMatch - lowest
}

// topologySpreadFilter refuses nodes where the skew would exceed a constraint's
// maximum.
func topologySpreadFilter(s *Snapshot, p *PodInfo) filter {
	all := newSpreadConstraints(s, p, corev1.DoNotSchedule)
	if len(all) == 0 {
		return nil
	}
	missing, skewed := oneReason(ReasonSpreadLabel), oneReason(ReasonSpread)
	return func(n *Node) []string {
		for i := range all {
			c := &all[i]
			if _, ok := n.Object.Labels[c.TopologyKey]; !ok {
				return missing
			}
			if c.skewWith(n, p, all) > int(c.MaxSkew) {
				return skewed
			}
		}
		return nil
	}
}

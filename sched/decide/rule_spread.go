package decide

import (
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"
)

// spreadConstraint is a topology spread constraint with its counts for one pod.
type spreadConstraint struct {
	*corev1.TopologySpreadConstraint
	selector             labels.Selector
	demanded             labelHashes   // by the selector
	selfMatch            int           // 1 if the constraint's selector matches the pod itself
	domains              *domainCounts // the nodes that count
	pods                 *domainCounts // the matching pods on them
	lowest, secondLowest int           // the pods of the two emptiest domains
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
		x := spreadConstraint{TopologySpreadConstraint: c, selector: sel, demanded: hashDemanded(sel)}
		if sel.Matches(labels.Set(p.Object.Labels)) {
			x.selfMatch = 1
		}
		out = append(out, x)
	}
	if len(out) == 0 {
		return nil
	}
	eligible := signEligible(p, out)
	for i := range out {
		out[i].countPods(s, p, out, eligible)
	}
	return out
}

// signEligible returns a short text that differs if the nodes that count for the constraints may.
func signEligible(p *PodInfo, all []spreadConstraint) string {
	eligible := corev1.PodSpec{NodeSelector: p.Object.Spec.NodeSelector, Tolerations: p.Object.Spec.Tolerations}
	if a := p.Object.Spec.Affinity; a != nil {
		eligible.Affinity = &corev1.Affinity{NodeAffinity: a.NodeAffinity}
	}
	for i := range all {
		eligible.TopologySpreadConstraints = append(eligible.TopologySpreadConstraints, corev1.TopologySpreadConstraint{TopologyKey: all[i].TopologyKey})
	}
	return shortenKey(encodeSignature(&eligible))
}

// countPods counts over the eligible nodes: those with the keys of all
// constraints that the pod's node affinity and, if the constraint says so, its
// tolerations allow.
func (c *spreadConstraint) countPods(s *Snapshot, p *PodInfo, all []spreadConstraint, eligible string) {
	nodes := eligible + encodeSignature(&corev1.TopologySpreadConstraint{TopologyKey: c.TopologyKey, NodeAffinityPolicy: c.NodeAffinityPolicy, NodeTaintsPolicy: c.NodeTaintsPolicy})
	c.domains = s.countDomains(signature{"spread domains", nodes}, func(sum *domainCounts, n *Node, sign int) {
		if hasTopologyKeys(n, all) && c.countsNode(n, p) {
			sum.addAtNode(n, c.TopologyKey, sign)
		}
	})
	pods := p.Object.Namespace + "\n" + c.selector.String() + "\n" + nodes
	c.pods = s.countDomains(signature{"spread pods", pods}, func(sum *domainCounts, n *Node, sign int) {
		if matching := c.countMatchingPods(n, p); matching > 0 && hasTopologyKeys(n, all) && c.countsNode(n, p) {
			sum.addAtNode(n, c.TopologyKey, sign*matching)
		}
	})
}

// findEmptiest notes how many pods the two emptiest domains have.
func (c *spreadConstraint) findEmptiest() {
	empty := len(c.domains.byDomain) - len(c.pods.byDomain)
	if empty >= 2 {
		return
	}
	if c.lowest, c.secondLowest = math.MaxInt, math.MaxInt; empty == 1 {
		c.lowest = 0
	}
	for _, pods := range c.pods.byDomain {
		c.lowest, c.secondLowest = min(c.lowest, pods), min(c.secondLowest, max(c.lowest, pods))
	}
}

// countMatchingPods counts the pods on the node that the constraint selects. An empty selector counts none, as upstream has it.
func (c *spreadConstraint) countMatchingPods(n *Node, p *PodInfo) int {
	if !n.labelBits.mayHave(c.demanded) || c.selector.Empty() {
		return 0
	}
	pods := 0
	for _, other := range n.pods {
		if !other.labelMask.mayHave(c.demanded) {
			continue
		}
		if o := other.Object; o.Namespace == p.Object.Namespace && o.DeletionTimestamp == nil && c.selector.Matches(labels.Set(o.Labels)) {
			pods++
		}
	}
	return pods
}

// countsNode reports whether the constraint's inclusion policies let the node
// count.
func (c *spreadConstraint) countsNode(n *Node, p *PodInfo) bool {
	if c.NodeAffinityPolicy == nil || *c.NodeAffinityPolicy == corev1.NodeInclusionPolicyHonor {
		if !p.selectsNode(n) {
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
		if _, ok := n.findLabel(all[i].TopologyKey); !ok {
			return false
		}
	}
	return true
}

// skewWith returns the skew if the pod ran on the node: its domain's pods less
// those of the emptiest domain. With fewer domains than minDomains the missing
// ones count as empty.
func (c *spreadConstraint) skewWith(n *Node, p *PodInfo, all []spreadConstraint) int {
	here, lowest := c.pods.sumAtNode(n), c.lowest
	if n.original != nil && hasTopologyKeys(n, all) && c.countsNode(n, p) {
		if here == lowest {
			lowest = c.secondLowest
		}
		here += c.countMatchingPods(n, p) - c.countMatchingPods(n.original, p)
		lowest = min(lowest, here)
	}
	if len(c.domains.byDomain) < int(ptr.Deref(c.MinDomains, 1)) {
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
	for i := range all {
		all[i].findEmptiest()
	}
	missing, skewed := oneReason(ReasonSpreadLabel), oneReason(ReasonSpread)
	return func(n *Node) []string {
		for i := range all {
			c := &all[i]
			if _, ok := n.findLabel(c.TopologyKey); !ok {
				return missing
			}
			if c.skewWith(n, p, all) > int(c.MaxSkew) {
				return skewed
			}
		}
		return nil
	}
}

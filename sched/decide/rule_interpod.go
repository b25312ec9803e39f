package decide

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// affinityTerm is a parsed inter-pod affinity term.
type affinityTerm struct {
	selector   labels.Selector
	demanded   labelHashes // by the selector
	key        string      // topology key
	namespaces []string    // any of these, or
	nsSelector labels.Selector
}

// weightedTerm is a preferred term; a negative weight is anti-affinity.
type weightedTerm struct {
	affinityTerm
	weight int64
}

func (p *PodInfo) parseInterPodAffinity(a *corev1.Affinity) {
	if pa := a.PodAffinity; pa != nil {
		p.affinity = p.parseTerms(pa.RequiredDuringSchedulingIgnoredDuringExecution)
		p.addPreferredTerms(pa.PreferredDuringSchedulingIgnoredDuringExecution, 1)
	}
	if pa := a.PodAntiAffinity; pa != nil {
		p.antiAffinity = p.parseTerms(pa.RequiredDuringSchedulingIgnoredDuringExecution)
		p.addPreferredTerms(pa.PreferredDuringSchedulingIgnoredDuringExecution, -1)
	}
}

func (p *PodInfo) parseTerms(in []corev1.PodAffinityTerm) []affinityTerm {
	out := make([]affinityTerm, 0, len(in))
	for i := range in {
		out = append(out, p.parseTerm(&in[i]))
	}
	return out
}

func (p *PodInfo) addPreferredTerms(in []corev1.WeightedPodAffinityTerm, sign int64) {
	for i := range in {
		p.preferredTerms = append(p.preferredTerms, weightedTerm{affinityTerm: p.parseTerm(&in[i].PodAffinityTerm), weight: sign * int64(in[i].Weight)})
	}
}

func (p *PodInfo) parseTerm(t *corev1.PodAffinityTerm) affinityTerm {
	out := affinityTerm{key: t.TopologyKey, namespaces: t.Namespaces, selector: selectorOf(t.LabelSelector)}
	if out.demanded = hashDemanded(out.selector); t.NamespaceSelector != nil {
		out.nsSelector = selectorOf(t.NamespaceSelector)
	} else if len(t.Namespaces) == 0 {
		out.namespaces = []string{p.Object.Namespace}
	}
	return out
}

// selectorOf parses a selector; one that is nil or malformed matches nothing.
func selectorOf(s *metav1.LabelSelector) labels.Selector {
	sel, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return labels.Nothing()
	}
	return sel
}

// hasAffinityTerms reports whether other pods must be compared with p's terms
// once p is bound.
func (p *PodInfo) hasAffinityTerms() bool {
	return len(p.antiAffinity) > 0 || len(p.preferredTerms) > 0 || len(p.affinity) > 0
}

func (t *affinityTerm) matchesPod(s *Snapshot, p *PodInfo) bool {
	if !p.labelMask.mayHave(t.demanded) {
		return false
	}
	in := slices.Contains(t.namespaces, p.Object.Namespace) ||
		(t.nsSelector != nil && t.nsSelector.Matches(s.namespaces[p.Object.Namespace]))
	return in && t.selector.Matches(labels.Set(p.Object.Labels))
}

func matchesAllTerms(terms []affinityTerm, s *Snapshot, p *PodInfo) bool {
	for i := range terms {
		if !terms[i].matchesPod(s, p) {
			return false
		}
	}
	return true
}

// signTerms returns the signature of a count that goes by p's own terms.
func (p *PodInfo) signTerms(kind string) signature {
	a := p.Object.Spec.Affinity
	return signature{kind, p.Object.Namespace + "/" + encodeSignature(&corev1.Affinity{PodAffinity: a.PodAffinity, PodAntiAffinity: a.PodAntiAffinity})}
}

// signLabels returns the signature of a count that goes by the terms of other pods that match p.
func (p *PodInfo) signLabels(kind string) signature {
	return signature{kind, p.Object.Namespace + "/" + labels.Set(p.Object.Labels).String()}
}

// podCounter adds to c sign times what a pod on the node contributes.
type podCounter func(c *domainCounts, n *Node, other *PodInfo, sign int)

func (count podCounter) countAll(c *domainCounts, n *Node, sign int) {
	for _, other := range n.pods {
		count(c, n, other, sign)
	}
}

// countMatching returns countAll for a counter to which only pods contribute that match one of the terms.
func (count podCounter) countMatching(terms []affinityTerm) nodeCounter {
	return func(c *domainCounts, n *Node, sign int) {
		if slices.ContainsFunc(terms, func(t affinityTerm) bool { return n.labelBits.mayHave(t.demanded) }) {
			count.countAll(c, n, sign)
		}
	}
}

// countWithTerms is countAll for a counter to which only pods with terms contribute.
func (count podCounter) countWithTerms(c *domainCounts, n *Node, sign int) {
	if n.podsWithTerms > 0 {
		count.countAll(c, n, sign)
	}
}

// interPodFilter refuses nodes where p's own terms do not hold, or where a bound
// pod's anti-affinity matches p.
func interPodFilter(s *Snapshot, p *PodInfo) filter {
	all := slices.DeleteFunc([]filter{newAffinityFilter(s, p), newAntiAffinityFilter(s, p), newRepelledFilter(s, p)}, func(f filter) bool { return f == nil })
	if len(all) == 0 {
		return nil
	}
	return func(n *Node) []string {
		for _, f := range all {
			if why := f(n); why != nil {
				return why
			}
		}
		return nil
	}
}

// newAffinityFilter refuses nodes whose domains lack a pod that matches all of p's affinity terms.
func newAffinityFilter(s *Snapshot, p *PodInfo) filter {
	if len(p.affinity) == 0 {
		return nil
	}
	count := podCounter(func(c *domainCounts, n *Node, other *PodInfo, sign int) {
		if matchesAllTerms(p.affinity, s, other) {
			for i := range p.affinity {
				c.addAtNode(n, p.affinity[i].key, sign)
			}
		}
	}).countMatching(p.affinity)
	counts, joinsItself, why := s.countDomains(p.signTerms("affinity"), count), matchesAllTerms(p.affinity, s, p), oneReason(ReasonPodAffinity)
	return func(n *Node) []string {
		moved := count.countDifference(n)
		first := joinsItself && counts.total+moved.total == 0 // it has no pod to join
		for i := range p.affinity {
			v, ok := n.findLabel(p.affinity[i].key)
			if at := (topologyDomain{p.affinity[i].key, v}); !ok || !first && counts.byDomain[at]+moved.byDomain[at] == 0 {
				return why
			}
		}
		return nil
	}
}

// newAntiAffinityFilter refuses nodes whose domains have a pod that matches an anti-affinity term of p.
func newAntiAffinityFilter(s *Snapshot, p *PodInfo) filter {
	if len(p.antiAffinity) == 0 {
		return nil
	}
	return refuseOccupied(s, p.signTerms("anti-affinity"), ReasonPodAnti, podCounter(func(c *domainCounts, n *Node, other *PodInfo, sign int) {
		for i := range p.antiAffinity {
			if p.antiAffinity[i].matchesPod(s, other) {
				c.addAtNode(n, p.antiAffinity[i].key, sign)
			}
		}
	}).countMatching(p.antiAffinity))
}

// newRepelledFilter refuses nodes whose domains have a pod with an anti-affinity term that matches p.
func newRepelledFilter(s *Snapshot, p *PodInfo) filter {
	if s.podsWithTerms == 0 && !s.hasNominations {
		return nil
	}
	return refuseOccupied(s, p.signLabels("repelled"), ReasonPodAntiByOther, podCounter(func(c *domainCounts, n *Node, other *PodInfo, sign int) {
		for i := range other.antiAffinity {
			if other.antiAffinity[i].matchesPod(s, p) {
				c.addAtNode(n, other.antiAffinity[i].key, sign)
			}
		}
	}).countWithTerms)
}

// refuseOccupied returns a filter that refuses nodes in whose domains something is counted.
func refuseOccupied(s *Snapshot, sig signature, reason string, count nodeCounter) filter {
	counts, why := s.countDomains(sig, count), oneReason(reason)
	return func(n *Node) []string {
		if counts.sumAtNode(n)+count.countDifference(n).total > 0 {
			return why
		}
		return nil
	}
}

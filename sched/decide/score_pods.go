package decide

import (
	"math"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// scoreGroupSpread prefers zones, and within them nodes, with few replicas of
// the pod's groups, so that the loss of a machine takes few of them. Pods with
// topology spread constraints are spread by these alone. Against a pod's own
// preferences it counts half, about as upstream's default constraints do.
func scoreGroupSpread(s *Snapshot, p *PodInfo, nodes []*Node, out []int64) bool {
	groups := p.spreadGroups()
	if len(groups) == 0 || len(p.Object.Spec.TopologySpreadConstraints) > 0 || p.profile().DefaultConstraints != nil {
		return false
	}
	countPods := newGroupCounter(groups)
	counts := s.countDomains(signature{"groups", strings.Join(groups, "\n")}, func(c *domainCounts, n *Node, sign int) {
		c.addToDomain(topologyDomain{value: n.Zone}, sign*countPods(n))
	})
	if counts.total == 0 {
		return false
	}
	most, mostZone, inZone := 0, 0, make([]int, len(nodes))
	byZone := make(map[string]int, len(counts.byDomain))
	for at, pods := range counts.byDomain {
		byZone[at.value] = pods
	}
	for i, n := range nodes {
		if inZone[i] = byZone[n.Zone]; inZone[i] > 0 {
			out[i] = int64(countPods(n))
		}
		most, mostZone = max(most, int(out[i])), max(mostZone, inZone[i])
	}
	top := int64(maxScore)
	if p.preferredNodes != nil || len(p.preferredTerms) > 0 {
		top /= 2
	}
	for i := range nodes {
		byNode := top * (int64(most) - out[i]) / int64(max(most, 1))
		if s.zoneCount < 2 {
			out[i] = byNode
			continue
		}
		out[i] = (byNode + 2*(top*int64(mostZone-inZone[i])/int64(max(mostZone, 1)))) / 3
	}
	return true
}

// spreadGroups returns the groups of pods that p is spread with.
func (p *PodInfo) spreadGroups() []string {
	if p.Group == "" || slices.Contains(p.ServiceGroups, p.Group) {
		return p.ServiceGroups
	}
	return append(slices.Clone(p.ServiceGroups), p.Group)
}

// newGroupCounter returns a function that counts a node's pods of the groups.
func newGroupCounter(groups []string) func(*Node) int {
	hashes := make(labelHashes, len(groups))
	for i, g := range groups {
		hashes[i] = hashLabel("", g)
	}
	return func(n *Node) (pods int) {
		for i, g := range groups {
			if n.labelBits.mayHave(hashes[i : i+1]) {
				pods += n.groups[g]
			}
		}
		return pods
	}
}

// scoreTopologySpread prefers nodes that keep the skew of ScheduleAnyway
// constraints low. A node that lacks one of their keys scores 0.
func scoreTopologySpread(s *Snapshot, p *PodInfo, nodes []*Node, out []int64) bool {
	all := newSpreadConstraints(s, p, corev1.ScheduleAnyway)
	if len(all) == 0 {
		return false
	}
	lowest, highest := int64(math.MaxInt64), int64(0)
	for i, n := range nodes {
		if !hasTopologyKeys(n, all) {
			out[i] = -1
			continue
		}
		sum := 0.0
		for j := range all {
			c := &all[j]
			// Where there are many domains each has few pods: without the
			// weight, zones would always outvote host names.
			sum += float64(c.pods.sumAtNode(n))*math.Log(float64(len(c.domains.byDomain)+2)) + float64(c.MaxSkew-1)
		}
		out[i] = int64(sum * 100)
		lowest, highest = min(lowest, out[i]), max(highest, out[i])
	}
	for i, crowded := range out {
		if out[i] = 0; crowded >= 0 {
			out[i] = maxScore - maxScore*(crowded-lowest)/max(highest, 1)
		}
	}
	return true
}

// scoreInterPodAffinity prefers nodes by the pod's preferred terms and by those
// of bound pods that match it. A required affinity term of a bound pod counts as
// one of weight 1, or as the profile says.
func scoreInterPodAffinity(s *Snapshot, p *PodInfo, nodes []*Node, out []int64) bool {
	if len(p.preferredTerms) == 0 && (s.podsWithTerms == 0 || p.profile().IgnoreTermsOfBoundPods) {
		return false
	}
	addMatching := func(c *domainCounts, n *Node, terms []weightedTerm, to *PodInfo, sign int) {
		for i := range terms {
			if terms[i].matchesPod(s, to) {
				c.addAtNode(n, terms[i].key, sign*int(terms[i].weight))
			}
		}
	}
	own, hardWeight := &domainCounts{}, int(ptr.Deref(p.profile().HardAffinityWeight, 1))
	if len(p.preferredTerms) > 0 {
		own = s.countDomains(p.signTerms("preferred"), podCounter(func(c *domainCounts, n *Node, other *PodInfo, sign int) {
			addMatching(c, n, p.preferredTerms, other, sign)
		}).countAll)
	}
	others := s.countDomains(p.signLabels("attracted "+strconv.Itoa(hardWeight)), podCounter(func(c *domainCounts, n *Node, other *PodInfo, sign int) {
		addMatching(c, n, other.preferredTerms, p, sign)
		for i := range other.affinity {
			if other.affinity[i].matchesPod(s, p) {
				c.addAtNode(n, other.affinity[i].key, sign*hardWeight)
			}
		}
	}).countWithTerms)
	if len(own.byDomain)+len(others.byDomain) == 0 {
		return false
	}
	for i, n := range nodes {
		out[i] = int64(own.sumAtNode(n) + others.sumAtNode(n))
	}
	shiftToZero(out)
	normalizeScores(out, false)
	return true
}

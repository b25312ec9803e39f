package decide

import (
	"math"
	"slices"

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
	perZone := map[string]int{}
	most, any, next := 0, false, 0
	for _, n := range s.nodes {
		c := n.countGroupPods(groups)
		any = any || c > 0
		perZone[n.Zone] += c
		if next < len(nodes) && nodes[next] == n {
			out[next] = int64(c)
			next++
		}
	}
	if !any {
		return false
	}
	mostZone := 0
	for i, n := range nodes {
		most, mostZone = max(most, int(out[i])), max(mostZone, perZone[n.Zone])
	}
	top := int64(maxScore)
	if p.preferredNodes != nil || len(p.preferredTerms) > 0 {
		top /= 2
	}
	for i, n := range nodes {
		byNode := top * (int64(most) - out[i]) / int64(max(most, 1))
		if s.zoneCount < 2 {
			out[i] = byNode
			continue
		}
		byZone := top * int64(mostZone-perZone[n.Zone]) / int64(max(mostZone, 1))
		out[i] = (byNode + 2*byZone) / 3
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

// countGroupPods counts the node's pods of the groups.
func (n *Node) countGroupPods(groups []string) int {
	pods := 0
	for _, g := range groups {
		pods += n.groups[g]
	}
	return pods
}

// scoreTopologySpread prefers nodes that keep the skew of ScheduleAnyway
// constraints low.
func scoreTopologySpread(s *Snapshot, p *PodInfo, nodes []*Node, out []int64) bool {
	all := newSpreadConstraints(s, p, corev1.ScheduleAnyway)
	if len(all) == 0 {
		return false
	}
	for i, n := range nodes {
		sum := 0.0
		for j := range all {
			c := &all[j]
			// Where there are many domains each has few pods: without the
			// weight, zones would always outvote host names.
			sum += float64(c.podsIn[n.Object.Labels[c.TopologyKey]])*math.Log(float64(len(c.podsIn)+2)) + float64(c.MaxSkew-1)
		}
		out[i] = int64(sum * 100)
		if !hasTopologyKeys(n, all) {
			out[i] = math.MaxInt32
		}
	}
	normalizeScores(out, true)
	return true
}

// scoreInterPodAffinity prefers nodes by the pod's preferred terms and by those
// of bound pods that match it. A required affinity term of a bound pod counts as
// one of weight 1, or as the profile says.
func scoreInterPodAffinity(s *Snapshot, p *PodInfo, nodes []*Node, out []int64) bool {
	if len(p.preferredTerms) == 0 && (len(s.withAffinityPods) == 0 || p.profile().IgnoreTermsOfBoundPods) {
		return false
	}
	hardWeight := ptr.Deref(p.profile().HardAffinityWeight, 1)
	sum := map[topologyDomain]int64{}
	add := func(n *Node, t *affinityTerm, weight int64) {
		if v, ok := n.Object.Labels[t.key]; ok {
			sum[topologyDomain{t.key, v}] += weight
		}
	}
	if len(p.preferredTerms) > 0 {
		for _, n := range s.nodes {
			for _, other := range n.pods {
				for i := range p.preferredTerms {
					if p.preferredTerms[i].matchesPod(s, other) {
						add(n, &p.preferredTerms[i].affinityTerm, p.preferredTerms[i].weight)
					}
				}
			}
		}
	}
	for _, n := range s.withAffinityPods {
		for _, other := range n.pods {
			for i := range other.preferredTerms {
				if other.preferredTerms[i].matchesPod(s, p) {
					add(n, &other.preferredTerms[i].affinityTerm, other.preferredTerms[i].weight)
				}
			}
			for i := range other.affinity {
				if other.affinity[i].matchesPod(s, p) {
					add(n, &other.affinity[i], hardWeight)
				}
			}
		}
	}
	if len(sum) == 0 {
		return false
	}
	for i, n := range nodes {
		for d, w := range sum {
			if v, ok := n.Object.Labels[d.key]; ok && v == d.value {
				out[i] += w
			}
		}
	}
	shiftToZero(out)
	normalizeScores(out, false)
	return true
}

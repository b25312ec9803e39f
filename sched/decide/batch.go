package decide

import (
	"maps"
	"reflect"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// Batcher decides pods of one signature on one sample of nodes, which it filters and scores once (the idea of
// KEP-5598). A pod that is placed changes the score of its node, and those of a zone's nodes alike. So the best node
// for the next is, in one of the zones, the first that is as it was ranked, or one before it:
//
//	zone a:  changed  changed  same │ ...
//	zone b:  changed  same │ ...            only those left of the line are filtered and scored again
//
// Every filter runs for every pod: a batch can at worst miss a better node, as any sample can. The zero value is ready.
// It keeps nodes of old snapshots in memory, and is blind to new ones: its owner replaces it every second or so.
type Batcher struct {
	byGroup map[string]*batch
}

// batch is what pods of one signature share.
type batch struct {
	first  *PodInfo
	ranked map[string][]*Node // by zone, the best first
	zones  []string           // the keys of ranked, in an order that does not change
	budget int                // how many more nodes it may offer; then a new sample is as cheap
}

const (
	maxBatches = 256
	// maxBehind is by how much a node may trail the best of its zone and be ranked: less than a preference or a taint is worth.
	maxBehind = maxScore / 2
)

// DecidePod is [Pod], with less work for a pod that is like the one before it of its group.
func (all *Batcher) DecidePod(s *Snapshot, p *PodInfo, seed uint64) Decision {
	wanted := p.profile().countWanted(len(s.nodes))
	if wanted == len(s.nodes) || !p.isBatchable() || s.findLikelyNode(p) != nil {
		return Pod(s, p, seed)
	}
	b := all.byGroup[p.Group]
	if b == nil || !b.first.hasSignatureOf(p) {
		if len(all.byGroup) == 0 || len(all.byGroup) >= maxBatches {
			all.byGroup = map[string]*batch{}
		}
		first := *p // its owner goes on changing it
		all.byGroup[p.Group] = &batch{first: &first}
		return Pod(s, p, seed) // most pods have no second, and a ranking would be in vain
	}
	d, filters := Decision{Nodes: len(s.nodes)}, newFilters(s, p)
	feasible := slices.DeleteFunc(b.offerNodes(s), func(n *Node) bool {
		_, fits := filters.filterWithNominated(n, p)
		return !fits
	})
	if len(feasible) > 0 {
		d.Node, d.Feasible = bestNode(s, p, feasible, seed).Name, len(feasible)
		return d
	}
	if feasible, d.Refusals = filters.findFeasible(s, p, seed); len(feasible) == 0 {
		return d
	}
	scores := scoreNodes(s, p, feasible)
	if len(feasible) == wanted { // else all nodes were tried, and the next pod is owed the same
		b.rankNodes(feasible, scores)
	}
	d.Node, d.Feasible = feasible[pickHighest(scores, seed)].Name, len(feasible)
	return d
}

// offerNodes returns the nodes of s among which the best of the sample is. It has none once the budget is spent, or
// all of a zone's ranking have changed: a new sample may have better ones.
func (b *batch) offerNodes(s *Snapshot) (nodes []*Node) {
	for _, zone := range b.zones {
		hasUnchanged := false
		for _, was := range b.ranked[zone] {
			now := s.Node(was.Name)
			if b.budget--; now != nil {
				nodes = append(nodes, now)
			}
			if hasUnchanged = now == was; hasUnchanged {
				break
			}
		}
		if !hasUnchanged || b.budget < 0 {
			b.ranked, b.zones = nil, nil
			return nil
		}
	}
	return nodes
}

// rankNodes replaces the rankings of the zones that a sample has. Others stay: a spread constraint
// closes a zone for one pod, and opens it for the next.
func (b *batch) rankNodes(sample []*Node, scores []int64) {
	if b.ranked == nil {
		b.ranked, b.budget = map[string][]*Node{}, len(sample)
	}
	count := int64(len(sample))
	order := make([]int64, count) // score and index in one number, which sorts several times as fast
	lowest := slices.Min(scores)
	for i, score := range scores {
		order[i] = (score-lowest)*count + int64(i)
	}
	slices.Sort(order)
	ranked, best := map[string][]*Node{}, map[string]int64{}
	for _, o := range slices.Backward(order) {
		n, score := sample[o%count], o/count
		if best[n.Zone] = max(best[n.Zone], score); best[n.Zone]-score <= maxBehind {
			ranked[n.Zone] = append(ranked[n.Zone], n)
		}
	}
	maps.Copy(b.ranked, ranked)
	b.zones = slices.Sorted(maps.Keys(b.ranked))
}

// isBatchable reports whether the pod has nothing that is its own alone, and is placed by no topology but node and zone.
func (p *PodInfo) isBatchable() bool {
	isOther := func(key string) bool { return key != corev1.LabelHostname && key != corev1.LabelTopologyZone }
	hasOther := func(t affinityTerm) bool { return isOther(t.key) }
	return p.Blocked == "" && len(p.claims) == 0 && p.Devices == nil && p.Verdicts == nil &&
		!slices.ContainsFunc(p.affinity, hasOther) && !slices.ContainsFunc(p.antiAffinity, hasOther) &&
		!slices.ContainsFunc(p.preferredTerms, func(t weightedTerm) bool { return isOther(t.key) }) &&
		!slices.ContainsFunc(p.listSpreadConstraints(), func(c corev1.TopologySpreadConstraint) bool { return isOther(c.TopologyKey) })
}

// hasSignatureOf reports whether two pods of one group rank nodes alike.
func (p *PodInfo) hasSignatureOf(o *PodInfo) bool {
	a, b := &p.Object.Spec, &o.Object.Spec
	sameImage := func(a, b corev1.Container) bool { return a.Image == b.Image }
	return p.Profile == o.Profile && p.Priority == o.Priority && p.Object.Namespace == o.Object.Namespace &&
		slices.Equal(p.ports, o.ports) && maps.Equal(a.NodeSelector, b.NodeSelector) &&
		slices.EqualFunc(a.Containers, b.Containers, sameImage) && slices.EqualFunc(a.InitContainers, b.InitContainers, sameImage) &&
		reflect.DeepEqual(&p.Requests, &o.Requests) && reflect.DeepEqual(a.Affinity, b.Affinity) &&
		reflect.DeepEqual(&a.Tolerations, &b.Tolerations) && reflect.DeepEqual(&a.TopologySpreadConstraints, &b.TopologySpreadConstraints)
}

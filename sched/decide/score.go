package decide

import (
	"math/bits"
)

// maxScore is the best score of one scorer.
const maxScore = 100

// scorer scores each node from 0 to maxScore in out, which starts at zero. It
// returns false if it does not distinguish nodes for this pod.
type scorer struct {
	plugin string // by whose name a profile gives it another weight
	weight int64
	score  func(s *Snapshot, p *PodInfo, nodes []*Node, out []int64) bool
}

// The plugins of upstream that score, and have no rule.
const (
	ScorerBalance = "NodeResourcesBalancedAllocation"
	ScorerImages  = "ImageLocality"
)

// allScorers returns the scorers with their weights, which are upstream's.
func allScorers() []scorer {
	return []scorer{
		{RuleTaints, 3, scoreTaints},
		{RuleAffinity, 2, scoreNodeAffinity},
		{RuleInterPod, 2, scoreInterPodAffinity},
		{RuleSpread, 2, scoreTopologySpread},
		{RuleSpread, 2, scoreGroupSpread},
		{RuleDevices, 2, scoreDevices},
		{RuleResources, 1, scoreLeastAllocated},
		{RuleResources, 1, scoreStrategy},
		{ScorerBalance, 1, scoreBalancedAllocation},
		{ScorerImages, 1, scoreImageLocality},
		{RuleVolumes, 1, scoreStorageCapacity},
		{RuleExtenders, 1, scoreExtenders},
	}
}

// bestNode returns the node with the highest weighted sum of scores; among equal
// ones seed decides.
func bestNode(s *Snapshot, p *PodInfo, nodes []*Node, seed uint64) *Node {
	if len(nodes) == 1 {
		return nodes[0]
	}
	return nodes[pickHighest(scoreNodes(s, p, nodes), seed)]
}

// scoreNodes returns the weighted sum of each node's scores.
func scoreNodes(s *Snapshot, p *PodInfo, nodes []*Node) []int64 {
	total := make([]int64, len(nodes))
	scores := make([]int64, len(nodes))
	for _, sc := range allScorers() {
		if weight, ok := p.profile().Weights[sc.plugin]; ok {
			sc.weight = weight
		}
		clear(scores)
		if sc.weight == 0 || !sc.score(s, p, nodes, scores) {
			continue
		}
		for i, m := range scores {
			total[i] += sc.weight * m
		}
	}
	return total
}

// pickHighest returns the index of the highest score; among equal ones seed decides.
func pickHighest(total []int64, seed uint64) int {
	top, ties := total[0], 0
	for _, t := range total {
		switch {
		case t > top:
			top, ties = t, 1
		case t == top:
			ties++
		}
	}
	pick := int(mixSeed(seed) % uint64(ties))
	for i, t := range total {
		if t != top {
			continue
		}
		if pick == 0 {
			return i
		}
		pick--
	}
	return 0 // not reached: pick is below ties
}

// mixSeed spreads a seed's bits (splitmix64's finalizer), so that counting seeds
// do not walk the nodes in order.
func mixSeed(x uint64) uint64 {
	x ^= bits.RotateLeft64(x, 25) + 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// normalizeScores scales scores, which are not negative, so that the highest
// becomes maxScore; reverse makes the lowest the best.
func normalizeScores(scores []int64, reverse bool) {
	high := int64(0)
	for _, m := range scores {
		high = max(high, m)
	}
	for i, m := range scores {
		if high > 0 {
			scores[i] = maxScore * m / high
		}
		if reverse {
			scores[i] = maxScore - scores[i]
		}
	}
}

// shiftToZero moves scores, which may be negative, so that the lowest is zero.
func shiftToZero(scores []int64) {
	low := scores[0]
	for _, m := range scores {
		low = min(low, m)
	}
	for i := range scores {
		scores[i] -= low
	}
}

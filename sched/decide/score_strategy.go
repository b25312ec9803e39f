package decide

import (
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// Strategy scores a node by the weighted mean of its resources' scores. Upstream's LeastAllocated
// and MostAllocated are the falling and the rising line among the shapes of RequestedToCapacityRatio.
type Strategy struct {
	Weights map[corev1.ResourceName]int64
	Shape   Shape
}

// Shape gives the score for a utilization, by straight lines between its points. It has at least
// one, and they are in the order of their utilization.
type Shape []ShapePoint

// ShapePoint is a score from 0 to 100 for a utilization in percent.
type ShapePoint struct{ Utilization, Score int64 }

// scoreShare returns the score for the share of something that is used, from 0 to 1.
func (s Shape) scoreShare(share float64) int64 {
	percent := 100 * share
	for i, to := range s {
		if percent > float64(to.Utilization) {
			continue
		}
		if i == 0 {
			return to.Score
		}
		from := s[i-1]
		along := (percent - float64(from.Utilization)) / float64(to.Utilization-from.Utilization)
		return from.Score + int64(math.Round(along*float64(to.Score-from.Score)))
	}
	return s[len(s)-1].Score
}

// amountOf returns one of the resources by its name.
func (r *Resources) amountOf(name corev1.ResourceName) int64 {
	switch name {
	case corev1.ResourceCPU:
		return r.CPU
	case corev1.ResourceMemory:
		return r.Memory
	case corev1.ResourceEphemeralStorage:
		return r.Ephemeral
	default:
		return r.Other[name]
	}
}

// shareWith returns the share of a resource of n that used and want take together. It returns
// false for one that the node lacks, and for an extended one that is not wanted: a pod without
// accelerators does not care how many are in use.
func (n *Node) shareWith(name corev1.ResourceName, used, want *Resources) (float64, bool) {
	have := n.allocatable.amountOf(name)
	if _, extended := n.allocatable.Other[name]; have <= 0 || extended && want.Other[name] == 0 {
		return 0, false
	}
	return usedShare(used.amountOf(name)+want.amountOf(name), have), true
}

// scoreStrategy takes the place of scoreLeastAllocated in a profile that has a strategy.
func scoreStrategy(_ *Snapshot, p *PodInfo, nodes []*Node, out []int64) bool {
	strategy := p.profile().Strategy
	if strategy == nil {
		return false
	}
	for i, n := range nodes {
		sum, weights := int64(0), int64(0)
		for name, weight := range strategy.Weights {
			if share, ok := n.shareWith(name, &n.usedForScoring, &p.scoreRequests); ok {
				sum, weights = sum+weight*strategy.Shape.scoreShare(share), weights+weight
			}
		}
		out[i] = sum / max(weights, 1)
	}
	return true
}

// scoreBalanceOf prefers nodes on which the shares of these resources would deviate least from
// their mean.
func scoreBalanceOf(names []corev1.ResourceName, p *PodInfo, nodes []*Node, out []int64) bool {
	if !slices.ContainsFunc(names, func(name corev1.ResourceName) bool { return p.Requests.amountOf(name) > 0 }) {
		return false
	}
	for i, n := range nodes {
		var count, sum, squares float64
		for _, name := range names {
			if share, ok := n.shareWith(name, &n.used, &p.Requests); ok {
				count, sum, squares = count+1, sum+share, squares+share*share
			}
		}
		count = max(count, 1)
		variance := max(0, squares/count-sum*sum/(count*count))
		out[i] = int64(maxScore * (1 - math.Sqrt(variance)))
	}
	return true
}

package decide

import (
	"iter"
	"slices"
)

// countWanted returns at how many feasible nodes the search among all ends. The numbers are upstream's.
func (f *Profile) countWanted(all int) int {
	const minNodes, minPercentage = 100, 5
	percentage := f.PercentageToScore
	if percentage == 0 {
		percentage = max(minPercentage, 50-all/125)
	}
	return min(all, max(minNodes, all*percentage/100))
}

// walkNodes yields each index below all once. If not all are wanted it begins where seed says, and takes long steps:
// neighbors by name are often of one zone and size.
func walkNodes(all, wanted int, seed uint64) iter.Seq[int] {
	at, step := 0, 1
	if wanted < all {
		at, step = int(mixSeed(seed)%uint64(all)), all*382/1000 // the golden ratio leaves the smallest gaps
		for findCommonDivisor(all, step) > 1 {
			step++
		}
	}
	return func(yield func(int) bool) {
		for left := all; left > 0 && yield(at); left-- {
			if at += step; at >= all {
				at -= all
			}
		}
	}
}

func findCommonDivisor(a, b int) int {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}

// findLikelyNode returns the node that p gets if it fits: the one that it is nominated for, or the only one that its
// affinity allows, as that of a DaemonSet's pod. It is nil if there is none.
func (s *Snapshot) findLikelyNode(p *PodInfo) *Node {
	if s.hasNominations {
		for _, n := range s.nodes {
			if n.isNominatedFor(p) {
				return n
			}
		}
	}
	if names := findNamedNodes(p.Object); len(names) == 1 && !p.profile().DisabledRules[RuleAffinity] {
		return s.Node(names.UnsortedList()[0])
	}
	return nil
}

// findFeasible returns as many nodes that fit p as its profile wants scored. The refusals are in the order of the
// nodes' names; where only a sample is taken there are none, unless no node fits.
func (all activeFilters) findFeasible(s *Snapshot, p *PodInfo, seed uint64) (feasible []*Node, refusals []Refusal) {
	wanted := p.profile().countWanted(len(s.nodes))
	isSample := wanted < len(s.nodes)
	if isSample {
		if n := s.findLikelyNode(p); n != nil {
			if _, ok := all.filterWithNominated(n, p); ok {
				return []*Node{n}, nil
			}
		}
	}
	feasible = make([]*Node, 0, wanted)
	for i := range walkNodes(len(s.nodes), wanted, seed) {
		r, ok := all.filterWithNominated(s.nodes[i], p)
		switch {
		case ok:
			if feasible = append(feasible, s.nodes[i]); len(feasible) == wanted && isSample {
				return feasible, nil
			}
		case !isSample || len(feasible) == 0:
			if len(refusals) == wanted { // probably none fits
				refusals = slices.Grow(refusals, len(s.nodes)-wanted)
			}
			refusals = append(refusals, r)
		}
	}
	if !isSample {
		return feasible, refusals
	}
	if len(feasible) > 0 {
		return feasible, nil
	}
	sorted := make([]Refusal, len(refusals))
	for i := range walkNodes(len(s.nodes), wanted, seed) {
		sorted[i], refusals = refusals[0], refusals[1:]
	}
	return nil, sorted
}

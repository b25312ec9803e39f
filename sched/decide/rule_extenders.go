package decide

// Verdicts are what extenders have said of nodes for one pod, by the name of the node.
type Verdicts struct {
	Refusals map[string]string // the reason
	Scores   map[string]int64  // weighted, and added to those of the scorers
}

// FeasibleNodes returns the nodes that fit p, about which extenders are to be asked.
func FeasibleNodes(s *Snapshot, p *PodInfo) (nodes []*Node) {
	filters := newFilters(s, p)
	for _, n := range s.nodes {
		if _, ok := filters.filterWithNominated(n, p); ok {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// extenderFilter refuses the nodes that an extender has refused.
func extenderFilter(_ *Snapshot, p *PodInfo) filter {
	if p.Verdicts == nil {
		return nil
	}
	return func(n *Node) []string {
		if why, refused := p.Verdicts.Refusals[n.Name]; refused {
			return oneReason(why)
		}
		return nil
	}
}

// scoreExtenders prefers the nodes that extenders prefer.
func scoreExtenders(_ *Snapshot, p *PodInfo, nodes []*Node, out []int64) bool {
	if p.Verdicts == nil {
		return false
	}
	for i, n := range nodes {
		out[i] = p.Verdicts.Scores[n.Name]
	}
	return true
}

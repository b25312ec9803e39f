package decide

import (
	"maps"
	"slices"
)

// SetIndivisible says whether the pods of a pod group ("namespace/name") are preempted only all
// together: its disruption mode is All.
func (c *Cluster) SetIndivisible(podGroup string, indivisible bool) {
	if c.indivisible[podGroup] == indivisible {
		return
	}
	next := map[string]bool{podGroup: true} // snapshots share the old one
	maps.Copy(next, c.indivisible)
	if !indivisible {
		delete(next, podGroup)
	}
	c.indivisible, c.rebuildAll = next, true
}

// listIndivisible returns the pods of each indivisible group that p may preempt.
func (s *Snapshot) listIndivisible(p *PodInfo) map[string][]*PodInfo {
	if len(s.indivisible) == 0 {
		return nil
	}
	members := map[string][]*PodInfo{}
	for _, n := range s.nodes {
		for _, other := range n.pods {
			if s.indivisible[other.PodGroup] && other.Priority < p.Priority {
				members[other.PodGroup] = append(members[other.PodGroup], other)
			}
		}
	}
	return members
}

// selectWholeVictims is selectVictims for a cluster with indivisible groups. A victim of such a
// group takes all its pods along, on any node; the room that they leave on n may spare others.
func (all activeFilters) selectWholeVictims(n *Node, p *PodInfo, budgets Budgets, groups map[string][]*PodInfo) (victims *victimSet, why []string) {
	var whole []*PodInfo
	for {
		c, why := all.selectVictims(n, p, budgets)
		if c == nil && len(whole) == 0 {
			return nil, why
		}
		if c == nil { // nobody else need go, if p fits by now
			if r, ok := all.filterWithNominated(n, p); !ok {
				return nil, r.Reasons
			}
			return newVictimSet(n.Name, whole, budgets), nil
		}
		i := slices.IndexFunc(c.victims, func(v *PodInfo) bool { return groups[v.PodGroup] != nil })
		if i < 0 && len(whole) == 0 {
			return c, nil
		}
		if i < 0 {
			return newVictimSet(n.Name, slices.Concat(whole, c.victims), budgets), nil
		}
		n = n.mutableCopy()
		for _, member := range groups[c.victims[i].PodGroup] {
			whole = append(whole, member)
			if slices.Contains(n.pods, member) {
				n.removePod(member)
			}
		}
	}
}

// newVictimSet returns the deletion of some pods, of which there is at least one.
func newVictimSet(node string, victims []*PodInfo, budgets Budgets) *victimSet {
	victims = slices.SortedFunc(slices.Values(victims), compareImportance)
	breaking, _ := splitByBudget(victims, budgets)
	return &victimSet{node: node, victims: victims, violations: len(breaking)}
}

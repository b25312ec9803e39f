package decide

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Gang is the part of a pod group that has no nodes yet.
type Gang struct {
	Pods []*PodInfo
	// Needed is how many of them must fit for any to be placed; at least 1.
	Needed int
	// TopologyKey is a label of nodes whose value is the same for the whole group; "": none.
	TopologyKey string
	// BoundOn are the nodes of the group's other pods.
	BoundOn []string
}

// GangPlan is the result for a gang.
type GangPlan struct {
	// Placements are empty, or as many as the gang needs, or more.
	Placements []Placement
	// Victims must have ended before the placements can be made.
	Victims []*PodInfo
	// Fitting is the number of pods for which there is a node, enough or not.
	Fitting int
	// Refusal is the decision on the first pod for which there is none.
	Refusal Decision
	// Rules are those that refused a node for any such pod.
	Rules []string
}

// Placement is a node for one pod of a gang.
type Placement struct {
	// Pod is a copy of the gang's pod, without the volumes and devices that pods before it have taken.
	Pod  *PodInfo
	Node *Node
}

// PlaceGang chooses nodes for as many pods of a gang as fit, or for none if those are too few.
// It takes them one by one, the largest first, and takes no choice back: it may miss a packing
// of unequal pods.
func PlaceGang(s *Snapshot, g Gang, seed uint64) GangPlan {
	var best *trial
	for _, domain := range g.listDomains(s, seed) {
		t := newTrial(s, g, domain)
		t.placeFitting(seed)
		if best == nil || len(t.placed) > len(best.placed) {
			best = t
		}
		if len(t.left) == 0 {
			break
		}
	}
	return best.makePlan(g)
}

// PreemptForGang looks for pods of lower priority whose deletion lets enough pods of the gang
// fit. If no such pods exist it names none: nothing is deleted for a part of a gang.
func PreemptForGang(s *Snapshot, g Gang, seed uint64, budgets Budgets) GangPlan {
	var best GangPlan
	var bestCost *victimSet
	for _, domain := range g.listDomains(s, seed) {
		t := newTrial(s, g, domain)
		t.placeFitting(seed)
		t.preemptUntil(g.Needed, seed, budgets)
		if len(t.placed) < g.Needed || len(t.victims) == 0 {
			continue
		}
		if cost := newVictimSet("", t.victims, budgets); bestCost == nil || cost.compareCost(bestCost) < 0 {
			best, bestCost = t.makePlan(g), cost
		}
	}
	return best
}

// AwaitsVictims reports whether pods that were preempted for the gang are still ending.
func (g Gang) AwaitsVictims(s *Snapshot) bool {
	return slices.ContainsFunc(g.Pods, func(p *PodInfo) bool {
		return awaitsVictims(s, p, func(n *Node) bool {
			r, _ := newFilters(s, p).filterNode(n) // other rules may be met by the rest of the gang
			return r.Rule == RuleUnschedulable || r.Rule == RuleTaints || r.Rule == RuleAffinity
		})
	})
}

// listDomains returns the topology domains that the gang may go to, at least one; nil stands for
// all nodes. That of a node which is kept for the gang comes first.
func (g Gang) listDomains(s *Snapshot, seed uint64) []*topologyDomain {
	if g.TopologyKey == "" {
		return []*topologyDomain{nil}
	}
	var kept, values []string
	for _, n := range s.nodes {
		value, ok := n.Object.Labels[g.TopologyKey]
		switch {
		case !ok:
		case slices.Contains(g.BoundOn, n.Name):
			return []*topologyDomain{{g.TopologyKey, value}}
		case slices.ContainsFunc(g.Pods, n.isNominatedFor):
			kept = []string{value}
		default:
			values = append(values, value)
		}
	}
	if len(values) > 0 {
		slices.Sort(values)
		values = rotateBySeed(slices.Compact(values), seed)
	}
	if values = append(kept, values...); len(values) == 0 {
		values = []string{""} // it refuses every node, and says why
	}
	domains := make([]*topologyDomain, len(values))
	for i, value := range values {
		domains[i] = &topologyDomain{g.TopologyKey, value}
	}
	return domains
}

// gangDomainFilter refuses nodes outside the topology domain that is tried for the pod's gang.
func gangDomainFilter(_ *Snapshot, p *PodInfo) filter {
	if p.domain == nil {
		return nil
	}
	why := oneReason(ReasonGangDomain)
	return func(n *Node) []string {
		if value, ok := n.Object.Labels[p.domain.key]; !ok || value != p.domain.value {
			return why
		}
		return nil
	}
}

// trial is a cluster in which the pods of a gang are placed one after the other, unseen by others.
type trial struct {
	snapshot *Snapshot // a copy, whose nodes are replaced
	left     []*PodInfo
	placed   []Placement
	victims  []*PodInfo
	refusals []Decision // of the pods that are left
}

func newTrial(s *Snapshot, g Gang, domain *topologyDomain) *trial {
	own := *s
	t := &trial{snapshot: &own}
	for _, p := range g.Pods {
		member := *p
		member.domain, member.UnboundClaims = domain, slices.Clone(p.UnboundClaims)
		t.left = append(t.left, &member)
	}
	slices.SortFunc(t.left, func(a, b *PodInfo) int {
		x, y := &a.Requests, &b.Requests
		return cmp.Or(cmp.Compare(len(y.Other), len(x.Other)), cmp.Compare(y.CPU, x.CPU), cmp.Compare(y.Memory, x.Memory),
			strings.Compare(a.Object.Name, b.Object.Name))
	})
	return t
}

// placeFitting places the pods that fit. The others are tried again as long as that helps: one
// may have affinity to a pod that comes after it.
func (t *trial) placeFitting(seed uint64) {
	for before := -1; len(t.left) > 0 && len(t.placed) > before; {
		before, t.refusals = len(t.placed), nil
		for _, p := range slices.Clone(t.left) {
			if d := t.decidePod(p, seed); d.Node != "" {
				t.placePod(p, d.Node)
			} else {
				t.refusals = append(t.refusals, d)
			}
		}
	}
}

// preemptUntil makes room for one pod after the other until enough are placed.
func (t *trial) preemptUntil(needed int, seed uint64, budgets Budgets) {
	spent := map[types.NamespacedName]int32{}
	remaining := func(p *corev1.Pod) []Budget {
		all := budgets.listCovering(p)
		for i := range all {
			all[i].DisruptionsAllowed -= spent[all[i].Key]
		}
		return all
	}
	for _, p := range slices.Clone(t.left) {
		if len(t.placed) >= needed {
			return
		}
		d := t.decidePod(p, seed) // the victims of an earlier one may have left room
		if d.Node == "" && d.Blocked == "" && !p.profile().NoGangPreemption {
			found := Preempt(t.snapshot, p, d, remaining)
			t.removeVictims(found.Victims, budgets, spent)
			d.Node = found.Node
		}
		if d.Node != "" {
			t.placePod(p, d.Node)
		}
	}
}

// decidePod chooses a node for p beside the pods that are placed, and their devices.
func (t *trial) decidePod(p *PodInfo, seed uint64) Decision {
	if p.Devices != nil && len(t.placed) > 0 {
		p.Devices = p.Devices.Beside(t.placed)
	}
	return Pod(t.snapshot, p, seed+uint64(len(t.placed)))
}

func (t *trial) placePod(p *PodInfo, node string) {
	n := t.snapshot.Node(node)
	t.left = slices.DeleteFunc(t.left, func(other *PodInfo) bool { return other == p })
	t.placed = append(t.placed, Placement{Pod: p, Node: n})
	t.takeVolumes(p, n)
	t.editNodes(func(other *Node) bool { return other == n || other.isNominatedFor(p) }, func(edited *Node) {
		edited.nominated = slices.DeleteFunc(slices.Clone(edited.nominated), func(x *PodInfo) bool { return x.Object.UID == p.Object.UID })
		if edited.Name == node {
			edited.addPod(p)
		}
	})
}

// takeVolumes keeps the volumes that p's unbound claims get on n from the pods that are left. A
// claim that they share with p is p's to bind; they are decided again once it is bound.
func (t *trial) takeVolumes(p *PodInfo, n *Node) {
	if len(p.UnboundClaims) == 0 {
		return
	}
	taken, _ := AssignVolumes(n, p) // the node fits
	for _, other := range t.left {
		other.UnboundClaims = slices.DeleteFunc(other.UnboundClaims, func(c UnboundClaim) bool {
			return slices.ContainsFunc(p.UnboundClaims, func(own UnboundClaim) bool { return own.Name == c.Name })
		})
		for i := range other.UnboundClaims {
			c := &other.UnboundClaims[i]
			c.Candidates = slices.DeleteFunc(slices.Clone(c.Candidates), func(v VolumeCandidate) bool { return slices.Contains(taken, v.Name) })
		}
	}
}

func (t *trial) removeVictims(victims []*PodInfo, budgets Budgets, spent map[types.NamespacedName]int32) {
	for _, v := range victims {
		t.editNodes(func(n *Node) bool { return slices.Contains(n.pods, v) }, func(n *Node) { n.removePod(v) })
		for _, b := range budgets.listCovering(v.Object) {
			spent[b.Key]++
		}
	}
	t.victims = append(t.victims, victims...)
}

// editNodes replaces the nodes that are concerned by edited copies.
func (t *trial) editNodes(concerned func(*Node) bool, edit func(*Node)) {
	s := t.snapshot
	s.nodes = slices.Clone(s.nodes) // tallies keep the list that they have counted
	for i, n := range s.nodes {
		if concerned(n) {
			n = n.mutableCopy()
			n.original = nil // it is the snapshot's own from now on
			edit(n)
			s.podsWithTerms += n.podsWithTerms - s.nodes[i].podsWithTerms
			s.nodes[i] = n
		}
	}
}

func (t *trial) makePlan(g Gang) GangPlan {
	plan := GangPlan{Fitting: len(t.placed)}
	if plan.Fitting >= g.Needed {
		plan.Placements, plan.Victims = t.placed, t.victims
	}
	for i, d := range t.refusals {
		if i == 0 {
			plan.Refusal = d
		}
		plan.Rules = append(plan.Rules, d.Rules()...)
	}
	slices.Sort(plan.Rules)
	plan.Rules = slices.Compact(plan.Rules)
	return plan
}

// Package decide chooses the node for a pod: it filters the nodes, scores those
// that are left, and where none is left looks for pods to preempt.
//
// Its invariant: it is pure. The same snapshot, pod and seed give the same
// decision, a snapshot never changes, and no decision overcommits a node by what
// the snapshot knows. The snapshots of one cluster share their tallies, so only one of them
// may be asked at a time. The decision of a [Batcher] goes by those before it too.
package decide

// Decision is the result for one pod.
type Decision struct {
	// Node is the chosen node, "" if none fits.
	Node string
	// Feasible is the number of nodes that were found to fit.
	Feasible int
	// Refusals has the reason of each node that does not fit, in the order of
	// node names. It is complete only when no node fits.
	Refusals []Refusal
	// Blocked is the reason why no node could run the pod, whatever it offers.
	Blocked string
	// Nodes is the number of nodes in the snapshot.
	Nodes int
	// Preemption is appended to the message if preemption was tried in vain.
	Preemption string
}

// Refusal says why a node does not fit.
type Refusal struct {
	Node    string
	Rule    string   // the first rule that refused
	Reasons []string // in upstream's words
}

// filter returns the reasons why a node does not fit, nil if it does. The slice
// is shared. Preemption and nominations pass copies of the snapshot's nodes with
// other pods on them (Node.original is set): then the result must be that of a
// cluster in which the node had these pods. A filter is not safe for concurrent use.
type filter func(*Node) []string

// rule corresponds to a filter plugin of upstream. newFilter does once what
// depends on the pod alone; it returns nil if the rule accepts all nodes for
// this pod.
type rule struct {
	name      string
	newFilter func(*Snapshot, *PodInfo) filter
}

// allRules returns the rules in the order in which they run; a node is refused
// by the first.
func allRules() []rule {
	return []rule{
		{RuleAffinity, namedNodesFilter},
		{RuleGangDomain, gangDomainFilter},
		{RuleUnschedulable, unschedulableFilter},
		{RuleName, nodeNameFilter},
		{RuleTaints, taintFilter},
		{RuleAffinity, nodeAffinityFilter},
		{RuleFeatures, declaredFeaturesFilter},
		{RulePorts, hostPortFilter},
		{RuleResources, resourceFilter},
		{RuleVolumeLimits, volumeLimitFilter},
		{RuleVolumes, volumeFilter},
		{RuleVolumeZone, volumeZoneFilter},
		{RuleExclusiveClaims, exclusiveClaimFilter},
		{RuleExtenders, extenderFilter},
		{RuleSpread, topologySpreadFilter},
		{RuleInterPod, interPodFilter},
		{RuleDevices, deviceFilter},
	}
}

// The rules have the names of upstream's plugins.
const (
	RuleGang            = "GangScheduling" // no filter: it refuses a pod for the sake of its group
	RuleGangDomain      = "TopologyPlacementGenerator"
	RuleExtenders       = "Extenders" // upstream has no plugin for them
	RuleFeatures        = "NodeDeclaredFeatures"
	RuleUnschedulable   = "NodeUnschedulable"
	RuleName            = "NodeName"
	RuleTaints          = "TaintToleration"
	RuleAffinity        = "NodeAffinity"
	RulePorts           = "NodePorts"
	RuleResources       = "NodeResourcesFit"
	RuleVolumeLimits    = "NodeVolumeLimits"
	RuleVolumes         = "VolumeBinding"
	RuleVolumeZone      = "VolumeZone"
	RuleExclusiveClaims = "VolumeRestrictions"
	RuleSpread          = "PodTopologySpread"
	RuleInterPod        = "InterPodAffinity"
	RuleDevices         = "DynamicResources"
)

// Pod chooses a node for p. Among equally good nodes seed decides.
func Pod(s *Snapshot, p *PodInfo, seed uint64) Decision {
	d := Decision{Nodes: len(s.nodes), Blocked: p.Blocked}
	if d.Blocked != "" || len(s.nodes) == 0 {
		return d
	}
	var feasible []*Node
	feasible, d.Refusals = newFilters(s, p).findFeasible(s, p, seed)
	if p.Devices != nil && p.Devices.Failure() != "" {
		return Decision{Nodes: d.Nodes, Blocked: p.Devices.Failure()}
	}
	d.Feasible = len(feasible)
	if len(feasible) > 0 {
		d.Node = chooseNode(s, p, feasible, seed).Name
	}
	return d
}

// NewJudge returns a function that gives the reasons why a node of s does not fit p, nil if it does.
// The slice is shared, and the function is not safe for concurrent use.
func NewJudge(s *Snapshot, p *PodInfo) func(*Node) []string {
	own := *s
	own.tallies = &tallies{} // the function may be called after later snapshots were asked
	filters := newFilters(&own, p)
	return func(n *Node) []string {
		r, _ := filters.filterNode(n)
		return r.Reasons
	}
}

// chooseNode returns the node that p is nominated for if it is feasible, else
// the one with the highest score.
func chooseNode(s *Snapshot, p *PodInfo, feasible []*Node, seed uint64) *Node {
	for _, n := range feasible {
		if n.isNominatedFor(p) {
			return n
		}
	}
	return bestNode(s, p, feasible, seed)
}

// activeFilters are the filters of the rules that may refuse a node for one pod.
type activeFilters []activeFilter

type activeFilter struct {
	rule string
	run  filter
}

func newFilters(s *Snapshot, p *PodInfo) activeFilters {
	all := allRules()
	filters := make(activeFilters, 0, len(all))
	for _, r := range all {
		if p.profile().DisabledRules[r.name] {
			continue
		}
		if f := r.newFilter(s, p); f != nil {
			filters = append(filters, activeFilter{r.name, f})
		}
	}
	return filters
}

// filterWithNominated runs the filters on the node as it is and, if pods of the
// same or a higher priority are nominated for it, once more with them on it:
// whether they are there when p starts is not known.
func (all activeFilters) filterWithNominated(n *Node, p *PodInfo) (Refusal, bool) {
	r, ok := all.filterNode(n)
	if !ok || len(n.nominated) == 0 {
		return r, ok
	}
	if with := n.withNominatedPods(p); with != nil {
		return all.filterNode(with)
	}
	return r, true
}

// filterNode runs the filters on the node up to the first that refuses it.
func (all activeFilters) filterNode(n *Node) (Refusal, bool) {
	for i := range all {
		if why := all[i].run(n); why != nil {
			return Refusal{Node: n.Name, Rule: all[i].rule, Reasons: why}, false
		}
	}
	return Refusal{}, true
}

// Rules returns the names of the rules that refused a node, each once. An event
// that none of them depends on cannot help the pod.
func (d Decision) Rules() []string {
	if d.Blocked != "" { // by one of the pod's claims
		return []string{RuleVolumes, RuleDevices}
	}
	var out []string
	for _, r := range d.Refusals {
		found := false
		for _, have := range out {
			found = found || have == r.Rule
		}
		if !found {
			out = append(out, r.Rule)
		}
	}
	return out
}

func oneReason(reason string) []string { return []string{reason} }

package render

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"skein.dev/skein/network/filter"
)

// chainPlan is what a chain is made of: its cost is known before it is made.
type chainPlan struct {
	key        string       // equal for equal plans
	directions []*direction // of the policies that select the pod
	target     *pod         // whose named ports are meant; nil: the peers'
	cost       int
}

// selection has the plans of a pod's chains; nil: no policy isolates the pod that way.
type selection struct{ ingress, egress *chainPlan }

// selectPod returns what the policies of the pod's namespace make of it: with one that
// selects it for a direction, all is forbidden there but what any of them allows.
func (x *Index) selectPod(p *pod) *selection {
	var in, out []*direction
	for _, policy := range x.policies[p.namespace] {
		if !policy.selectsPod(p) {
			continue
		}
		if policy.ingress != nil {
			in = append(in, policy.ingress)
		}
		if policy.egress != nil {
			out = append(out, policy.egress)
		}
	}
	return &selection{planChain(in, p), planChain(out, nil)}
}

func planChain(all []*direction, target *pod) *chainPlan {
	if len(all) == 0 {
		return nil
	}
	slices.SortFunc(all, func(a, b *direction) int { return cmp.Compare(a.of.source.Name, b.of.source.Name) })
	plan := &chainPlan{directions: all, target: target}
	key, named := fmt.Append(nil, target == nil), false
	for _, d := range all {
		key = fmt.Appendf(key, " %d", d.of.serial)
		plan.cost, named = plan.cost+d.cost, named || d.namesPorts
	}
	if named && target != nil {
		key = fmt.Append(key, target.ports)
	}
	plan.key = hashText(string(key))
	return plan
}

// chain is a plan that has been expanded.
type chain struct {
	rules  *filter.Chain     // nil: all is allowed
	groups map[string]*group // that the rules name
}

// makeChain returns the chain that allows what any of the policies does.
func (plan *chainPlan) makeChain() *chain {
	rules, groups := map[filter.Rule]struct{}{}, map[string]*group{}
	use := func(g *group) string {
		groups[g.nameSet()] = g
		return g.nameSet()
	}
	for _, d := range plan.directions {
		for _, r := range d.rules {
			for _, one := range r.expandPeers(plan.target, use) {
				rules[one] = struct{}{}
			}
		}
	}
	if _, all := rules[filter.Rule{}]; all {
		return &chain{}
	}
	sorted := slices.SortedFunc(maps.Keys(rules), func(a, b filter.Rule) int {
		return cmp.Or(cmp.Compare(a.Peers, b.Peers), cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Ports, b.Ports), cmp.Compare(a.First, b.First), cmp.Compare(a.Last, b.Last))
	})
	return &chain{&filter.Chain{Name: hashText(fmt.Sprint(sorted)), Rules: sorted}, groups}
}

// CloseDirections returns the isolation that allows nothing in the directions in which i
// does not allow all.
func CloseDirections(i filter.Isolation) filter.Isolation {
	return closeDirections(i.Ingress != nil, i.Egress != nil)
}

func closeDirections(ingress, egress bool) (closed filter.Isolation) {
	none := &filter.Chain{Name: hashText("[]")} // as makeChain names one without rules
	if ingress {
		closed.Ingress = none
	}
	if egress {
		closed.Egress = none
	}
	return closed
}

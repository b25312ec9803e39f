package render

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"

	"skein.dev/skein/network/filter"
)

// The rules of all namespaces go to the kernel in one transaction, which must not fail for the sake
// of one of them. Rules are counted by [rule.countCost], addresses as elements of sets.
const (
	maxRules, maxAddresses               = 4_000, 100_000 // of one namespace on one machine
	maxMachineRules, maxMachineAddresses = 3 * maxRules, 3 * maxAddresses
)

// Excess tells of a namespace whose policies are not written. The pods that they select on this
// machine are closed instead.
type Excess struct {
	// Policy is the one that costs most.
	Policy *networkingv1.NetworkPolicy
	// Why continues a sentence that begins with "the policies of the namespace".
	Why string
}

// demand is what the pods of one namespace need on this machine.
type demand struct {
	namespace        string
	pods             []*pod
	plans            map[string]*chainPlan // by key
	sets             map[string]*filter.Set
	rules, addresses int
	excess           string // as Excess.Why; empty: it is within the budget
}

// Rules returns the filter that the policies ask for on this machine.
func (x *Index) Rules() filter.Ruleset {
	all := x.listDemands()
	for _, d := range all {
		x.expandDemand(d)
	}
	// When the machine is full, those lose who have taken most of it.
	share := func(d *demand) int { return max(d.rules*(maxAddresses/maxRules), d.addresses) }
	slices.SortFunc(all, func(a, b *demand) int {
		return cmp.Or(cmp.Compare(share(a), share(b)), cmp.Compare(a.namespace, b.namespace))
	})
	out := filter.Ruleset{Pods: map[netip.Addr]filter.Isolation{}, Sets: map[string]*filter.Set{}}
	var rules, addresses int
	x.excesses = nil
	for _, d := range all {
		added := d.countAddedAddresses(out.Sets)
		if d.excess == "" && (rules+d.rules > maxMachineRules || addresses+added > maxMachineAddresses) {
			d.excess = fmt.Sprintf("do not fit, after smaller namespaces, within the machine's limit of %d rules and %d addresses", maxMachineRules, maxMachineAddresses)
		}
		if d.excess == "" {
			rules, addresses = rules+d.rules, addresses+added
			maps.Copy(out.Sets, d.sets)
		} else {
			x.excesses = append(x.excesses, Excess{d.findCostliest(), d.excess})
		}
		x.isolatePods(d, out.Pods)
	}
	x.forgetUnused(all)
	return out
}

// Excesses returns the namespaces that the last call of [Index.Rules] has closed.
func (x *Index) Excesses() []Excess { return x.excesses }

// listDemands counts the rules of each namespace. Pods that are selected alike count once.
func (x *Index) listDemands() []*demand {
	all := map[string]*demand{}
	for _, p := range x.local {
		if p.selection == nil {
			p.selection = x.selectPod(p)
		}
		if *p.selection == (selection{}) {
			continue
		}
		d := all[p.namespace]
		if d == nil {
			d = &demand{namespace: p.namespace, plans: map[string]*chainPlan{}, sets: map[string]*filter.Set{}}
			all[p.namespace] = d
		}
		d.pods = append(d.pods, p)
		for _, plan := range []*chainPlan{p.selection.ingress, p.selection.egress} {
			if plan != nil && d.plans[plan.key] == nil {
				d.plans[plan.key] = plan
				d.rules += plan.cost
			}
		}
	}
	return slices.Collect(maps.Values(all))
}

// expandDemand makes the chains and sets of a namespace, and stops where they pass its budget.
func (x *Index) expandDemand(d *demand) {
	if d.rules > maxRules {
		d.excess = fmt.Sprintf("need %d rules, but the limit is %d", d.rules, maxRules)
		return
	}
	if then, crowded := x.crowded[d.namespace]; !crowded || len(x.addresses) < then {
		if delete(x.crowded, d.namespace); x.fillSets(d) {
			return
		}
		x.crowded[d.namespace] = len(x.addresses)
	}
	d.sets, d.excess = nil, fmt.Sprintf("select more than %d addresses (counted per policy peer, plus %d for each peer)", maxAddresses, setCost)
}

// fillSets reports whether the sets of a namespace are within its budget.
func (x *Index) fillSets(d *demand) bool {
	for key, plan := range d.plans {
		if x.chains[key] == nil {
			x.chains[key] = plan.makeChain()
		}
		for name, g := range x.chains[key].groups {
			if d.sets[name] != nil {
				continue
			}
			d.sets[name] = x.followGroup(g).snapshotSet()
			if d.addresses += countElements(d.sets[name]); d.addresses > maxAddresses {
				return false
			}
		}
	}
	return true
}

// setCost is what a set counts for, in addresses, beyond its elements. The kernel finds a set by walking
// the list of all, so the time to write them grows with the square of their number.
const setCost = 50

func countElements(s *filter.Set) int {
	return setCost + len(s.Members) + 2*len(s.Ranges) + 2*len(s.Ports)
}

// countAddedAddresses counts the elements of the sets that no other namespace has brought.
func (d *demand) countAddedAddresses(have map[string]*filter.Set) (n int) {
	for name, s := range d.sets {
		if have[name] == nil {
			n += countElements(s)
		}
	}
	return n
}

func (d *demand) findCostliest() *networkingv1.NetworkPolicy {
	costs := map[*networkingv1.NetworkPolicy]int{}
	for _, plan := range d.plans {
		for _, one := range plan.directions {
			costs[one.of.source] += one.cost
		}
	}
	return slices.MaxFunc(slices.Collect(maps.Keys(costs)), func(a, b *networkingv1.NetworkPolicy) int {
		return cmp.Or(cmp.Compare(costs[a], costs[b]), cmp.Compare(b.Name, a.Name))
	})
}

// isolatePods adds the pods of a namespace to those of a ruleset.
func (x *Index) isolatePods(d *demand, to map[netip.Addr]filter.Isolation) {
	rulesOf := func(plan *chainPlan) *filter.Chain {
		if plan == nil {
			return nil
		}
		return x.chains[plan.key].rules
	}
	for _, p := range d.pods {
		var i filter.Isolation
		if s := p.selection; d.excess == "" {
			i = filter.Isolation{Ingress: rulesOf(s.ingress), Egress: rulesOf(s.egress)}
		} else {
			i = closeDirections(s.ingress != nil, s.egress != nil)
		}
		if i != (filter.Isolation{}) {
			for _, a := range p.addresses {
				to[a] = i
			}
		}
	}
}

// forgetUnused drops the chains and groups that no namespace needs.
func (x *Index) forgetUnused(all []*demand) {
	chains, groups := make(map[string]*chain, len(x.chains)), make(map[string]*group, len(x.groups))
	for _, d := range all {
		for key := range d.plans {
			if ch := x.chains[key]; ch != nil {
				chains[key] = ch
			}
		}
		for name := range d.sets {
			groups[name] = x.groups[name]
		}
	}
	x.chains, x.groups = chains, groups
}

package render

import (
	"cmp"
	"maps"
	"slices"

	"skein.dev/skein/network/filter"
	"skein.dev/skein/network/lb"
)

// countCost returns what a rule counts for in a budget: each peer once for each protocol, and each port
// once. That is no less than the rules and the sets of ports that it becomes. Named ports of peers are
// another number on each of them, so there each name is like a protocol.
func (r rule) countCost(namesAreOfPeers bool) int {
	kinds := map[port]bool{}
	for _, p := range r.ports {
		kind := port{protocol: p.protocol}
		if namesAreOfPeers {
			kind.name = p.name
		}
		kinds[kind] = true
	}
	return max(1, len(r.peers))*max(1, len(kinds)) + len(r.ports)
}

// matchPorts returns the kernel's rules for the ports of one of a policy, one for each protocol. Named ports
// are those of target; without one they are left out.
func (r rule) matchPorts(target *pod, use func(*group) string) (out []filter.Rule) {
	if r.ports == nil {
		return []filter.Rule{{}}
	}
	byProtocol := map[lb.Protocol][]filter.PortRange{}
	for _, p := range r.ports {
		if p.name != "" && target != nil {
			p.first = target.findPort(p.name, p.protocol)
			p.last = p.first
		}
		if p.name == "" || p.first != 0 {
			byProtocol[p.protocol] = append(byProtocol[p.protocol], filter.PortRange{First: p.first, Last: p.last})
		}
	}
	for _, protocol := range slices.Sorted(maps.Keys(byProtocol)) {
		one := filter.Rule{Protocol: protocol}
		switch all := mergeRanges(byProtocol[protocol]); {
		case all[0].First == 0: // every port
		case len(all) == 1:
			one.First, one.Last = all[0].First, all[0].Last
		default:
			one.Ports = use(&group{ports: all})
		}
		out = append(out, one)
	}
	return out
}

// mergeRanges sorts the ranges, and joins those that touch.
func mergeRanges(all []filter.PortRange) (out []filter.PortRange) {
	slices.SortFunc(all, func(a, b filter.PortRange) int { return cmp.Compare(a.First, b.First) })
	for _, r := range all {
		if n := len(out) - 1; n >= 0 && int(r.First) <= int(out[n].Last)+1 {
			out[n].Last = max(out[n].Last, r.Last)
		} else {
			out = append(out, r)
		}
	}
	return out
}

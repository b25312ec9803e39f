package decide

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// resourceFilter refuses nodes whose free amounts are smaller than the requests.
func resourceFilter(_ *Snapshot, p *PodInfo) filter {
	req := p.Requests
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(req.Other)), p.profile().ignoresResource)
	otherReasons := make([]string, len(others))
	for i, k := range others {
		otherReasons[i] = reasonInsufficient + string(k)
	}
	var last []string // most nodes are refused as the one before was, and share its slice
	return func(n *Node) []string {
		why := make([]string, 0, 4)
		if n.used.Pods+1 > n.allocatable.Pods {
			why = append(why, ReasonPods)
		}
		if isInsufficient(req.CPU, n.used.CPU, n.allocatable.CPU) {
			why = append(why, reasonInsufficient+string(corev1.ResourceCPU))
		}
		if isInsufficient(req.Memory, n.used.Memory, n.allocatable.Memory) {
			why = append(why, reasonInsufficient+string(corev1.ResourceMemory))
		}
		if isInsufficient(req.Ephemeral, n.used.Ephemeral, n.allocatable.Ephemeral) {
			why = append(why, reasonInsufficient+string(corev1.ResourceEphemeralStorage))
		}
		for i, k := range others {
			if isInsufficient(p.requestOn(n, k), n.used.Other[k], n.allocatable.Other[k]) {
				why = append(why, otherReasons[i])
			}
		}
		if len(why) == 0 {
			return nil
		}
		if !slices.Equal(why, last) {
			last = slices.Concat(why)
		}
		return last
	}
}

// isInsufficient compares a request with what is left. A pod that does not
// request a resource fits also where more than all of it is in use.
func isInsufficient(want, used, have int64) bool { return want > 0 && want > have-used }

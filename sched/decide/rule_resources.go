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
	fits := func(n *Node) bool {
		if n.used.Pods+1 > n.allocatable.Pods || isInsufficient(req.CPU, n.used.CPU, n.allocatable.CPU) ||
			isInsufficient(req.Memory, n.used.Memory, n.allocatable.Memory) ||
			isInsufficient(req.Ephemeral, n.used.Ephemeral, n.allocatable.Ephemeral) {
			return false
		}
		for _, k := range others {
			if isInsufficient(p.requestOn(n, k), n.used.Other[k], n.allocatable.Other[k]) {
				return false
			}
		}
		return true
	}
	return func(n *Node) []string {
		if fits(n) {
			return nil
		}
		var why []string
		if n.used.Pods+1 > n.allocatable.Pods {
			why = append(why, ReasonPods)
		}
		add := func(name corev1.ResourceName, want, used, have int64) {
			if isInsufficient(want, used, have) {
				why = append(why, reasonInsufficient+string(name))
			}
		}
		add(corev1.ResourceCPU, req.CPU, n.used.CPU, n.allocatable.CPU)
		add(corev1.ResourceMemory, req.Memory, n.used.Memory, n.allocatable.Memory)
		add(corev1.ResourceEphemeralStorage, req.Ephemeral, n.used.Ephemeral, n.allocatable.Ephemeral)
		for _, k := range others {
			add(k, p.requestOn(n, k), n.used.Other[k], n.allocatable.Other[k])
		}
		return why
	}
}

// isInsufficient compares a request with what is left. A pod that does not
// request a resource fits also where more than all of it is in use.
func isInsufficient(want, used, have int64) bool { return want > 0 && want > have-used }

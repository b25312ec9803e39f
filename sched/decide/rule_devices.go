package decide

import corev1 "k8s.io/api/core/v1"

// Devices tells where a pod's claims for devices can be met. It is asked only about nodes that all
// other rules accept, for its search is costly, and gives the same answer for a node each time.
type Devices interface {
	// Refusal returns why the claims cannot be met on the node, "" if they can.
	Refusal(node *corev1.Node) string
	// Rank is the higher, the earlier in their lists the alternatives are that the pod gets on a
	// node which was not refused.
	Rank(node string) int64
	// Provides reports whether an extended resource is claimed on nodes that do not offer it.
	Provides(resource corev1.ResourceName) bool
	// Failure returns the first error of a search, "" if there was none. It holds for all nodes:
	// a selector that fails on one device is wrong, also where it happens to work.
	Failure() string
	// Beside returns the same claims in a cluster in which other pods have got their devices too.
	Beside(placed []Placement) Devices
}

// deviceFilter refuses nodes on which the pod's claims cannot be met.
func deviceFilter(_ *Snapshot, p *PodInfo) filter {
	if p.Devices == nil {
		return nil
	}
	return func(n *Node) []string {
		if why := p.Devices.Refusal(n.Object); why != "" {
			return oneReason(why)
		}
		return nil
	}
}

// scoreDevices prefers nodes on which the pod gets the alternatives that it lists first.
func scoreDevices(_ *Snapshot, p *PodInfo, nodes []*Node, out []int64) bool {
	if p.Devices == nil {
		return false
	}
	for i, n := range nodes {
		out[i] = p.Devices.Rank(n.Name)
	}
	normalizeScores(out, false)
	return true
}

// requestOn returns how much of an extended resource the pod takes from what the node offers:
// nothing where a claim provides it.
func (p *PodInfo) requestOn(n *Node, resource corev1.ResourceName) int64 {
	if p.Devices != nil && n.allocatable.Other[resource] == 0 && p.Devices.Provides(resource) {
		return 0
	}
	return p.Requests.Other[resource]
}

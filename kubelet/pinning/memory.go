package pinning

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"skein.dev/skein/kubelet/topology"
)

// memoryPolicy decides on which NUMA nodes a container gets its memory and huge pages.
//
// The kernel takes a container's memory from any of its nodes. So that each still finds what
// was set aside for it, the nodes of two containers are the same or have none in common.
type memoryPolicy struct {
	nodes       topology.Mask
	resources   []corev1.ResourceName // memory, and each size of huge pages
	allocatable map[int]map[corev1.ResourceName]int64
}

// newMemoryPolicy checks the settings for memory. It returns nil for the policy None.
func newMemoryPolicy(cfg Config) (*memoryPolicy, error) {
	switch cfg.MemoryPolicy {
	case "Static":
	case "", "None":
		return nil, nil
	default:
		return nil, fmt.Errorf("memoryManagerPolicy: %q is not None or Static", cfg.MemoryPolicy)
	}
	p := &memoryPolicy{nodes: cfg.Machine.AllNodes(), allocatable: map[int]map[corev1.ResourceName]int64{}}
	reserved := map[corev1.ResourceName]int64{}
	for _, n := range cfg.Machine.Nodes {
		p.allocatable[n.ID] = maps.Clone(n.Memory)
		for name := range n.Memory {
			reserved[name] = 0
		}
	}
	for node, list := range cfg.ReservedMemory {
		for name, q := range list {
			if q.Sign() <= 0 || q.Value() > p.allocatable[node][name] {
				return nil, fmt.Errorf("reservedMemory: NUMA node %d does not have %s of %s", node, &q, name)
			}
			p.allocatable[node][name] -= q.Value()
			reserved[name] += q.Value()
		}
	}
	p.resources = slices.Sorted(maps.Keys(reserved))
	for _, name := range p.resources { // or the scheduler would count on memory that no node has
		if want := cfg.Reserved[name]; reserved[name] != want.Value() {
			return nil, fmt.Errorf("reservedMemory: it reserves %s of %s in total, but must reserve %s: the sum of kubeReserved, systemReserved and evictionHard",
				resource.NewQuantity(reserved[name], resource.BinarySI), name, &want)
		}
	}
	return p, nil
}

// listHints returns the sets of nodes that have room for the request.
func (p *memoryPolicy) listHints(pods assignments, r request) []topology.Hint {
	return topology.ListHints(p.nodes, func(nodes topology.Mask) (ever, now bool) {
		ever, now = true, !cutsAcross(pods, nodes)
		for name, want := range r.memory {
			var have int64
			for _, n := range nodes.List() {
				have += p.allocatable[n][name]
			}
			ever = ever && want <= have
			now = now && want <= have-sumTaken(pods, r, nodes, name)
		}
		return ever, now
	})
}

// cutsAcross reports whether a container has some of the nodes, but not exactly these.
func cutsAcross(pods assignments, nodes topology.Mask) bool {
	for _, list := range pods {
		if slices.ContainsFunc(list, func(a Assignment) bool { return a.Nodes&nodes != 0 && a.Nodes != nodes }) {
			return true
		}
	}
	return false
}

// sumTaken returns the bytes on these nodes that the request cannot have. What its own pod's
// init containers leave behind it can.
func sumTaken(pods assignments, r request, nodes topology.Mask, name corev1.ResourceName) int64 {
	var sum int64
	for uid, list := range pods {
		var u usage
		for _, a := range list {
			if a.Nodes == nodes {
				u.add(a.Memory[name], a.Transient)
			}
		}
		if uid == r.pod {
			sum += u.lasting
		} else {
			sum += u.peak
		}
	}
	return sum
}

// chooseNodes returns the fewest nodes that have room for the request and include those wanted.
func (p *memoryPolicy) chooseNodes(pods assignments, r request, wanted topology.Mask) (topology.Mask, error) {
	for _, h := range p.listHints(pods, r) {
		if h.Nodes&wanted == wanted {
			return h.Nodes, nil
		}
	}
	return 0, errors.New("no NUMA nodes with enough memory are available")
}

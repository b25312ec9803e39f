package decide

import (
	"cmp"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/types"
)

// Nominate counts p on a node for which it waits until its victims have ended;
// pods of lower priority do not get these resources. An empty node ends the
// nomination.
func (c *Cluster) Nominate(p *PodInfo, node string) {
	c.ClearNomination(p.Object.UID)
	if node == "" {
		return
	}
	n := c.copyNodeForEdit(node)
	n.nominated = append(slices.Clone(n.nominated), p)
	c.nominated[p.Object.UID] = node
}

// ClearNomination ends a pod's nomination.
func (c *Cluster) ClearNomination(uid types.UID) {
	node, ok := c.nominated[uid]
	if !ok {
		return
	}
	delete(c.nominated, uid)
	n := c.copyNodeForEdit(node)
	n.nominated = slices.DeleteFunc(slices.Clone(n.nominated), func(p *PodInfo) bool { return p.Object.UID == uid })
	if n.Object == nil && len(n.pods) == 0 && len(n.nominated) == 0 {
		delete(c.nodes, node)
	}
}

// NominatedNode returns the node that a pod is nominated for, "" if there is
// none.
func (c *Cluster) NominatedNode(uid types.UID) string { return c.nominated[uid] }

// NominatedPods returns the pods that are nominated for a node.
func (c *Cluster) NominatedPods(node string) []*PodInfo {
	n, ok := c.nodes[node]
	if !ok {
		return nil
	}
	return n.nominated
}

// isNominatedFor reports whether p is nominated for this node.
func (n *Node) isNominatedFor(p *PodInfo) bool {
	return slices.ContainsFunc(n.nominated, func(x *PodInfo) bool { return x.Object.UID == p.Object.UID })
}

// withNominatedPods returns the node with the pods on it that are nominated for it
// and have at least p's priority; nil if there are none.
func (n *Node) withNominatedPods(p *PodInfo) *Node {
	var out *Node
	for _, other := range n.nominated {
		if other.Object.UID == p.Object.UID || other.Priority < p.Priority {
			continue
		}
		if out == nil {
			out = n.mutableCopy()
		}
		out.addPod(other)
	}
	return out
}

// mutableCopy returns a copy of the node for trying other pods on it. It keeps
// the snapshot's own node as original, by which rules that count over the whole
// cluster correct their counts.
func (n *Node) mutableCopy() *Node {
	clone := *n
	clone.original = cmp.Or(n.original, n)
	clone.groups, clone.pods, clone.ports = maps.Clone(n.groups), slices.Clone(n.pods), slices.Clone(n.ports)
	return &clone
}

func (n *Node) addPod(p *PodInfo) {
	n.pods = append(n.pods, p)
	n.countPod(p, 1)
	n.ports = append(n.ports, p.ports...)
}

func (n *Node) removePod(p *PodInfo) {
	n.pods = slices.DeleteFunc(n.pods, func(x *PodInfo) bool { return x == p })
	if n.countPod(p, -1); len(p.ports) == 0 {
		return
	}
	n.ports = nil
	for _, p := range n.pods {
		n.ports = append(n.ports, p.ports...)
	}
}

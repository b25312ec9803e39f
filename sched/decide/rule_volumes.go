package decide

import (
	"slices"

	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
)

// UnboundClaim is a claim that is bound together with its pod.
type UnboundClaim struct {
	Name string
	// Candidates are the volumes that it may be bound to, the best first.
	Candidates []VolumeCandidate
	// Provisioned is whether a volume can be made for it, on the nodes of
	// Topology (nil: all).
	Provisioned bool
	Topology    *nodeaffinity.NodeSelector
	// SelectedNode is the node for which a volume is being made, "" if none is.
	SelectedNode string
	// Bytes is the size that the claim asks for.
	Bytes int64
	// Space has the places at which the storage driver has room for the volume. It counts
	// only if SpaceKnown is set: not every driver says.
	Space      []StorageCapacity
	SpaceKnown bool
}

// StorageCapacity is the free storage that some nodes share (CSIStorageCapacity).
type StorageCapacity struct {
	Nodes labels.Selector
	Bytes int64 // more than 0
}

// freeBytes returns the size of the node's largest storage that has room for the claim, 0 if
// none has.
func (c *UnboundClaim) freeBytes(n *Node) (most int64) {
	for _, s := range c.Space {
		if s.Bytes > most && s.Nodes.Matches(labels.Set(n.Object.Labels)) {
			most = s.Bytes
		}
	}
	return most
}

// hasStorageCapacity reports whether a volume can be made for the claim on the node as far
// as free storage goes.
func (c *UnboundClaim) hasStorageCapacity(n *Node) bool {
	return !c.SpaceKnown || c.SelectedNode == n.Name || c.freeBytes(n) > 0
}

// VolumeCandidate is an available volume.
type VolumeCandidate struct {
	Name         string
	NodeAffinity *nodeaffinity.NodeSelector // nil: all nodes
}

// RequiredDriver is a storage driver that must run on a pod's node, with the nodes on which it does.
type RequiredDriver struct {
	Name  string
	Nodes map[string]bool
}

// volumeFilter refuses nodes from which a bound volume cannot be reached, that lack its
// driver, or where an unbound claim would find no volume.
func volumeFilter(_ *Snapshot, p *PodInfo) filter {
	if len(p.VolumeAffinities) == 0 && len(p.UnboundClaims) == 0 && len(p.RequiredDrivers) == 0 {
		return nil
	}
	bound, wait, full := oneReason(ReasonVolumeNode), oneReason(ReasonVolumeBind), oneReason(ReasonStorageSpace)
	return func(n *Node) []string {
		for _, v := range p.VolumeAffinities {
			if !v.Match(n.Object) {
				return bound
			}
		}
		for _, d := range p.RequiredDrivers {
			if !d.Nodes[n.Name] {
				return oneReason(d.Name + " CSI driver is not installed on the node")
			}
		}
		if _, ok := AssignVolumes(n, p); !ok {
			if slices.ContainsFunc(p.UnboundClaims, func(c UnboundClaim) bool { return len(c.Candidates) == 0 && c.Provisioned && !c.hasStorageCapacity(n) }) {
				return full
			}
			return wait
		}
		return nil
	}
}

// AssignVolumes returns a volume on the node for each unbound claim of p, "" for
// one that is to be provisioned. It returns false if there are not enough.
func AssignVolumes(n *Node, p *PodInfo) ([]string, bool) {
	var taken []string
	for _, w := range p.UnboundClaims {
		if w.SelectedNode != "" && w.SelectedNode != n.Name {
			return nil, false
		}
		i := slices.IndexFunc(w.Candidates, func(c VolumeCandidate) bool {
			return !slices.Contains(taken, c.Name) && (c.NodeAffinity == nil || c.NodeAffinity.Match(n.Object))
		})
		switch {
		case i >= 0:
			taken = append(taken, w.Candidates[i].Name)
		case w.Provisioned && (w.Topology == nil || w.Topology.Match(n.Object)) && w.hasStorageCapacity(n):
			taken = append(taken, "")
		default:
			return nil, false
		}
	}
	return taken, true
}

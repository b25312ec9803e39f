package decide

import (
	"maps"
	"slices"
	"strings"
	"unique"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
)

// Node is one node of a snapshot, immutable.
type Node struct {
	// What each decision reads of each node lies together: it mostly waits for memory.
	unschedulable  bool
	taints         []corev1.Taint
	nominated      []*PodInfo // pods that wait for their victims here
	original       *Node      // set in a mutableCopy: the snapshot's own node
	Zone           string
	allocatable    Resources
	used           Resources // its Pods is their number
	usedForScoring Resources // with the minimum that each pod counts with
	labels         []internedLabel
	Object         *corev1.Node
	Name           string

	hostname      string
	images        map[string]int64 // bytes by name
	pods          []*PodInfo
	ports         []hostPort
	groups        map[string]int // pods per group
	podsWithTerms int            // pods with inter-pod terms
	labelBits     labelBits      // of its pods, and in a mutableCopy of some that are gone
}

// findLabel returns one of the node's labels. Those that pods are spread by are at hand.
func (n *Node) findLabel(key string) (value string, ok bool) {
	switch {
	case key == corev1.LabelTopologyZone && n.Zone != "":
		return n.Zone, true
	case key == corev1.LabelHostname && n.hostname != "":
		return n.hostname, true
	}
	value, ok = n.Object.Labels[key]
	return value, ok
}

// Pods returns the pods counted on the node; the slice is shared.
func (n *Node) Pods() []*PodInfo { return n.pods }

// Snapshot is the cluster at one moment, immutable.
type Snapshot struct {
	nodes          []*Node // by name
	podsWithTerms  int
	hasNominations bool
	edits          int // of the cluster, up to it
	tallies        *tallies
	namespaces     map[string]labels.Set
	nodesWithImage map[string]int // number of nodes by image
	zoneCount      int
	indivisible    map[string]bool // pod groups that are preempted as a whole
}

// Len is the number of nodes.
func (s *Snapshot) Len() int { return len(s.nodes) }

// Nodes returns all nodes; the slice is shared.
func (s *Snapshot) Nodes() []*Node { return s.nodes }

// Node is an immutable node of a snapshot.
func (s *Snapshot) Node(name string) *Node {
	i, ok := s.findNode(name)
	if !ok {
		return nil
	}
	return s.nodes[i]
}

// findNodeAt is [Snapshot.Node] for one that probably has the index i.
func (s *Snapshot) findNodeAt(i int, name string) *Node {
	if i < len(s.nodes) && s.nodes[i].Name == name {
		return s.nodes[i]
	}
	return s.Node(name)
}

func (s *Snapshot) findNode(name string) (int, bool) {
	return slices.BinarySearchFunc(s.nodes, name, func(n *Node, name string) int { return strings.Compare(n.Name, name) })
}

// Cluster is the state from which snapshots are made. A snapshot shares all
// nodes with the one before that have not changed. It is not safe for concurrent
// use.
type Cluster struct {
	nodes        map[string]*Node // without Object: pods are known, the node is not
	placements   map[types.UID]placement
	namespaces   map[string]labels.Set
	lastSnapshot *Snapshot
	rebuildAll   bool            // nodes were added or removed
	changedNodes map[string]bool // since lastSnapshot
	nominated    map[types.UID]string
	groups       groupIndex
	tallies      *tallies
	indivisible  map[string]bool
}

type placement struct {
	node string
	pod  *PodInfo
}

// NewCluster returns an empty cluster.
func NewCluster() *Cluster {
	return &Cluster{
		nodes: map[string]*Node{}, placements: map[types.UID]placement{}, namespaces: map[string]labels.Set{},
		lastSnapshot: &Snapshot{}, changedNodes: map[string]bool{}, nominated: map[types.UID]string{}, groups: newGroupIndex(),
		tallies: &tallies{}, rebuildAll: true,
	}
}

// SetNamespace sets a namespace's labels, which namespace selectors match; nil
// removes it.
func (c *Cluster) SetNamespace(name string, l labels.Set) {
	next := maps.Clone(c.namespaces)
	if l == nil {
		delete(next, name)
	} else {
		next[name] = l
	}
	c.namespaces, c.tallies = next, &tallies{}
}

// SetNode adds or replaces a node; pods counted on it stay.
func (c *Cluster) SetNode(obj *corev1.Node) {
	n := c.copyNodeForEdit(obj.Name)
	images := make(map[string]int64, len(obj.Status.Images))
	for _, im := range obj.Status.Images {
		for _, name := range im.Names {
			images[fullImageName(name)] = im.SizeBytes
		}
	}
	if n.Object == nil || n.Zone != obj.Labels[corev1.LabelTopologyZone] {
		c.rebuildAll = true
	}
	n.images, n.labels = images, internLabels(obj.Labels)
	// Nodes share the bytes of their zone, which are then in the processor's cache.
	n.Object, n.Zone, n.hostname = obj, unique.Make(obj.Labels[corev1.LabelTopologyZone]).Value(), obj.Labels[corev1.LabelHostname]
	n.allocatable = resourcesFromList(obj.Status.Allocatable)
	n.taints, n.unschedulable = obj.Spec.Taints, obj.Spec.Unschedulable
}

// RemoveNode removes a node. Its pods stay known until RemovePod, in case it
// returns.
func (c *Cluster) RemoveNode(name string) {
	n, ok := c.nodes[name]
	if !ok {
		return
	}
	if len(n.pods) == 0 && len(n.nominated) == 0 {
		delete(c.nodes, name)
	} else {
		c.copyNodeForEdit(name).Object = nil
	}
	c.rebuildAll = true
}

// SetPod counts p on a node and no longer on any other.
func (c *Cluster) SetPod(node string, p *PodInfo) {
	c.RemovePod(p.Object.UID)
	n := c.copyNodeForEdit(node)
	n.pods = append(slices.Clone(n.pods), p)
	n.countPod(p, 1)
	n.ports = append(slices.Clone(n.ports), p.ports...)
	c.placements[p.Object.UID] = placement{node: node, pod: p}
	c.groups.countPod(p, 1)
}

// RefreshPod replaces a counted pod by a later version that takes the same of its node. The informer has that in
// memory anyway, and preemption goes by its start time.
func (c *Cluster) RefreshPod(p *corev1.Pod) {
	at, ok := c.placements[p.UID]
	if !ok {
		return
	}
	later, n := *at.pod, c.copyNodeForEdit(at.node)
	later.Object, n.pods = p, slices.Clone(n.pods)
	n.pods[slices.Index(n.pods, at.pod)] = &later
	c.placements[p.UID] = placement{node: at.node, pod: &later}
}

// RemovePod stops counting a pod.
func (c *Cluster) RemovePod(uid types.UID) {
	at, ok := c.placements[uid]
	if !ok {
		return
	}
	delete(c.placements, uid)
	c.groups.countPod(at.pod, -1)
	n := c.copyNodeForEdit(at.node)
	n.pods = slices.DeleteFunc(slices.Clone(n.pods), func(p *PodInfo) bool { return p == at.pod })
	n.countPod(at.pod, -1)
	n.ports, n.labelBits = nil, labelBits{}
	for _, p := range n.pods {
		n.labelBits.addLabels(p.labelHashes)
		n.ports = append(n.ports, p.ports...)
	}
	if n.Object == nil && len(n.pods) == 0 && len(n.nominated) == 0 {
		delete(c.nodes, at.node)
	}
}

// NodeOf returns the node a pod is counted on, "" if none.
func (c *Cluster) NodeOf(uid types.UID) string { return c.placements[uid].node }

// copyNodeForEdit returns a copy of the node that may be changed and that the next
// snapshot shows.
func (c *Cluster) copyNodeForEdit(name string) *Node {
	n, ok := c.nodes[name]
	switch {
	case !ok:
		n = &Node{Name: name, groups: map[string]int{}}
		c.nodes[name] = n
		c.rebuildAll = true
	case !c.changedNodes[name]:
		clone := *n
		clone.groups = maps.Clone(n.groups)
		n = &clone
		c.nodes[name] = n
	}
	c.changedNodes[name] = true
	return n
}

// countPod adds (sign 1) or removes (sign -1) what a pod uses.
func (n *Node) countPod(p *PodInfo, sign int) {
	n.used = n.used.addScaled(p.Requests, int64(sign))
	n.used.Pods += int64(sign)
	n.labelBits.addLabels(p.labelHashes)
	n.usedForScoring = n.usedForScoring.addScaled(p.scoreRequests, int64(sign))
	if p.Group != "" {
		if n.groups[p.Group] += sign; n.groups[p.Group] == 0 {
			delete(n.groups, p.Group)
		}
	}
	if p.hasAffinityTerms() {
		n.podsWithTerms += sign
	}
}

// Snapshot is the immutable state of the cluster at one moment.
func (c *Cluster) Snapshot() *Snapshot {
	if !c.rebuildAll && len(c.changedNodes) == 0 && c.tallies == c.lastSnapshot.tallies {
		return c.lastSnapshot
	}
	s := *c.lastSnapshot
	s.namespaces, s.indivisible, s.tallies, s.hasNominations = c.namespaces, c.indivisible, c.tallies, len(c.nominated) > 0
	s.edits += len(c.changedNodes)
	if c.rebuildAll {
		s.listNodes(c.nodes)
	} else {
		s.nodes = slices.Clone(s.nodes)
		for name := range c.changedNodes {
			if i, ok := s.findNode(name); ok {
				s.replaceNode(i, c.nodes[name])
			}
		}
	}
	c.lastSnapshot, c.rebuildAll, c.changedNodes = &s, false, map[string]bool{} // one that was large stays slow to walk
	return &s
}

// listNodes counts all anew.
func (s *Snapshot) listNodes(all map[string]*Node) {
	s.nodes, s.nodesWithImage, s.podsWithTerms = make([]*Node, 0, len(all)), map[string]int{}, 0
	zones := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if n := all[name]; n.Object != nil {
			s.nodes, s.podsWithTerms, zones[n.Zone] = append(s.nodes, n), s.podsWithTerms+n.podsWithTerms, true
			s.countImages(n, 1)
		}
	}
	s.zoneCount = len(zones)
}

func (s *Snapshot) replaceNode(i int, n *Node) {
	was := s.nodes[i]
	s.nodes[i], s.podsWithTerms = n, s.podsWithTerms+n.podsWithTerms-was.podsWithTerms
	if n.Object != was.Object && !maps.Equal(n.images, was.images) {
		s.nodesWithImage = maps.Clone(s.nodesWithImage)
		s.countImages(was, -1)
		s.countImages(n, 1)
	}
}

func (s *Snapshot) countImages(n *Node, sign int) {
	for name := range n.images {
		if s.nodesWithImage[name] += sign; s.nodesWithImage[name] == 0 {
			delete(s.nodesWithImage, name)
		}
	}
}

package owner

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/status"
)

// Choose returns the peer to answer for an address, "" if there is none. Each address has an order
// of its own among all peers (rendezvous hashing): they share the addresses, and when one goes only
// its own move.
func Choose(a netip.Addr, peers []member.Name) (best member.Name) {
	var highest [sha256.Size]byte
	for _, p := range peers {
		if sum := sha256.Sum256([]byte(string(p) + " " + a.String())); best == "" || bytes.Compare(sum[:], highest[:]) > 0 {
			best, highest = p, sum
		}
	}
	return best
}

// Cluster is what the choice of owners depends on.
type Cluster struct {
	Pools    []addresspool.Pool
	Services []*corev1.Service
	Nodes    []*corev1.Node
	Slices   func(svc *corev1.Service) []*discoveryv1.EndpointSlice
	Peers    []member.Peer
	// Silent are the peers that the store's leader does not reach. That is known seconds before
	// their Nodes say so. Back are those that were a moment ago.
	Silent, Back []member.Name
	// VIP is the virtual address of the API, zero if there is none; VIPOwner has it now.
	VIP      netip.Addr
	VIPOwner member.Name
}

// ListRunning returns the full peers with a Node whose daemon is not known to be away on purpose
// or to restart, and whose replica does not stand still.
func (c Cluster) ListRunning() (out []member.Name) {
	for _, n := range c.Nodes {
		p := member.Find(c.Peers, n.Name)
		if p == nil || p.Worker || p.State == member.Stopped || p.State == member.Restarting || p.State == member.Left ||
			slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == member.DiskFailsTaint }) {
			continue
		}
		out = append(out, p.Name)
	}
	return out
}

// ListPresent returns the full peers that are there and can answer for addresses. That a peer is
// dead it takes from its Node and from Silent, which are the same for all: peers that do not reach
// each other would take addresses from one another without end.
func (c Cluster) ListPresent() []member.Name {
	return slices.DeleteFunc(without(c.ListRunning(), c.Silent), func(p member.Name) bool { return !component.IsReady(c.findNode(p)) })
}

func without(peers, others []member.Name) []member.Name {
	return slices.DeleteFunc(slices.Clone(peers), func(p member.Name) bool { return slices.Contains(others, p) })
}

// findNode returns the Node of a peer that has one.
func (c Cluster) findNode(p member.Name) *corev1.Node {
	return c.Nodes[slices.IndexFunc(c.Nodes, func(n *corev1.Node) bool { return n.Name == string(p) })]
}

// Wants returns who should answer for each address that a Service has from a pool, and for that
// of the API. Peers that have only just come back are the second choice, silent ones the last.
func (c Cluster) Wants() map[netip.Addr]member.Name {
	running := c.ListRunning()
	able := map[netip.Addr][]member.Name{}
	for _, svc := range c.Services {
		if svc.Spec.Type != corev1.ServiceTypeLoadBalancer || !addresspool.IsOurs(svc) {
			continue
		}
		for _, a := range addresspool.Addresses(svc) {
			pool, ok := addresspool.Find(c.Pools, a)
			if !ok || a == c.VIP {
				continue
			}
			peers, shared := able[a]
			if !shared {
				peers = running
			}
			able[a] = c.listAble(peers, svc, pool)
		}
	}
	out := map[netip.Addr]member.Name{}
	for a, peers := range able {
		heard := without(peers, c.Silent)
		if p := cmp.Or(Choose(a, without(heard, c.Back)), Choose(a, heard), Choose(a, peers)); p != "" {
			out[a] = p
		}
	}
	if p := c.chooseForVIP(running); p != "" {
		out[c.VIP] = p
	}
	return out
}

// chooseForVIP returns who should answer for the API. The address stays where it is while it can,
// for a move ends all watches and shells. If no Node is Ready any running peer will do: that is when
// the administrator needs the API most.
func (c Cluster) chooseForVIP(running []member.Name) member.Name {
	if !c.VIP.IsValid() {
		return ""
	}
	cannot := func(p member.Name) bool {
		_, excluded := c.findNode(p).Labels[corev1.LabelNodeExcludeBalancers]
		return excluded || !slices.ContainsFunc(member.Find(c.Peers, string(p)).Addresses, func(a netip.Addr) bool { return a.Is4() == c.VIP.Is4() })
	}
	for _, peers := range [][]member.Name{c.ListPresent(), without(running, c.Silent), running} {
		peers = slices.DeleteFunc(slices.Clone(peers), cannot)
		if better := slices.DeleteFunc(slices.Clone(peers), c.hidesClients); len(better) > 0 {
			peers = better
		}
		if slices.Contains(peers, c.VIPOwner) {
			return c.VIPOwner
		}
		if len(peers) > 0 {
			return Choose(c.VIP, peers)
		}
	}
	return ""
}

// hidesClients reports whether a peer forwards in user space. Its API then sees the peer itself as
// the client at the virtual address, and no worker can join there.
func (c Cluster) hidesClients(p member.Name) bool {
	return slices.ContainsFunc(c.findNode(p).Status.Conditions, func(is corev1.NodeCondition) bool {
		return is.Type == status.UserspaceProxy && is.Status == corev1.ConditionTrue
	})
}

// listAble returns those of the peers to which clients of the service can be sent. With
// externalTrafficPolicy Local these have its pods; if none that is heard has, any can relay to the
// machines that do, such as workers.
func (c Cluster) listAble(peers []member.Name, svc *corev1.Service, pool addresspool.Pool) []member.Name {
	peers = slices.DeleteFunc(slices.Clone(peers), func(p member.Name) bool { return !isInPool(c.findNode(p), pool) })
	if !isLocal(svc) {
		return peers
	}
	near := slices.DeleteFunc(slices.Clone(peers), func(p member.Name) bool { return !component.HasReadyEndpoint(c.Slices(svc), string(p)) })
	if len(without(near, c.Silent)) > 0 || !isRelayed(svc) {
		return near
	}
	if ready, _ := c.listMachines(svc, pool); len(ready) == 0 {
		return near
	}
	return slices.DeleteFunc(peers, c.hidesClients) // it may have no nftables
}

// isInPool reports whether a node takes clients at the addresses of a pool.
func isInPool(node *corev1.Node, pool addresspool.Pool) bool {
	for label, want := range pool.Spec.NodeSelector {
		if got, ok := node.Labels[label]; !ok || got != want {
			return false
		}
	}
	return component.TakesClients(node)
}

package owner

import (
	"bytes"
	"crypto/sha256"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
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
}

// ListPresent returns the full peers that are there and can answer for addresses. That a peer is
// dead it takes from its Node, which is the same for all: peers that do not reach each other
// would take addresses from one another without end. That one stops or restarts it says itself.
func (c Cluster) ListPresent() (out []member.Name) {
	for _, n := range c.Nodes {
		p := member.Find(c.Peers, n.Name)
		if p == nil || p.Worker || p.State == member.Stopped || p.State == member.Restarting || p.State == member.Left || !component.IsReady(n) {
			continue
		}
		out = append(out, p.Name)
	}
	return out
}

// Wants returns who should answer for each address that a Service has from a pool.
func (c Cluster) Wants() map[netip.Addr]member.Name {
	present := c.ListPresent()
	able := map[netip.Addr][]member.Name{}
	for _, svc := range c.Services {
		if svc.Spec.Type != corev1.ServiceTypeLoadBalancer || !addresspool.IsOurs(svc) {
			continue
		}
		for _, a := range addresspool.Addresses(svc) {
			pool, ok := addresspool.Find(c.Pools, a)
			if !ok {
				continue
			}
			peers, shared := able[a]
			if !shared {
				peers = present
			}
			able[a] = slices.DeleteFunc(slices.Clone(peers), func(p member.Name) bool { return !c.mayAnswer(p, svc, pool) })
		}
	}
	out := map[netip.Addr]member.Name{}
	for a, peers := range able {
		if p := Choose(a, peers); p != "" {
			out[a] = p
		}
	}
	return out
}

// mayAnswer reports whether clients of the service can be sent to the peer.
func (c Cluster) mayAnswer(p member.Name, svc *corev1.Service, pool addresspool.Pool) bool {
	i := slices.IndexFunc(c.Nodes, func(n *corev1.Node) bool { return n.Name == string(p) })
	if i < 0 || !component.TakesClients(c.Nodes[i]) {
		return false
	}
	for label, want := range pool.Spec.NodeSelector {
		if got, ok := c.Nodes[i].Labels[label]; !ok || got != want {
			return false
		}
	}
	return svc.Spec.ExternalTrafficPolicy != corev1.ServiceExternalTrafficPolicyLocal || component.HasReadyEndpoint(c.Slices(svc), string(p))
}

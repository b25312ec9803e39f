package render

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/network/lb"
)

// Rank is the priority of a claim to a front; the lowest wins. What the cluster
// has allocated comes before what users have chosen.
type Rank int

// The ranks, by the origin of the front.
const (
	ClusterAddress  Rank = iota // allocated to one service
	NodePort                    // allocated to one service
	BalancerAddress             // set by the load balancer's controller
	ExternalAddress             // written by users
	HostPort                    // of a pod on this machine
)

// Claim is a front that a service or pod asks for, with the service to write
// there.
type Claim struct {
	lb.Service
	By    Rank
	Since time.Time // creation time of its object: within a rank the oldest wins
}

// Refusal is a front that a service or pod asks for and does not get.
type Refusal struct {
	Front lb.Front
	Why   string // continues a sentence that begins with the front
}

func (r Refusal) String() string { return r.Front.String() + " " + r.Why }

// Reserved are the mesh's own addresses and ports. The kernel sends packets to a
// front before it looks for sockets of the machine, so a front could cut the
// mesh off.
type Reserved struct {
	// Ranges are the cluster's ranges for services and pods.
	Ranges []netip.Prefix
	// Machines are the addresses of all peers, Ports the ports on which the mesh
	// listens there.
	Machines map[netip.Addr]bool
	Ports    []lb.Port
	// Listening are the ports on which other programs of this machine listen, such as its
	// SSH server. No service takes them from a machine by naming its address, and no pod by a host
	// port; to the addresses of other machines connections go unchanged then, and each of them
	// decides for itself.
	Listening map[lb.Port]bool
	// VIP is the virtual address of the API, zero if there is none.
	VIP netip.Addr
	// FirstNodePort to LastNodePort are allocated by the cluster. No service
	// gets one of them by naming a machine's address.
	FirstNodePort, LastNodePort uint16
}

// whyRefused returns why a claim is not allowed, "" if it is.
func (r Reserved) whyRefused(c Claim) string {
	f := c.Front
	if c.By == ClusterAddress {
		return ""
	}
	if f.Addr == r.VIP {
		return "uses the virtual address of the API"
	}
	external := c.By == BalancerAddress || c.By == ExternalAddress
	if external {
		for _, p := range r.Ranges {
			if p.Contains(f.Addr) {
				return fmt.Sprintf("is in the cluster's own address range %s", p)
			}
		}
	}
	if external && !r.Machines[f.Addr] {
		return "" // not an address of a machine
	}
	switch {
	case slices.Contains(r.Ports, lb.Port{Protocol: f.Protocol, Number: f.Port}):
		return "is a port that Skein itself listens on"
	case (external || c.By == HostPort) && ingressclass.FirstGatewayPort <= f.Port && f.Port <= ingressclass.LastGatewayPort:
		return fmt.Sprintf("is a machine port in the range reserved for Gateways, %d-%d", ingressclass.FirstGatewayPort, ingressclass.LastGatewayPort)
	case (external || c.By == HostPort) && r.Listening[lb.Port{Protocol: f.Protocol, Number: f.Port}]:
		return "is a port that a process on the machine already listens on"
	case external && r.FirstNodePort <= f.Port && f.Port <= r.LastNodePort:
		return fmt.Sprintf("is a machine port in the node port range, %d-%d", r.FirstNodePort, r.LastNodePort)
	}
	return ""
}

// Claims decides which claim gets each front. Its zero value has no claims.
type Claims struct {
	byFront map[lb.Front][]heldClaim // the first one wins
	byKey   map[string][]lb.Front
}

type heldClaim struct {
	Claim
	key string
}

// HostPorts returns the claims of host ports. A front at one address of the
// machine comes before node ports, which are at all addresses, so a host port
// that is also a service's node port in all is refused.
func HostPorts(ports []lb.Service, at Place, all *Claims) ([]Claim, []Refusal) {
	var out []Claim
	var refused []Refusal
	for _, s := range ports {
		c := Claim{Service: s, By: HostPort}
		why := at.Reserved.whyRefused(c)
		if slices.Contains(at.Own, s.Front.Addr) {
			why = "is the address of the cluster DNS"
		}
		node := s.Front
		node.Addr = netip.IPv4Unspecified()
		if s.Front.Addr.Is6() {
			node.Addr = netip.IPv6Unspecified()
		}
		if owner, ok := all.Owner(node); ok && owner.By == NodePort && why == "" && node != s.Front {
			why = "is taken by " + owner.Name
		}
		if why != "" {
			refused = append(refused, Refusal{s.Front, why})
		} else {
			out = append(out, c)
		}
	}
	return out, refused
}

// compareClaims orders the claims to a front, the winner first. The key decides
// between objects of the same second, so that all peers agree.
func (h heldClaim) compareClaims(o heldClaim) int {
	return cmp.Or(cmp.Compare(h.By, o.By), h.Since.Compare(o.Since), cmp.Compare(h.key, o.key))
}

// Put replaces the claims of a key, which must have different fronts. It returns
// the fronts whose owner may have changed.
func (c *Claims) Put(key string, all []Claim) []lb.Front {
	if c.byFront == nil {
		c.byFront, c.byKey = map[lb.Front][]heldClaim{}, map[string][]lb.Front{}
	}
	touched := map[lb.Front]bool{}
	for _, f := range c.byKey[key] {
		touched[f] = true
		others := slices.DeleteFunc(slices.Clone(c.byFront[f]), func(h heldClaim) bool { return h.key == key })
		if c.byFront[f] = others; len(others) == 0 {
			delete(c.byFront, f)
		}
	}
	delete(c.byKey, key)
	for _, claim := range all {
		f := claim.Front
		touched[f] = true
		c.byFront[f] = append(c.byFront[f], heldClaim{claim, key})
		slices.SortFunc(c.byFront[f], heldClaim.compareClaims)
		c.byKey[key] = append(c.byKey[key], f)
	}
	return slices.SortedFunc(maps.Keys(touched), lb.Front.Compare)
}

// Owner returns the claim that gets a front.
func (c *Claims) Owner(f lb.Front) (Claim, bool) {
	if all := c.byFront[f]; len(all) > 0 {
		return all[0].Claim, true
	}
	return Claim{}, false
}

// Rivals returns the keys of all claims to a front, the owner's first.
func (c *Claims) Rivals(f lb.Front) []string {
	var out []string
	for _, h := range c.byFront[f] {
		out = append(out, h.key)
	}
	return out
}

// Lost returns the fronts that a key claims and another one gets.
func (c *Claims) Lost(key string) []Refusal {
	var out []Refusal
	for _, f := range c.byKey[key] {
		if has := c.byFront[f][0]; has.key != key {
			out = append(out, Refusal{f, "is taken by " + has.Name})
		}
	}
	return out
}

package roster

import (
	"fmt"
	"net"
	"net/netip"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/role"
	"skein.dev/skein/gossip"
	"skein.dev/skein/identity"
	"skein.dev/skein/network"
)

// JoinedAt is the annotation of a Peer that says when its server was admitted,
// until that has started.
const JoinedAt = "mesh.skein.dev/joined-at"

// NewPeer returns the Peer object of a machine.
func NewPeer(name member.Name, spec v1alpha1.PeerSpec) *v1alpha1.Peer {
	return &v1alpha1.Peer{
		TypeMeta:   metav1.TypeMeta{APIVersion: v1alpha1.SchemeGroupVersion.String(), Kind: "Peer"},
		ObjectMeta: metav1.ObjectMeta{Name: string(name), Labels: map[string]string{corev1.LabelHostname: string(name)}},
		Spec:       spec,
	}
}

// AddressOf returns the entry of p in the list of peers that a joiner is given.
func AddressOf(p v1alpha1.Peer) identity.PeerAddress {
	return identity.PeerAddress{
		Name: member.Name(p.Name), ServerID: member.ServerID(p.Spec.ServerID),
		Address: HostPort(p), Fingerprint: p.Spec.Fingerprint,
	}
}

// HostPort returns the first address on record of p, with its port.
func HostPort(p v1alpha1.Peer) string {
	return net.JoinHostPort(p.Spec.Addresses[0], strconv.Itoa(int(p.Spec.Port)))
}

// ListFullPeers returns where the full peers but the named one are.
func ListFullPeers(known []v1alpha1.Peer, but string) []identity.PeerAddress {
	var out []identity.PeerAddress
	for _, p := range known {
		if p.Name != but && p.Spec.Class != v1alpha1.Worker {
			out = append(out, AddressOf(p))
		}
	}
	return out
}

// FormatAll returns addresses or ranges as a Peer has them.
func FormatAll[T fmt.Stringer](values []T) []string {
	out := make([]string, 0, len(values))
	for _, v := range values {
		out = append(out, v.String())
	}
	return out
}

// ParseAddrs reads the addresses of a Peer, leaving out what is malformed.
func ParseAddrs(texts []string) []netip.Addr {
	var out []netip.Addr
	for _, t := range texts {
		if a, err := netip.ParseAddr(t); err == nil {
			out = append(out, a)
		}
	}
	return out
}

// currentAddresses returns the addresses of a peer on record: those that gossip has, if
// it sees that very peer. One that was given another address can only write it
// down once the store's leader reaches it there.
func currentAddresses(p *v1alpha1.Peer, seen member.Peer) []netip.Addr {
	if len(seen.Addresses) > 0 {
		return seen.Addresses
	}
	return ParseAddrs(p.Spec.Addresses)
}

// DialAddress returns host:port at which other peers dial p.
func DialAddress(p *v1alpha1.Peer, seen member.Peer) string {
	if at := currentAddresses(p, seen); len(at) > 0 {
		return netip.AddrPortFrom(at[0], uint16(p.Spec.Port)).String()
	}
	return HostPort(*p)
}

// ParseValidPrefixes reads the ranges of a Peer, leaving out what is malformed.
func ParseValidPrefixes(texts []string) []netip.Prefix {
	var out []netip.Prefix
	for _, t := range texts {
		if p, err := netip.ParsePrefix(t); err == nil {
			out = append(out, p)
		}
	}
	return out
}

// SeedMembers are the peers a joiner was told of, for gossip to begin with.
func SeedMembers(seeds []identity.PeerAddress) []gossip.Member {
	var out []gossip.Member
	for _, s := range seeds {
		at, err := netip.ParseAddrPort(s.Address)
		if err != nil {
			continue
		}
		out = append(out, gossip.Member{Name: s.Name, ServerID: s.ServerID, Addresses: []netip.Addr{at.Addr()}, Port: at.Port()})
	}
	return out
}

// FindPort returns where a peer on record is dialed.
func FindPort(p *v1alpha1.Peer) netip.AddrPort {
	a, _ := netip.ParseAddr(p.Spec.Addresses[0]) // the API has checked it
	return netip.AddrPortFrom(a, uint16(p.Spec.Port))
}

// RolesOf returns the roles that the peer on record declines.
func RolesOf(p *v1alpha1.Peer) []role.Name {
	var out []role.Name
	for _, text := range p.Spec.Declines {
		out = append(out, role.Name(text))
	}
	return out
}

// RoleNames returns roles as a Peer has them.
func RoleNames(names []role.Name) []string {
	var out []string
	for _, n := range names {
		out = append(out, string(n))
	}
	return out
}

// IsBehindNAT reports whether the machine on record goes by its address in the tunnel.
func IsBehindNAT(p *v1alpha1.Peer) bool {
	return network.Peer{Addresses: ParseAddrs(p.Spec.Addresses), PodCIDRs: ParseValidPrefixes(p.Spec.PodCIDRs)}.IsBehindNAT()
}

// ChooseWorkerAddress returns the address by which a worker on record goes while it connects from
// host:port.
func ChooseWorkerAddress(worker *v1alpha1.Peer, from string) netip.Addr {
	if IsBehindNAT(worker) {
		return network.AddressBehindNAT(ParseValidPrefixes(worker.Spec.PodCIDRs))
	}
	at, _ := netip.ParseAddrPort(from) // the server's own word
	return at.Addr().Unmap()
}

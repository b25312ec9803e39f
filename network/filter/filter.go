// Package filter has the types in which the packet filter of a machine's pods is
// programmed into its kernel. Package policy renders NetworkPolicies into them,
// package nft writes them.
//
// Its invariant: values are never changed once they were handed over. So a set or a
// chain that did not change is recognized by its pointer, and costs nothing.
package filter

import (
	"net/netip"

	"go4.org/netipx"

	"skein.dev/skein/network/lb"
)

// Ruleset is the whole filter of one machine. The zero value filters nothing.
type Ruleset struct {
	// Pods are the pods of this machine that are isolated, by address.
	Pods map[netip.Addr]Isolation
	// Sets are the groups of addresses and of ports that the rules name.
	Sets map[string]*Set
}

// Isolation says who may open connections to a pod, and to whom it may open some. A
// direction without a chain is not isolated. Replies always pass, and so does what the pod
// exchanges with itself and with its own machine.
type Isolation struct {
	Ingress, Egress *Chain
}

// Chain allows what matches any of its rules and drops the rest.
type Chain struct {
	// Name is derived from the rules: chains of one name have the same ones.
	Name  string
	Rules []Rule
}

// Rule matches connections by the address of the pod's peer and by their destination port.
type Rule struct {
	// Peers names a set with the peer's address; empty: every address. If the set has
	// ports, Protocol and ports of the rule are not set.
	Peers string
	// Protocol of the connection; 0: every one.
	Protocol lb.Protocol
	// First and Last are the destination ports; 0: every one.
	First, Last uint16
	// Ports names a set with the destination port, in place of First and Last.
	Ports string
}

// Set is a group of addresses. It has members or ranges, of both address families, or else Ports.
type Set struct {
	// Members are single addresses. Either all of them have a port or none.
	Members map[Member]struct{}
	// WithPorts says that the members have ports.
	WithPorts bool
	// Ranges are sorted and do not touch each other.
	Ranges []netipx.IPRange
	// Ports are sorted and do not touch each other.
	Ports []PortRange
}

// PortRange has the ports from First to Last, both included.
type PortRange struct{ First, Last uint16 }

// Member is an address, or one of its ports.
type Member struct {
	Addr     netip.Addr
	Protocol lb.Protocol
	Port     uint16
}

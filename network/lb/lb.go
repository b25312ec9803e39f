// Package lb has the types in which services are programmed into a peer's
// kernel: fronts, which are addresses and ports, and the backends behind each.
// Package proxy renders services into them, packages nft, ipvs and userspace
// carry them out.
//
// Its invariant: a front identifies a service; two services never share one.
package lb

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// Protocol is an IP protocol number.
type Protocol uint8

// The protocols of services.
const (
	TCP  Protocol = 6
	UDP  Protocol = 17
	SCTP Protocol = 132
)

// String returns the protocol as Kubernetes writes it.
func (p Protocol) String() string {
	switch p {
	case TCP:
		return "TCP"
	case UDP:
		return "UDP"
	case SCTP:
		return "SCTP"
	}
	return fmt.Sprintf("protocol %d", uint8(p))
}

// ParseProtocol returns the protocol that Kubernetes calls p; ok is false if it is none of
// services.
func ParseProtocol(p corev1.Protocol) (_ Protocol, ok bool) {
	switch p {
	case corev1.ProtocolTCP, "":
		return TCP, true
	case corev1.ProtocolUDP:
		return UDP, true
	case corev1.ProtocolSCTP:
		return SCTP, true
	}
	return 0, false
}

// Front is an address and port that clients connect to.
type Front struct {
	// Addr is the service's address. The unspecified address of a family
	// means every address of the machine: a node port.
	Addr     netip.Addr
	Protocol Protocol
	Port     uint16
}

// String returns the front like "TCP 10.96.0.1:443".
func (f Front) String() string {
	return f.Protocol.String() + " " + netip.AddrPortFrom(f.Addr, f.Port).String()
}

// Compare orders fronts by address, port and protocol.
func (f Front) Compare(o Front) int {
	return cmp.Or(f.Addr.Compare(o.Addr), cmp.Compare(f.Port, o.Port), cmp.Compare(f.Protocol, o.Protocol))
}

// Port is one of a machine's ports, whatever the address.
type Port struct {
	Protocol Protocol
	Number   uint16
}

// Service is a front with its backends and how connections are sent to them.
type Service struct {
	Front Front
	// Name is "namespace/name:port", for people.
	Name string
	// Backends get the connections, at random or in turn. They are of the front's
	// address family, sorted, without duplicates. Without any, connections are
	// refused.
	Backends []netip.AddrPort
	// Inside, if not empty, gets the connections from the cluster's pods and the
	// machine itself in place of Backends. It is sorted like those.
	Inside []netip.AddrPort
	// Sources, if not empty, are the only addresses that may connect; packets
	// from others are dropped. They are sorted and of the front's family.
	Sources []netip.Prefix
	// Affinity keeps a client on its backend until it has not connected for this
	// time; 0 means no affinity. It is at least a second.
	Affinity time.Duration
	// Drop drops the packets to a front without backends in place of refusing
	// them: the service has backends, but not on this machine.
	Drop bool
	// Masquerade gives connections the machine's source address, because replies
	// of the backend must come back through it.
	Masquerade bool
	// Local opens the front only while its address is one of the machine's. A
	// host port on another address would take connections that are not for it.
	Local bool
	// UID is that of the API object behind the service, for events about it. The
	// kernel does not have it.
	UID string
}

// Equal reports whether both are the same for the kernel.
func (s Service) Equal(o Service) bool {
	return s.Front == o.Front && s.Name == o.Name && s.Affinity == o.Affinity && s.Drop == o.Drop &&
		s.Masquerade == o.Masquerade && s.Local == o.Local && slices.Equal(s.Backends, o.Backends) &&
		slices.Equal(s.Inside, o.Inside) && slices.Equal(s.Sources, o.Sources)
}

// Leads reports whether the backend gets connections of the service.
func (s Service) Leads(to netip.AddrPort) bool {
	return slices.Contains(s.Backends, to) || slices.Contains(s.Inside, to)
}

// SendsDatagramsTo reports whether the service leads by UDP to one of the ports. One of the mesh's
// is that of its tunnel, which trusts what comes from a machine: only the kernel's forwarding has
// the filter that keeps others from sending there in the machine's name.
func (s Service) SendsDatagramsTo(ports []Port) bool {
	return s.Front.Protocol == UDP && slices.ContainsFunc(slices.Concat(s.Backends, s.Inside), func(b netip.AddrPort) bool {
		return slices.Contains(ports, Port{UDP, b.Port()})
	})
}

// Validate returns an error for a service that no kernel can have.
func (s Service) Validate() error {
	if !s.Front.Addr.IsValid() || s.Front.Port == 0 {
		return fmt.Errorf("service %s: frontend %s is incomplete", s.Name, s.Front)
	}
	if s.Affinity != 0 && s.Affinity < time.Second {
		return fmt.Errorf("service %s: affinity %s is under a second", s.Name, s.Affinity)
	}
	for _, src := range s.Sources {
		if src.Addr().Is4() != s.Front.Addr.Is4() {
			return fmt.Errorf("service %s: source range %s is not in the frontend's IP family", s.Name, src)
		}
	}
	return errors.Join(s.validateBackends(s.Backends), s.validateBackends(s.Inside))
}

func (s Service) validateBackends(all []netip.AddrPort) error {
	for i, b := range all {
		if b.Addr().Is4() != s.Front.Addr.Is4() {
			return fmt.Errorf("service %s: backend %s is not in the frontend's IP family", s.Name, b)
		}
		if b.Port() == 0 {
			return fmt.Errorf("service %s: backend %s has no port", s.Name, b)
		}
		if i > 0 && all[i-1].Compare(b) >= 0 {
			return fmt.Errorf("service %s: backends are not sorted", s.Name)
		}
	}
	return nil
}

// Change has the services to write and the fronts to remove. A service replaces
// what its front had. Removing a front that does not exist is no error.
type Change struct {
	Set    []Service
	Remove []Front
}

// Refusal returns a *RefusedError with the services, nil if there are none.
func Refusal(services []Refused) error {
	if len(services) == 0 {
		return nil
	}
	return &RefusedError{Services: services}
}

// RefusedError lists the services of a change that were not written. The rest
// was: one bad service must not stop the others.
type RefusedError struct {
	Services []Refused
}

// Refused is a service that was not written, with the reason.
type Refused struct {
	Service
	Err error
}

func (e *RefusedError) Error() string {
	first := e.Services[0]
	return fmt.Sprintf("%d services were not written, the first is %s at %s: %v", len(e.Services), first.Name, first.Front, first.Err)
}

// Unwrap returns the reasons.
func (e *RefusedError) Unwrap() []error {
	var all []error
	for _, r := range e.Services {
		all = append(all, r.Err)
	}
	return all
}

// errTwice is the reason for a service whose front another one of the change
// has.
var errTwice = errors.New("another service in the same update has the same frontend")

// Sift separates the services to write from those that are invalid, and from all
// but the first with the same front.
func (c Change) Sift() (sound []Service, refused []Refused) {
	seen := make(map[Front]bool, len(c.Set))
	sound = make([]Service, 0, len(c.Set))
	for _, s := range c.Set {
		err := s.Validate()
		if err == nil && seen[s.Front] {
			err = errTwice
		}
		if err != nil {
			refused = append(refused, Refused{s, err})
			continue
		}
		seen[s.Front] = true
		sound = append(sound, s)
	}
	return sound, refused
}

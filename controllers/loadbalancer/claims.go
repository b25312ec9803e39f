package loadbalancer

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/internal/portgrant"
)

// claim is what a service wants of the machines, and what it has of them.
type claim struct {
	svc    *corev1.Service
	wanted []string             // addresses
	held   []corev1.ServicePort // those of its ports that it has been granted
	since  time.Time            // when that was

	won []string // of wanted: where it gets all its ports
	why string   // not at the others
}

func newClaim(svc *corev1.Service, c cluster) *claim {
	out := &claim{svc: svc, wanted: listAddresses(svc, c.nodes)}
	// Who has no machine now claims all, so that a restart of its pod costs it no port.
	if svc.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
		if serving := listAddresses(svc, c.listServingNodes(svc)); len(serving) > 0 {
			out.wanted = serving
		}
	}
	switch g := portgrant.Read(svc); {
	case g.Place == portgrant.OnMachines:
		out.held, out.since = g.Select(svc.Spec.Ports), g.Since
	case g.IsZero() && slices.ContainsFunc(out.wanted, out.hasAddress): // from a version that recorded no grants
		out.held, out.since = svc.Spec.Ports, svc.CreationTimestamp.Time
	}
	return out
}

func (cl *claim) hasAddress(ip string) bool {
	return slices.ContainsFunc(cl.svc.Status.LoadBalancer.Ingress, func(i corev1.LoadBalancerIngress) bool { return i.IP == ip })
}

// compareClaims puts those first that have been granted ports. Age decides only between new ones.
func compareClaims(a, b *claim) int {
	if (len(a.held) == 0) != (len(b.held) == 0) {
		return cmp.Compare(len(b.held), len(a.held))
	}
	if len(a.held) == 0 {
		return compareAge(a.svc, b.svc)
	}
	return cmp.Or(a.since.Compare(b.since), compareAge(a.svc, b.svc))
}

// portOwners has who gets a port at an address.
type portOwners map[addressPort]*claim

type addressPort struct {
	address  string
	port     int32
	protocol corev1.Protocol
}

// takePorts gives a claim those of the ports that are free at an address.
func (o portOwners) takePorts(cl *claim, address string, ports []corev1.ServicePort) {
	for _, p := range ports {
		if key := (addressPort{address, p.Port, p.Protocol}); o[key] == nil {
			o[key] = cl
		}
	}
}

// whyTaken returns why a claim cannot have all its ports at an address, "" if it can.
func (o portOwners) whyTaken(cl *claim, address string) string {
	for _, p := range cl.svc.Spec.Ports {
		if other := o[addressPort{address, p.Port, p.Protocol}]; other != nil && other != cl {
			return fmt.Sprintf("port %s of the machines is taken by %s/%s", portgrant.Name(p), other.svc.Namespace, other.svc.Name)
		}
	}
	return ""
}

// settleClaim returns the claim of a service, once it is decided against all that want one of its ports. Who
// serves a port at an address keeps it there. Who has ports gets the further addresses at which they are free;
// a new claim gets all that it wants or nothing, for a share would change with each move of a rival's pod.
func settleClaim(svc *corev1.Service, c cluster) *claim {
	own := newClaim(svc, c)
	all, wanted := []*claim{own}, portgrant.New(portgrant.OnMachines, time.Time{}, svc.Spec.Ports)
	for _, other := range c.services {
		if compareAge(other, svc) != 0 && addresspool.IsOurs(other) && slices.ContainsFunc(other.Spec.Ports, wanted.Has) {
			all = append(all, newClaim(other, c))
		}
	}
	slices.SortFunc(all, compareClaims)
	owners := portOwners{}
	for _, cl := range all {
		for _, address := range cl.wanted {
			if cl.hasAddress(address) {
				owners.takePorts(cl, address, cl.held)
			}
		}
	}
	for _, cl := range all {
		cl.decide(owners, c)
	}
	return own
}

// decide gives the claim what is left for it.
func (cl *claim) decide(owners portOwners, c cluster) {
	byIngress := cl.whyIngressesWin(c)
	for _, address := range cl.wanted {
		if why := cmp.Or(owners.whyTaken(cl, address), byIngress); why != "" {
			cl.why = why
		} else {
			cl.won = append(cl.won, address)
		}
	}
	if cl.why != "" && len(cl.held) == 0 {
		cl.won = nil
	}
	for _, address := range cl.wanted {
		owners.takePorts(cl, address, cl.held)
	}
	for _, address := range cl.won {
		owners.takePorts(cl, address, cl.svc.Spec.Ports)
	}
}

// whyIngressesWin returns why the service cannot have a port of HTTP, "" if it can. Ingresses have those that were
// not granted before. One of the same second as the service wins in any case: what is applied together has one outcome.
func (cl *claim) whyIngressesWin(c cluster) string {
	wanted := ingressclass.ListPorts(cl.svc)
	if len(wanted) == 0 {
		return ""
	}
	held := ingressclass.ListPorts(&corev1.Service{Spec: corev1.ServiceSpec{Ports: cl.held}})
	for _, i := range c.ingresses {
		if len(held) < len(wanted) || i.CreationTimestamp.Equal(&cl.svc.CreationTimestamp) {
			return fmt.Sprintf("ports 80 and 443 of the machines are taken by the Ingress %s/%s. "+
				"To use another ingress controller, set that controller's ingressClassName on all Ingresses", i.Namespace, i.Name)
		}
	}
	return ""
}

// chooseGrant returns what is to be on record of a claim that is settled.
func (cl *claim) chooseGrant(now time.Time) portgrant.Grant {
	switch {
	case len(cl.wanted) == 0:
		return portgrant.Grant{}
	case cl.winsNewPorts():
		return portgrant.New(portgrant.OnMachines, now, cl.svc.Spec.Ports)
	}
	return portgrant.New(portgrant.OnMachines, cl.since, cl.held)
}

// winsNewPorts reports whether a claim that is settled gets ports that it did not hold.
func (cl *claim) winsNewPorts() bool { return len(cl.won) > 0 && len(cl.held) < len(cl.svc.Spec.Ports) }

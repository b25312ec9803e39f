// Package render computes from Services and EndpointSlices the fronts and
// backends that a peer's kernel shall have.
//
// Its invariant: it is pure, and a service never loses its last endpoints
// because their peers seem to be dead.
package render

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
	"skein.dev/skein/internal/portgrant"
	"skein.dev/skein/network/lb"
)

// labelProxyName on a Service means that another proxy is responsible for it;
// labelHeadless on an EndpointSlice that no proxy may use it.
const (
	labelProxyName = "service.kubernetes.io/service-proxy-name"
	labelHeadless  = corev1.IsHeadlessService
)

// Place is the peer for which services are rendered.
type Place struct {
	Peer member.Name
	Zone string
	// Dead are the peers that are confirmed dead.
	Dead map[member.Name]bool
	// Own are addresses that the peer serves itself, such as the cluster DNS.
	// Services there are not proxied.
	Own []netip.Addr
	// Reserved are the mesh's own addresses and ports.
	Reserved Reserved
	// Over says what the service does not get, as a [Budget] has decided.
	Over Excess
	// Adopted are the fronts that the kernel had when the proxy started.
	Adopted map[lb.Front]bool
}

// Service returns a claim for each address and port of a service, ordered by
// front, and those that it must not have. It ignores slices of other address
// types than IPv4 and IPv6, and only reads the objects.
func Service(svc *corev1.Service, eps []*discoveryv1.EndpointSlice, at Place) ([]Claim, []Refusal) {
	if !isProxied(svc) {
		return nil, nil
	}
	var out []Claim
	var refused []Refusal
	balanced, external, grant := balancerIPs(svc), parseAddrs(svc.Spec.ExternalIPs), portgrant.Read(svc)
	if at.Over != NoExcess {
		balanced, external, refused = nil, nil, refuseExcess(svc, eps, at.Over)
	}
	if at.Over == InternalBackends {
		eps = nil
	}
	httpPorts := portgrant.ReadExternal(svc)
	for _, port := range svc.Spec.Ports {
		r := portRenderer{svc: svc, port: port, at: at, external: external, found: map[bool][]endpoint{}}
		// A port that an edit has just added may be another's at these addresses.
		if grant.IsZero() || grant.Has(port) || !addresspool.IsOurs(svc) {
			r.balanced = balanced
		}
		for _, is4 := range []bool{true, false} {
			r.found[is4] = findEndpoints(eps, port, is4)
		}
		for _, c := range r.renderClaims() {
			if why := cmp.Or(at.Reserved.whyRefused(c), whyIngressesKeep(c, httpPorts, at)); why != "" {
				refused = append(refused, Refusal{c.Front, why})
			} else {
				out = append(out, c)
			}
		}
	}
	slices.SortStableFunc(out, func(a, b Claim) int { return a.Front.Compare(b.Front) })
	return slices.CompactFunc(out, func(a, b Claim) bool { return a.Front == b.Front }), refused
}

// whyIngressesKeep returns why one of the externalIPs does not get a machine's port of HTTP, "" if it does or
// asks for none. Controllers of older versions grant nothing, so what the kernel had stays until one decides.
func whyIngressesKeep(c Claim, granted portgrant.External, at Place) string {
	f := c.Front
	isHTTP := f.Protocol == lb.TCP && (f.Port == ingressclass.HTTPPort || f.Port == ingressclass.HTTPSPort)
	switch {
	case c.By != ExternalAddress || !isHTTP || !at.Reserved.Machines[f.Addr] || slices.Contains(granted.Ports, netip.AddrPortFrom(f.Addr, f.Port)):
		return ""
	case granted.Decided:
		return "is a machine port used by Ingresses. To use another ingress controller, set that controller's ingressClassName on all Ingresses"
	case at.Adopted[f]:
		return ""
	}
	return "is a machine port reserved for Ingresses, and is not served until external-ip-controller grants it"
}

func isProxied(svc *corev1.Service) bool {
	if svc.Spec.Type == corev1.ServiceTypeExternalName {
		return false
	}
	if svc.Spec.ClusterIP == "" || svc.Spec.ClusterIP == corev1.ClusterIPNone {
		return false
	}
	_, other := svc.Labels[labelProxyName]
	return !other
}

// portRenderer renders one port of one service.
type portRenderer struct {
	svc   *corev1.Service
	port  corev1.ServicePort
	at    Place
	found map[bool][]endpoint // by family: true is IPv4

	balanced, external []netip.Addr // the load balancer's addresses, and the externalIPs
}

func (r portRenderer) renderClaims() []Claim {
	var out []Claim
	spec := r.svc.Spec
	add := func(by Rank, a netip.Addr, port int32, localOnly bool) {
		s, ok := r.renderFront(a, port, localOnly)
		if !ok {
			return
		}
		if by != ClusterAddress {
			s.Masquerade = !localOnly
			if localOnly { // the policy is for clients outside of the cluster
				s.Inside = backendAddrs(chooseEndpoints(r.found[a.Is4()], r.at, false))
			}
		}
		out = append(out, Claim{Service: s, By: by, Since: r.svc.CreationTimestamp.Time})
	}
	localOnly := spec.InternalTrafficPolicy != nil && *spec.InternalTrafficPolicy == corev1.ServiceInternalTrafficPolicyLocal
	for _, a := range clusterIPs(r.svc) {
		add(ClusterAddress, a, r.port.Port, localOnly)
	}
	localOnly = spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
	if r.port.NodePort != 0 {
		for _, f := range spec.IPFamilies {
			all := netip.IPv4Unspecified()
			if f == corev1.IPv6Protocol {
				all = netip.IPv6Unspecified()
			}
			add(NodePort, all, r.port.NodePort, localOnly)
		}
	}
	for _, a := range r.balanced {
		before := len(out)
		add(BalancerAddress, a, r.port.Port, localOnly)
		for i := range out[before:] {
			out[before+i].Sources = sourceRanges(spec.LoadBalancerSourceRanges, a.Is4())
		}
	}
	// After the load balancer's addresses: of equal fronts the first claim
	// counts.
	for _, a := range r.external {
		add(ExternalAddress, a, r.port.Port, localOnly)
	}
	return out
}

// renderFront renders the service at one address.
func (r portRenderer) renderFront(a netip.Addr, port int32, localOnly bool) (lb.Service, bool) {
	proto, ok := lb.ParseProtocol(r.port.Protocol)
	if !ok || port <= 0 || port > 65535 || slices.Contains(r.at.Own, a) && slices.Contains(clusterIPs(r.svc), a) {
		return lb.Service{}, false
	}
	s := lb.Service{
		Front: lb.Front{Addr: a, Protocol: proto, Port: uint16(port)},
		Name:  servicePortName(r.svc, r.port), UID: string(r.svc.UID), Affinity: Affinity(r.svc),
	}
	all := r.found[a.Is4()]
	use := chooseEndpoints(all, r.at, localOnly)
	s.Drop = localOnly && len(use) == 0 && len(chooseEndpoints(all, r.at, false)) > 0
	s.Backends = backendAddrs(use)
	return s, true
}

func backendAddrs(use []endpoint) []netip.AddrPort {
	var out []netip.AddrPort
	for _, e := range use {
		out = append(out, e.at)
	}
	slices.SortFunc(out, netip.AddrPort.Compare)
	return slices.Compact(out)
}

func servicePortName(svc *corev1.Service, port corev1.ServicePort) string {
	n := svc.Namespace + "/" + svc.Name
	if port.Name != "" {
		n += ":" + port.Name
	}
	return n
}

// Affinity returns for how long a client of the service keeps its pod; 0: it has no affinity.
func Affinity(svc *corev1.Service) time.Duration {
	if svc.Spec.SessionAffinity != corev1.ServiceAffinityClientIP {
		return 0
	}
	c := svc.Spec.SessionAffinityConfig
	if c == nil || c.ClientIP == nil || c.ClientIP.TimeoutSeconds == nil || *c.ClientIP.TimeoutSeconds < 1 {
		return time.Duration(corev1.DefaultClientIPServiceAffinitySeconds) * time.Second
	}
	return time.Duration(*c.ClientIP.TimeoutSeconds) * time.Second
}

// clusterIPs returns the service's cluster addresses, also of objects that have
// only the older single field.
func clusterIPs(svc *corev1.Service) []netip.Addr {
	all := svc.Spec.ClusterIPs
	if len(all) == 0 {
		all = []string{svc.Spec.ClusterIP}
	}
	return parseAddrs(all)
}

// balancerIPs returns the addresses to which a load balancer sends packets
// without translating them.
func balancerIPs(svc *corev1.Service) []netip.Addr {
	var out []netip.Addr
	for _, in := range svc.Status.LoadBalancer.Ingress {
		if in.IPMode == nil || *in.IPMode == corev1.LoadBalancerIPModeVIP {
			out = append(out, parseAddrs([]string{in.IP})...)
		}
	}
	return out
}

// sourceRanges returns the ranges of one address family that may connect to a
// load balancer's address; nil: all, also if one range covers all addresses. The
// ranges of one family do not restrict the other, as in upstream's proxy.
func sourceRanges(ranges []string, is4 bool) []netip.Prefix {
	var out []netip.Prefix
	for _, text := range ranges {
		p, err := netip.ParsePrefix(strings.TrimSpace(text))
		if err != nil || p.Addr().Is4() != is4 {
			continue
		}
		if p.Bits() == 0 {
			return nil
		}
		out = append(out, p.Masked())
	}
	slices.SortFunc(out, netip.Prefix.Compare)
	return slices.Compact(out)
}

func parseAddrs(in []string) []netip.Addr {
	var out []netip.Addr
	for _, s := range in {
		if a, err := netip.ParseAddr(s); err == nil {
			out = append(out, a.Unmap())
		}
	}
	return out
}

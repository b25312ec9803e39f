package loadbalancer

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/net"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
)

// cluster is what the choice of addresses depends on.
type cluster struct {
	services []*corev1.Service            // all of type LoadBalancer
	nodes    []*corev1.Node               // all
	slices   []*discoveryv1.EndpointSlice // of the service
	// ingresses are those that the peers serve, on ports of the same machines.
	ingresses []*networkingv1.Ingress
}

// chooseAddresses returns the addresses at which the service is reached from outside: those of
// all machines that can lead there, port by port. So two services share them while their ports
// differ; of those that want the same port the oldest has it. why says why there is no address.
func chooseAddresses(svc *corev1.Service, c cluster) (out []corev1.LoadBalancerIngress, why string) {
	for _, other := range c.services {
		if compareAge(other, svc) >= 0 || !addresspool.IsOurs(other) {
			continue
		}
		if p := findSharedPort(svc, other); p != nil {
			return nil, fmt.Sprintf("port %d/%s of the machines is taken by %s/%s", p.Port, p.Protocol, other.Namespace, other.Name)
		}
	}
	if i := findOlderIngress(svc, c.ingresses); i != nil {
		return nil, fmt.Sprintf("ports 80 and 443 of the machines are taken by the older Ingress %s/%s. "+
			"For another ingress controller, give all Ingresses an ingressClassName of its own", i.Namespace, i.Name)
	}
	for _, n := range c.nodes {
		if !component.TakesClients(n) || svc.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal && !component.HasReadyEndpoint(c.slices, n.Name) {
			continue
		}
		for _, family := range svc.Spec.IPFamilies {
			if ip := findAddress(n, family); ip != "" && (svc.Spec.LoadBalancerIP == "" || svc.Spec.LoadBalancerIP == ip) {
				out = append(out, corev1.LoadBalancerIngress{IP: ip, IPMode: new(corev1.LoadBalancerIPModeVIP)})
			}
		}
	}
	slices.SortFunc(out, func(a, b corev1.LoadBalancerIngress) int { return strings.Compare(a.IP, b.IP) })
	switch {
	case len(out) > 0:
	case svc.Spec.LoadBalancerIP != "":
		why = fmt.Sprintf("no machine that takes its traffic has the address %s", svc.Spec.LoadBalancerIP)
	case svc.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal:
		why = "no machine has a ready pod of it, as externalTrafficPolicy Local wants"
	default:
		why = "no node is ready"
	}
	return out, why
}

func compareAge(a, b *corev1.Service) int {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
}

// findOlderIngress returns one that was there before a service that wants the ports of HTTP; else nil.
func findOlderIngress(svc *corev1.Service, all []*networkingv1.Ingress) *networkingv1.Ingress {
	if len(ingressclass.ListPorts(svc)) == 0 {
		return nil
	}
	for _, i := range all {
		if !svc.CreationTimestamp.Time.Before(i.CreationTimestamp.Time) {
			return i
		}
	}
	return nil
}

func findSharedPort(svc, other *corev1.Service) *corev1.ServicePort {
	for i, p := range svc.Spec.Ports {
		if slices.ContainsFunc(other.Spec.Ports, func(o corev1.ServicePort) bool { return o.Port == p.Port && o.Protocol == p.Protocol }) {
			return &svc.Spec.Ports[i]
		}
	}
	return nil
}

// withProvenAddresses returns the nodes without those addresses of workers from which these do not
// speak to the mesh. A worker writes what it likes into its Node, and to a service's addresses all
// machines send what is meant for its ports: it could have the connections to any server.
func withProvenAddresses(nodes []*corev1.Node, peers []member.Peer) []*corev1.Node {
	out := slices.Clone(nodes)
	for i, n := range nodes {
		var own []netip.Addr
		p := member.Find(peers, n.Name)
		if _, worker := n.Labels[member.WorkerLabel]; !worker && (p == nil || !p.Worker) {
			continue
		}
		if p != nil {
			own = p.Addresses
		}
		out[i] = n.DeepCopy()
		out[i].Status.Addresses = slices.DeleteFunc(out[i].Status.Addresses, func(a corev1.NodeAddress) bool {
			at, err := netip.ParseAddr(a.Address)
			return err != nil || !slices.Contains(own, at)
		})
	}
	return out
}

// findAddress returns the node's address for clients outside of the cluster.
func findAddress(n *corev1.Node, family corev1.IPFamily) string {
	for _, kind := range []corev1.NodeAddressType{corev1.NodeExternalIP, corev1.NodeInternalIP} {
		for _, a := range n.Status.Addresses {
			if a.Type == kind && net.IsIPv6String(a.Address) == (family == corev1.IPv6Protocol) {
				return a.Address
			}
		}
	}
	return ""
}

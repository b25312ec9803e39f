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

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
)

// cluster is what the choice of addresses depends on.
type cluster struct {
	services []*corev1.Service                                // all of type LoadBalancer
	nodes    []*corev1.Node                                   // all
	slices   map[*corev1.Service][]*discoveryv1.EndpointSlice // of those with externalTrafficPolicy Local
	// ingresses are those that the peers serve, on ports of the same machines.
	ingresses []*networkingv1.Ingress
}

// listServingNodes returns those that can lead clients to the service now.
func (c cluster) listServingNodes(svc *corev1.Service) []*corev1.Node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *corev1.Node) bool {
		return !component.TakesClients(n) || svc.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal && !component.HasReadyEndpoint(c.slices[svc], n.Name)
	})
}

// listAddresses returns those of the nodes that suit the service.
func listAddresses(svc *corev1.Service, nodes []*corev1.Node) (out []string) {
	for _, n := range nodes {
		for _, family := range svc.Spec.IPFamilies {
			if ip := findAddress(n, family); ip != "" && (svc.Spec.LoadBalancerIP == "" || svc.Spec.LoadBalancerIP == ip) {
				out = append(out, ip)
			}
		}
	}
	return out
}

// chooseAddresses returns the addresses at which the service of a settled claim is reached from outside: those
// of all machines that can lead there, and where it has won its ports. why says why there is no address.
func chooseAddresses(cl *claim, c cluster) (out []corev1.LoadBalancerIngress, why string) {
	svc := cl.svc
	for _, ip := range listAddresses(svc, c.listServingNodes(svc)) {
		if slices.Contains(cl.won, ip) {
			out = append(out, corev1.LoadBalancerIngress{IP: ip, IPMode: new(corev1.LoadBalancerIPModeVIP)})
		}
	}
	slices.SortFunc(out, func(a, b corev1.LoadBalancerIngress) int { return strings.Compare(a.IP, b.IP) })
	switch {
	case len(out) > 0:
	case cl.why != "":
		why = cl.why
	case svc.Spec.LoadBalancerIP != "":
		why = fmt.Sprintf("none of the machines that accept its traffic has the address %s", svc.Spec.LoadBalancerIP)
	case svc.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal:
		why = "none of its pods is ready on any machine, which externalTrafficPolicy Local requires"
	default:
		why = "no node is ready"
	}
	return out, why
}

func compareAge(a, b *corev1.Service) int {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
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

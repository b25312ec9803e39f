package ingress

import (
	"net/netip"
	"slices"

	"go4.org/netipx"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/ingress/feed"
)

// maxInsideQuestions bounds how often one addressBook calls Config.IsInside, which reads all interfaces of the
// machine. After that the answer is yes.
const maxInsideQuestions = 64

// addressBook says where addresses lead, at one moment. An EndpointSlice that was written by hand may have any, and
// requests come from the machine, which the NetworkPolicies of its pods do not stop.
type addressBook struct {
	source    serviceSource
	pods      map[netip.Addr][]*corev1.Pod
	external  map[netip.Addr][]*corev1.Service
	inner     *netipx.IPSet   // the ranges of pods, and the addresses of Services inside the cluster
	forwarded map[uint16]bool // node ports and host ports
	inside    map[netip.Addr]bool
}

func (s serviceSource) readAddresses() *addressBook {
	b := &addressBook{
		source: s, pods: map[netip.Addr][]*corev1.Pod{}, external: map[netip.Addr][]*corev1.Service{}, forwarded: map[uint16]bool{}, inside: map[netip.Addr]bool{},
	}
	var inner netipx.IPSetBuilder
	nodes, _ := s.nodes.List(labels.Everything()) // an informer's lister does not fail
	for _, n := range nodes {
		for _, text := range n.Spec.PodCIDRs {
			if p, err := netip.ParsePrefix(text); err == nil {
				inner.AddPrefix(p)
			}
		}
	}
	services, _ := s.services.List(labels.Everything()) // likewise
	for _, svc := range services {
		for _, a := range parseAddresses(svc.Spec.ClusterIPs) {
			inner.Add(a)
		}
		for _, a := range append(addresspool.Addresses(svc), parseAddresses(svc.Spec.ExternalIPs)...) {
			b.external[a] = append(b.external[a], svc)
		}
		for _, p := range svc.Spec.Ports {
			b.forwarded[uint16(p.NodePort)] = true
		}
	}
	b.inner, _ = inner.IPSet()                  // it has all that was valid
	pods, _ := s.pods.List(labels.Everything()) // likewise
	for _, pod := range pods {
		b.addPod(pod)
	}
	return b
}

func parseAddresses(all []string) (out []netip.Addr) {
	for _, text := range all {
		if a, err := netip.ParseAddr(text); err == nil {
			out = append(out, a.Unmap())
		}
	}
	return out
}

func (b *addressBook) addPod(pod *corev1.Pod) {
	if pod.Spec.HostNetwork || hasEnded(pod) {
		return
	}
	for _, ip := range pod.Status.PodIPs {
		if a, err := netip.ParseAddr(ip.IP); err == nil {
			b.pods[a] = append(b.pods[a], pod)
		}
	}
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for _, p := range c.Ports {
			b.forwarded[uint16(p.HostPort)] = true
		}
	}
}

// hasEnded reports whether the addresses of a pod may be another's by now.
func hasEnded(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}

// allows reports whether a backend of the namespace may lead to an endpoint: to its own pods, to others that no
// policy isolates, and to whatever the kernel does not pass on to pods.
func (b *addressBook) allows(namespace string, e feed.Endpoint) bool {
	at, err := netip.ParseAddrPort(e.Address)
	if err != nil {
		return false
	}
	a := at.Addr().Unmap()
	if pods := b.pods[a]; len(pods) > 0 {
		return !slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return p.Namespace != namespace && b.source.isIsolated(p) })
	}
	hasPort := func(svc *corev1.Service) bool {
		return slices.ContainsFunc(svc.Spec.Ports, func(p corev1.ServicePort) bool { return p.Port == int32(at.Port()) })
	}
	return !b.inner.Contains(a) && !slices.ContainsFunc(b.external[a], hasPort) && (!b.forwarded[at.Port()] || !b.isInside(a))
}

func (b *addressBook) isInside(a netip.Addr) bool {
	inside, known := b.inside[a]
	if !known {
		inside = len(b.inside) >= maxInsideQuestions || b.source.isInside(a)
		b.inside[a] = inside
	}
	return inside
}

// dropForeign removes the endpoints that the backends of a namespace may not have. book is asked only about
// those that do not name a pod of the namespace with their address.
func (s serviceSource) dropForeign(from *feed.Endpoints, namespace string, book func() *addressBook) {
	if len(from.All) == 0 {
		return
	}
	from.All = slices.DeleteFunc(from.All, func(e feed.Endpoint) bool {
		if pod := s.findPod(namespace, e); pod != nil && !hasEnded(pod) {
			return false
		}
		from.Unverified = true
		return !book().allows(namespace, e)
	})
	if len(from.All) == 0 {
		from.Refused = feed.ErrForeign
	}
}

package ingress

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/ingress/route"
)

// Every tenant may write a Service of type ExternalName, and requests come from the machine: they
// would reach what listens for it alone, and pass the NetworkPolicies of others. So one leads out
// of the cluster, or to pods that any pod of its namespace could ask as well.
var (
	errInside    = errors.New("it may name a Service in full, as web.shop.svc.cluster.local, or lead out of the cluster: to no address of a pod, a Service or a machine")
	errIsolated  = errors.New("of another namespace's Service it leads to pods alone that no NetworkPolicy isolates and that are not on their machine's own network. Make the Ingress in that namespace")
	errDatagrams = errors.New("no UDPRoute leads to one: machines trust some datagrams for coming from a peer")
	errLent      = errors.New("the client certificate of a Gateway is shown to one only if it is of the Gateway's namespace")
)

// checkOutside is asked about the address that is connected to, whatever DNS has said before.
func checkOutside(address string, isInside func(netip.Addr) bool) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return fmt.Errorf("read address: %w", err)
	}
	if a := at.Addr().Unmap().WithZone(""); !a.IsGlobalUnicast() || isInside(a) {
		return errInside
	}
	return nil
}

// hasAddress reports whether a is a Service's, inside or outside of the cluster. The machine's own
// kernel would lead a connection there to the pods.
func (s serviceSource) hasAddress(a netip.Addr) bool {
	is := func(text string) bool {
		b, err := netip.ParseAddr(text)
		return err == nil && b.Unmap() == a
	}
	all, _ := s.services.List(labels.Everything()) // an informer's lister does not fail
	return slices.ContainsFunc(all, func(svc *corev1.Service) bool {
		return slices.ContainsFunc(svc.Spec.ClusterIPs, is) || slices.ContainsFunc(svc.Spec.ExternalIPs, is) ||
			slices.ContainsFunc(svc.Status.LoadBalancer.Ingress, func(i corev1.LoadBalancerIngress) bool { return is(i.IP) })
	})
}

// findEndpoints returns where a backend is, and whether that is outside of the cluster.
func (s serviceSource) findEndpoints(b *route.Backend, network string) (all []endpoint, outside bool, err error) {
	svc, err := s.services.Services(b.Service.Namespace).Get(b.Service.Name)
	if err != nil {
		return nil, false, errNoEndpoint
	}
	if svc.Spec.Type != corev1.ServiceTypeExternalName {
		return s.listEndpoints(svc, b.Port, network), false, nil
	}
	switch {
	case network == "udp":
		return nil, false, errDatagrams
	case b.TLS != nil && b.TLS.Lent:
		return nil, false, errLent
	}
	name, inside := strings.CutSuffix(strings.ToLower(strings.TrimSuffix(svc.Spec.ExternalName, ".")), "."+s.domain)
	if !inside {
		if b.Port.Number == 0 {
			return nil, false, errNoEndpoint
		}
		at := net.JoinHostPort(svc.Spec.ExternalName, strconv.Itoa(int(b.Port.Number)))
		return []endpoint{{address: at, protocol: readProtocol(findPort(svc, b.Port, network))}}, true, nil
	}
	labels := strings.Split(name, ".")
	if len(labels) != 3 || labels[2] != "svc" {
		return nil, false, errInside
	}
	to, err := s.services.Services(labels[1]).Get(labels[0])
	if err != nil {
		return nil, false, errNoEndpoint
	}
	all = s.listEndpoints(to, b.Port, network)
	if to.Namespace == svc.Namespace || len(all) == 0 {
		return all, false, nil
	}
	if all = slices.DeleteFunc(all, func(e endpoint) bool { return !s.isOpen(to.Namespace, e) }); len(all) == 0 {
		return nil, false, errIsolated
	}
	return all, false, nil
}

// isOpen reports whether an endpoint is a pod of the namespace that every other pod reaches.
func (s serviceSource) isOpen(namespace string, e endpoint) bool {
	pod, err := s.pods.Pods(namespace).Get(e.pod.Name)
	host, _, _ := net.SplitHostPort(e.address)
	if err != nil || e.pod.Namespace != namespace || pod.Spec.HostNetwork || !slices.Contains(pod.Status.PodIPs, corev1.PodIP{IP: host}) {
		return false
	}
	policies, err := s.policies.NetworkPolicies(namespace).List(labels.Everything())
	return err == nil && !slices.ContainsFunc(policies, func(p *networkingv1.NetworkPolicy) bool {
		selected, err := metav1.LabelSelectorAsSelector(&p.Spec.PodSelector)
		return slices.Contains(p.Spec.PolicyTypes, networkingv1.PolicyTypeIngress) && (err != nil || selected.Matches(labels.Set(pod.Labels)))
	})
}

// findTarget returns the pod that an endpoint names; empty: it names none.
func findTarget(ref *corev1.ObjectReference) types.NamespacedName {
	if ref == nil || ref.Kind != "Pod" {
		return types.NamespacedName{}
	}
	return types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}
}

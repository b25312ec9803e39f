package ingress

import (
	"cmp"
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

	"skein.dev/skein/ingress/feed"
)

// hasAddress reports whether a was given to a Service, inside or outside of the cluster. The machine's own
// kernel would lead a connection there to the pods. See also [externalIPs].
func (s serviceSource) hasAddress(a netip.Addr) bool {
	is := func(text string) bool {
		b, err := netip.ParseAddr(text)
		return err == nil && b.Unmap() == a
	}
	all, _ := s.services.List(labels.Everything()) // an informer's lister does not fail
	return slices.ContainsFunc(all, func(svc *corev1.Service) bool {
		return slices.ContainsFunc(svc.Spec.ClusterIPs, is) ||
			slices.ContainsFunc(svc.Status.LoadBalancer.Ingress, func(i corev1.LoadBalancerIngress) bool { return is(i.IP) })
	})
}

// findBackendService returns the Service of a backend. For an auth-url it makes up one of type ExternalName, so
// that a tenant reaches nothing by it that a backend could not.
func (s serviceSource) findBackendService(b feed.BackendKey) (*corev1.Service, error) {
	if b.Host == "" {
		return s.services.Services(b.Service.Namespace).Get(b.Service.Name)
	}
	svc := &corev1.Service{Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, ExternalName: b.Host}}
	if svc.Namespace = b.Service.Namespace; strings.HasSuffix(b.Host, ".svc") {
		svc.Spec.ExternalName += "." + s.domain
	}
	return svc, nil
}

// findEndpoints returns where a backend is.
func (s serviceSource) findEndpoints(b feed.BackendKey, book func() *addressBook) *feed.Endpoints {
	svc, err := s.findBackendService(b)
	if err != nil {
		return &feed.Endpoints{Missing: true}
	}
	if svc.Spec.Type != corev1.ServiceTypeExternalName {
		out := &feed.Endpoints{All: s.listEndpoints(svc, b.Port, b.Network)}
		s.dropForeign(out, svc.Namespace, book)
		return out
	}
	out := &feed.Endpoints{Alias: true}
	number := findAliasPort(svc, b)
	switch name, inside := s.readAlias(svc); {
	case b.Network == "udp":
		out.Refused = feed.ErrDatagrams
	case !inside && number != 0:
		at := net.JoinHostPort(svc.Spec.ExternalName, strconv.Itoa(int(number)))
		out.All, out.Outside = []feed.Endpoint{{Address: at, Protocol: readProtocol(findPort(svc, b.Port, b.Network))}}, true
	case !inside:
	case name.Name == "":
		out.Refused = feed.ErrInside
	default:
		if to, err := s.services.Services(name.Namespace).Get(name.Name); err == nil {
			port := b.Port
			if findPort(to, port, b.Network) == nil {
				port = networkingv1.ServiceBackendPort{Number: number}
			}
			out.All = s.listEndpoints(to, port, b.Network)
		}
		if name.Namespace == svc.Namespace {
			s.dropForeign(out, svc.Namespace, book)
		} else if len(out.All) > 0 {
			if out.All = slices.DeleteFunc(out.All, func(e feed.Endpoint) bool { return !s.isOpen(name.Namespace, e) }); len(out.All) == 0 {
				out.Refused = feed.ErrIsolated
			}
		}
	}
	return out
}

// findAliasPort returns the number of the port to which a Service of type ExternalName leads a backend: the
// targetPort, if it lists the port. 0: the backend has a name that it does not list.
func findAliasPort(svc *corev1.Service, b feed.BackendKey) int32 {
	if port := findPort(svc, b.Port, b.Network); port != nil {
		return cmp.Or(port.TargetPort.IntVal, port.Port)
	}
	return b.Port.Number
}

// readAlias reports whether a Service of type ExternalName has a name of the cluster's domain, and
// returns the Service that this names; empty: it names none.
func (s serviceSource) readAlias(svc *corev1.Service) (to types.NamespacedName, inside bool) {
	name, inside := strings.CutSuffix(strings.ToLower(strings.TrimSuffix(svc.Spec.ExternalName, ".")), "."+s.domain)
	if labels := strings.Split(name, "."); inside && len(labels) == 3 && labels[2] == "svc" {
		to = types.NamespacedName{Namespace: labels[1], Name: labels[0]}
	}
	return to, inside
}

// findAliasedNamespace returns that of the Service which one of type ExternalName names; empty: it names none.
func (s serviceSource) findAliasedNamespace(alias feed.BackendKey) string {
	svc, err := s.findBackendService(alias)
	if err != nil {
		return ""
	}
	to, _ := s.readAlias(svc)
	return to.Namespace
}

// isOpen reports whether an endpoint is a pod of the namespace that every other pod reaches.
func (s serviceSource) isOpen(namespace string, e feed.Endpoint) bool {
	pod := s.findPod(namespace, e)
	return pod != nil && !pod.Spec.HostNetwork && !hasEnded(pod) && !s.isIsolated(pod)
}

// findPod returns the pod of the namespace that an endpoint names, if it has the endpoint's address; else nil.
func (s serviceSource) findPod(namespace string, e feed.Endpoint) *corev1.Pod {
	if e.Pod.Namespace != namespace {
		return nil
	}
	pod, err := s.pods.Pods(namespace).Get(e.Pod.Name)
	host, _, _ := net.SplitHostPort(e.Address)
	if err != nil || !slices.Contains(pod.Status.PodIPs, corev1.PodIP{IP: host}) {
		return nil
	}
	return pod
}

// isIsolated reports whether a NetworkPolicy says who may reach the pod.
func (s serviceSource) isIsolated(pod *corev1.Pod) bool {
	policies, err := s.policies.NetworkPolicies(pod.Namespace).List(labels.Everything())
	return err != nil || slices.ContainsFunc(policies, func(p *networkingv1.NetworkPolicy) bool {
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

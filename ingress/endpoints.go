package ingress

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"
	corelisters "k8s.io/client-go/listers/core/v1"
	networkinglisters "k8s.io/client-go/listers/networking/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/route"
)

// maxEndpoints is how many endpoints the backends of one namespace may have before further backends get none.
// Each port has a list of its own, so a few objects could make millions.
const maxEndpoints = 50_000

// serviceSource finds the pods of services.
type serviceSource struct {
	services corelisters.ServiceLister
	slices   cache.Indexer
	pods     corelisters.PodLister
	policies networkinglisters.NetworkPolicyLister
	nodes    corelisters.NodeLister
	isInside func(netip.Addr) bool // as Config.IsInside
	domain   string
}

// podAddresses is used like the name of a Service, which has no space, when a pod of the namespace has given up an address.
const podAddresses = "pod addresses"

// watchEndpoints has s.stale told from now on of all that endpoints are found by. Only its first call counts.
func (s *Server) watchEndpoints() error {
	if s.watchesEndpoints {
		return nil
	}
	markStale := func(key string) {
		namespace, name, _ := strings.Cut(key, "/")
		s.stale.Add(types.NamespacedName{Namespace: namespace, Name: name})
		s.stale.Add(types.NamespacedName{Namespace: namespace})
	}
	namespaceOf := func(obj any) string {
		namespace, _, _ := strings.Cut(component.ObjectKey(obj), "/")
		return namespace
	}
	all := s.cfg.Kit.Informers
	for informer, keyOf := range map[cache.SharedIndexInformer]func(any) string{
		all.Core().V1().Services().Informer():              component.ObjectKey,
		all.Discovery().V1().EndpointSlices().Informer():   component.ServiceKey,
		all.Core().V1().Pods().Informer():                  namespaceOf,
		all.Networking().V1().NetworkPolicies().Informer(): namespaceOf,
	} {
		mark := func(obj any) { markStale(keyOf(obj)) }
		if _, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc: mark, DeleteFunc: mark, UpdateFunc: func(before, after any) { mark(before); mark(after) }, // a slice may go to another Service
		}); err != nil {
			return fmt.Errorf("watch endpoints: %w", err)
		}
	}
	giveUp := func(pod any) { s.stale.Add(types.NamespacedName{Namespace: namespaceOf(pod), Name: podAddresses}) }
	if _, err := all.Core().V1().Pods().Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{DeleteFunc: giveUp, UpdateFunc: func(before, after any) {
		a, b := before.(*corev1.Pod), after.(*corev1.Pod) // the informer has no others
		if hasEnded(a) != hasEnded(b) || len(a.Status.PodIPs) > 0 && !slices.Equal(a.Status.PodIPs, b.Status.PodIPs) {
			giveUp(after)
		}
	}}); err != nil {
		return fmt.Errorf("watch pods: %w", err)
	}
	s.watchesEndpoints = true
	return nil
}

// resolveBackends returns the endpoints of all backends. It takes from known those that cannot have changed.
func (s *Server) resolveBackends(all map[feed.BackendKey]bool, known map[feed.BackendKey]*feed.Endpoints) (map[feed.BackendKey]*feed.Endpoints, error) {
	if len(all) > 0 {
		if err := s.watchEndpoints(); err != nil {
			return nil, err
		}
	}
	stale, out := s.stale.Take(), make(map[feed.BackendKey]*feed.Endpoints, len(all))
	var first, last []feed.BackendKey // those that are served stay so
	for key := range all {
		if e := known[key]; e != nil && e.Refused != feed.ErrTooMany {
			first = append(first, key)
		} else {
			last = append(last, key)
		}
	}
	counts := map[string]int{} // by namespace
	book := sync.OnceValue(s.readAddresses)
	for _, key := range append(first, last...) {
		if counts[key.Service.Namespace] >= maxEndpoints {
			out[key] = &feed.Endpoints{Refused: feed.ErrTooMany}
			continue
		}
		e := known[key]
		_, changed := stale[key.Service]
		if _, givenUp := stale[types.NamespacedName{Namespace: key.Service.Namespace, Name: podAddresses}]; givenUp || e != nil && e.Unverified && len(stale) > 0 {
			changed = true
		}
		if e != nil && e.Alias && !changed {
			_, changed = stale[types.NamespacedName{Namespace: s.findAliasedNamespace(key)}]
		}
		if e == nil || changed || e.Refused == feed.ErrTooMany {
			e = s.findEndpoints(key, book)
		}
		out[key] = e
		counts[key.Service.Namespace] += len(e.All)
	}
	return out, nil
}

// listBackends returns those to which the rules of some ports lead.
func listBackends(ports []*route.Port) map[feed.BackendKey]bool {
	all := map[feed.BackendKey]bool{}
	for _, p := range ports {
		for _, l := range p.Listeners {
			for b := range l.Table.ListBackends() {
				all[feed.NewBackendKey(b, l.Protocol.Network())] = true
			}
		}
	}
	return all
}

// listEndpoints returns the pods behind a port of a service: those that are ready, else those that
// end and still serve. The Service of a Gateway has none: requests could go round for ever.
func (s serviceSource) listEndpoints(svc *corev1.Service, to networkingv1.ServiceBackendPort, network string) []feed.Endpoint {
	if svc.Spec.Type == corev1.ServiceTypeExternalName || ingressclass.IsManaged(svc) {
		return nil
	}
	port := findPort(svc, to, network)
	if port == nil {
		return nil
	}
	all, err := component.Slices(s.slices, svc.Namespace+"/"+svc.Name)
	if err != nil {
		return nil // the index exists
	}
	var ready, ending []feed.Endpoint
	for _, slice := range all {
		number := findSlicePort(slice, port.Name)
		if number == 0 || slice.AddressType == discoveryv1.AddressTypeFQDN || ingressclass.IsManaged(slice) {
			continue
		}
		for _, e := range slice.Endpoints {
			if len(e.Addresses) == 0 {
				continue
			}
			at := feed.Endpoint{Address: net.JoinHostPort(e.Addresses[0], strconv.Itoa(number)), Protocol: readProtocol(port), Pod: findTarget(e.TargetRef)}
			if e.NodeName != nil {
				at.Machine = member.Name(*e.NodeName)
			}
			if e.Conditions.Ready == nil || *e.Conditions.Ready {
				ready = append(ready, at)
			} else if e.Conditions.Serving != nil && *e.Conditions.Serving {
				ending = append(ending, at)
			}
		}
	}
	if len(ready) == 0 {
		return ending
	}
	return ready
}

// findPort returns the port of the service that a backend names, for network "tcp" or "udp"; nil: it
// has none such.
func findPort(svc *corev1.Service, to networkingv1.ServiceBackendPort, network string) *corev1.ServicePort {
	for i, p := range svc.Spec.Ports {
		if (p.Protocol == corev1.ProtocolUDP) == (network == "udp") && (to.Name != "" && p.Name == to.Name || to.Number != 0 && p.Port == to.Number) {
			return &svc.Spec.Ports[i]
		}
	}
	return nil
}

// readProtocol returns what a port says of how its pods are asked, by the names that Options have
// for that; empty: nothing.
func readProtocol(port *corev1.ServicePort) string {
	if port == nil || port.AppProtocol == nil {
		return ""
	}
	switch strings.ToLower(*port.AppProtocol) {
	case "https", "kubernetes.io/wss":
		return "HTTPS"
	case "kubernetes.io/h2c", "grpc": // KEP-3726
		return "GRPC"
	}
	return ""
}

// findSlicePort returns the number of the port with that name; 0 if there is none.
func findSlicePort(s *discoveryv1.EndpointSlice, name string) int {
	for _, p := range s.Ports {
		if p.Port != nil && (p.Name == nil && name == "" || p.Name != nil && *p.Name == name) {
			return int(*p.Port)
		}
	}
	return 0
}

package ingress

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/route"
)

// tellAgainAfter is how long what became of a request is not told again.
const tellAgainAfter = 10 * time.Minute

// notes knows what events have told of requests, so that not every one causes another.
type notes struct {
	mu   sync.Mutex           // guards the field below
	last map[string]time.Time // by reason, object and subject
}

// isDue reports whether something is to be told now.
func (n *notes) isDue(key string, now time.Time) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if _, told := n.last[key]; told && now.Sub(n.last[key]) < tellAgainAfter {
		return false
	}
	if n.last == nil {
		n.last = map[string]time.Time{}
	}
	maps.DeleteFunc(n.last, func(_ string, at time.Time) bool { return now.Sub(at) >= tellAgainAfter })
	n.last[key] = now
	return true
}

// tellOfTrouble tells the owner of a rule what became of a request, if the data plane has that owner and
// that backend.
func (s *Server) tellOfTrouble(t feed.Trouble) {
	state, service := s.ordered.Load(), t.Backend.Service
	key := feed.Key{Kind: t.Owner.Kind, NamespacedName: t.Owner.NamespacedName}
	about := &corev1.ObjectReference{APIVersion: gatewayv1.GroupVersion.String(), Kind: key.Kind, Namespace: key.Namespace, Name: key.Name}
	owner := state.Objects[key]
	if key.Kind == route.KindIngress { // whose key has its class
		about.APIVersion = networkingv1.SchemeGroupVersion.String()
		if i, err := s.ingresses.Ingresses(key.Namespace).Get(key.Name); err == nil {
			owner = i
		}
	}
	if owner == nil || state.Backends[t.Backend] == nil {
		return
	}
	about.UID = owner.GetUID()
	if t.Backend.Host != "" {
		s.tellOfAuthServer(about, t)
		return
	}
	switch t.Refused { // no words of the data plane's own get into an event
	case feed.ErrInside, feed.ErrIsolated, feed.ErrDatagrams, feed.ErrLent:
		s.tellOnce(about, service.Name, "ExternalNameRefused", fmt.Sprintf("Service %s is of type ExternalName: %v", service.Name, t.Refused))
	case feed.ErrStranger:
		s.tell(about, "AuthURLRefused", fmt.Sprintf("All requests are denied: %v", t.Refused))
	case feed.ErrForeign:
		s.tellOnce(about, service.Name, "EndpointsRefused", fmt.Sprintf("Service %s gets no requests: %v", service.Name, t.Refused))
	case feed.ErrTooMany:
		s.tellOnce(about, "", "TooManyEndpoints", fmt.Sprintf("Service %s gets no requests: %v (over %d)", service.Name, t.Refused, maxEndpoints))
	default:
		if slices.ContainsFunc(state.Backends[t.Backend].All, func(e feed.Endpoint) bool { return e.Address == t.Pod }) {
			s.tellOfSilentPod(about, t)
		}
	}
}

// tellOfAuthServer tells why the server of an auth-url is not asked.
func (s *Server) tellOfAuthServer(about *corev1.ObjectReference, t feed.Trouble) {
	switch t.Refused {
	case feed.ErrInside, feed.ErrIsolated, feed.ErrForeign, feed.ErrTooMany:
		s.tell(about, "AuthURLRefused", fmt.Sprintf("All requests are denied. Point auth-url at a host that an Ingress serves on the same ports; any other host, such as %s, "+
			"is treated like an ExternalName: %v", t.Backend.Host, t.Refused))
	default:
		s.tell(about, "PodNotReached", fmt.Sprintf("A pod behind its auth-url %s does not respond. If a NetworkPolicy isolates the pod, the policy must allow the addresses of all machines with an ipBlock", t.Backend.Host))
	}
}

// tellOfSilentPod tells of a pod that took no connection, if a NetworkPolicy may be why.
func (s *Server) tellOfSilentPod(about *corev1.ObjectReference, t feed.Trouble) {
	service := t.Backend.Service
	// Only the pod's own machine is let through unasked, so that a rule works by one machine and not by the next.
	if policies, _ := s.policies.NetworkPolicies(service.Namespace).List(labels.Everything()); len(policies) > 0 { // an informer's lister does not fail
		s.tellOnce(about, service.Name, "PodNotReached",
			fmt.Sprintf("Pod %s of service %s does not respond. If a NetworkPolicy isolates the pod, the policy must allow the addresses of all machines with an ipBlock", t.Pod, service.Name))
	}
}

// tell records an event about an object, unless it has just had one with this reason.
func (s *Server) tell(about *corev1.ObjectReference, reason, note string) {
	s.tellOnce(about, "", reason, note)
}

// tellOnce is like tell, for each subject apart.
func (s *Server) tellOnce(about *corev1.ObjectReference, subject, reason, note string) {
	if s.cfg.Kit.Recorder != nil && s.notes.isDue(fmt.Sprint(reason, about, subject), time.Now()) {
		s.cfg.Kit.Recorder.Eventf(about, nil, corev1.EventTypeWarning, reason, "Serving", "Machine %s: %.*s", s.cfg.Kit.Peer, maxNote, note)
	}
}

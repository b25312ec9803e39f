package ingress

import (
	"fmt"
	"maps"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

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

// tellOfRequest implements tellFunc.
func (s *Server) tellOfRequest(c *call, reason, note string) {
	about := &corev1.ObjectReference{APIVersion: gatewayv1.GroupVersion.String(), Kind: c.Owner.Kind, Namespace: c.Owner.Namespace, Name: c.Owner.Name, UID: c.Owner.UID}
	if c.Owner.Kind == route.KindIngress {
		about.APIVersion = networkingv1.SchemeGroupVersion.String()
	}
	s.tellOnce(about, c.backend.Service.Name, reason, note)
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

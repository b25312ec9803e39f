package ingress

import (
	"maps"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/ingress/route"
)

// tellAgainAfter is how long what became of a request is not told again.
const tellAgainAfter = 10 * time.Minute

// notes knows what events have told of requests, so that not every one causes another.
type notes struct {
	mu   sync.Mutex           // guards the field below
	last map[string]time.Time // by reason, Ingress and Service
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
func (s *Server) tellOfRequest(r *route.Rule, reason, note string) {
	i, err := s.ingresses.Ingresses(r.Ingress.Namespace).Get(r.Ingress.Name)
	if err == nil && s.cfg.Kit.Recorder != nil && s.notes.isDue(reason+" "+r.Ingress.String()+" "+r.Service.Name, time.Now()) {
		s.cfg.Kit.Recorder.Eventf(i, nil, corev1.EventTypeWarning, reason, "Serving", "Machine %s: %s", s.cfg.Kit.Peer, note)
	}
}

package query

import (
	"maps"
	"sync"
	"time"

	"skein.dev/skein/api/member"
)

// skipFor is for how long a machine that has let a query wait is not asked.
const skipFor = 30 * time.Second

// stalls keeps a machine that does not answer, but is alive to the mesh, from slowing each query.
// Each namespace finds that out for itself: its own queries may be why. A nil one notes nothing.
type stalls struct {
	mu    sync.Mutex // guards the field below
	until map[stall]time.Time
}

type stall struct {
	namespace string
	machine   member.Name
}

func (s *stalls) isSkipped(namespace string, machine member.Name) bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Now().Before(s.until[stall{namespace, machine}])
}

func (s *stalls) noteLate(namespace string, machine member.Name) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.until, func(_ stall, until time.Time) bool { return time.Now().After(until) })
	s.until[stall{namespace, machine}] = time.Now().Add(skipFor)
}

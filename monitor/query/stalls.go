package query

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"sync"
	"time"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/member"
)

// skipFor is for how long a worker that has let a query wait is not asked.
const skipFor = 30 * time.Second

// stalls keeps a worker that never answers, but is alive to the mesh, from slowing each query. It
// implements http.RoundTripper.
type stalls struct {
	next http.RoundTripper

	mu    sync.Mutex // guards the field below
	until map[member.Name]time.Time
}

func withStalls(mesh *history.Mesh) *history.Mesh {
	own := *mesh
	own.Transport = &stalls{next: mesh.Transport, until: map[member.Name]time.Time{}}
	return &own
}

// RoundTrip implements http.RoundTripper.
func (s *stalls) RoundTrip(r *http.Request) (*http.Response, error) {
	s.mu.Lock()
	until := s.until[member.Name(r.URL.Host)]
	s.mu.Unlock()
	if time.Now().Before(until) {
		_ = r.Body.Close() // it is in memory
		return nil, errors.New("it has just let another query wait")
	}
	return s.next.RoundTrip(r)
}

func (s *stalls) noteLate(failures []history.Failure, peers []member.Peer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.until, func(_ member.Name, until time.Time) bool { return time.Now().After(until) })
	for _, f := range failures {
		if p := member.Find(peers, string(f.Machine)); p != nil && p.Worker && errors.Is(f.Err, context.DeadlineExceeded) {
			s.until[f.Machine] = time.Now().Add(skipFor)
		}
	}
}

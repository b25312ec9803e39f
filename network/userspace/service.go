package userspace

import (
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"skein.dev/skein/network/lb"
)

// maxClients bounds the clients that one service remembers. Further ones have no affinity.
const maxClients = 1 << 16

// service chooses the backends of one front. It is safe for concurrent use.
type service struct {
	release func() // gives back its quota; the Forwarder's lock guards it

	mu       sync.Mutex // guards the fields below
	spec     lb.Service
	clients  map[netip.Addr]affinity
	prunedAt time.Time
}

// affinity is a client's backend.
type affinity struct {
	backend netip.AddrPort
	usedAt  time.Time
}

func (s *service) current() lb.Service {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.spec
}

func (s *service) update(to lb.Service) {
	to.Backends, to.Inside, to.Sources = slices.Clone(to.Backends), slices.Clone(to.Inside), slices.Clone(to.Sources)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.spec = to
	maps.DeleteFunc(s.clients, func(_ netip.Addr, a affinity) bool { return to.Affinity == 0 || !to.Leads(a.backend) })
}

// chooseBackend returns the backend for a new connection; ok is false if there is none.
func (s *service) chooseBackend(client netip.Addr, inside bool, now time.Time) (_ netip.AddrPort, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.spec.Backends
	if inside && len(s.spec.Inside) > 0 {
		all = s.spec.Inside
	}
	if len(all) == 0 {
		return netip.AddrPort{}, false
	}
	chosen := all[rand.IntN(len(all))]
	if s.spec.Affinity == 0 {
		return chosen, true
	}
	expired := func(_ netip.Addr, a affinity) bool { return now.Sub(a.usedAt) > s.spec.Affinity }
	if now.Sub(s.prunedAt) > time.Minute {
		maps.DeleteFunc(s.clients, expired)
		s.prunedAt = now
	}
	last, known := s.clients[client]
	if known && !expired(client, last) && slices.Contains(all, last.backend) {
		chosen = last.backend
	}
	if s.clients == nil {
		s.clients = map[netip.Addr]affinity{}
	}
	if known || len(s.clients) < maxClients {
		s.clients[client] = affinity{chosen, now}
	}
	return chosen, true
}

// Package stage bounds how many connections are in one stage of their life,
// such as a handshake.
//
// Its invariant: a new connection never waits for room. If there is none, the oldest
// connection of the source address that has most of them is closed: whoever opens
// connections without end crowds out only their own.
package stage

import (
	"net"
	"net/netip"
	"slices"
	"sync"
)

// Stage is safe for concurrent use.
type Stage struct {
	limit int
	bits6 int // how many bits of an IPv6 address tell its source

	mu            sync.Mutex // guards the fields below
	conns         []heldConn // oldest first
	countBySource map[netip.Prefix]int
}

type heldConn struct {
	net.Conn
	source netip.Prefix
}

// New returns a stage that holds at most limit connections.
// An IPv6 network of 64 bits is one source: one machine may take any address in it.
func New(limit int) *Stage {
	return &Stage{limit: limit, bits6: 64, countBySource: make(map[netip.Prefix]int)}
}

// NewByAddress is New for clients that cannot choose their address, such as pods: each
// IPv6 address is a source of its own.
func NewByAddress(limit int) *Stage {
	s := New(limit)
	s.bits6 = 128
	return s
}

// Enter takes c in, and closes another connection if there is no room. leave
// takes c out again.
func (s *Stage) Enter(c net.Conn) (leave func()) {
	s.mu.Lock()
	p := heldConn{c, s.SourcePrefix(c.RemoteAddr())}
	s.conns = append(s.conns, p)
	s.countBySource[p.source]++
	var gone net.Conn
	if len(s.conns) > s.limit {
		gone = s.removeConnLocked(s.chooseEvictedLocked())
	}
	s.mu.Unlock()
	if gone != nil {
		_ = gone.Close()
	}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if i := slices.Index(s.conns, p); i >= 0 {
			s.removeConnLocked(i)
		}
	}
}

// chooseEvictedLocked returns the oldest place of the source that holds most; of
// several such sources, of the one that came first.
func (s *Stage) chooseEvictedLocked() int {
	chosen, most := 0, 0
	for i, p := range s.conns {
		if n := s.countBySource[p.source]; n > most {
			chosen, most = i, n
		}
	}
	return chosen
}

func (s *Stage) removeConnLocked(i int) net.Conn {
	p := s.conns[i]
	s.conns = slices.Delete(s.conns, i, i+1)
	if s.countBySource[p.source]--; s.countBySource[p.source] == 0 {
		delete(s.countBySource, p.source)
	}
	return p.Conn
}

// SourcePrefix returns the address that a connection comes from; of IPv6 its first bits.
// All that is neither IPv4 nor IPv6 counts as one source.
func (s *Stage) SourcePrefix(a net.Addr) netip.Prefix {
	if a == nil {
		return netip.Prefix{}
	}
	at, err := netip.ParseAddrPort(a.String())
	if err != nil {
		return netip.Prefix{}
	}
	ip, bits := at.Addr().Unmap().WithZone(""), 32
	if ip.Is6() {
		bits = s.bits6
	}
	source, _ := ip.Prefix(bits) // fails only for more bits than there are
	return source
}

// CloseAll closes all connections in the stage.
func (s *Stage) CloseAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.conns {
		_ = c.Close()
	}
}

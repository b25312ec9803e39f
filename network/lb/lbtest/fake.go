package lbtest

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"skein.dev/skein/network/lb"
)

// Kernel is a fake kernel with pods around it. It keeps what adapters write and
// sends connections to backends as a kernel would. Its zero value has IPv4
// addresses. It is safe for concurrent use.
type Kernel struct {
	V6 bool

	mu       sync.Mutex // guards the fields below
	services map[lb.Front]lb.Service
	clients  map[client]netip.AddrPort // by affinity
	flows    map[*int]netip.AddrPort   // UDP flows by their socket
	fail     error
	refuse   map[lb.Front]error
	lost     []func() // watchers
	writes   int
	reaped   int
	reaps    int
}

type client struct {
	front lb.Front
	addr  netip.Addr
}

// Fake is an adapter on a Kernel.
type Fake struct{ k *Kernel }

// Open returns a new adapter on the kernel.
func (k *Kernel) Open(*testing.T) Backend { return &Fake{k} }

// Services returns what the kernel has, sorted by front.
func (k *Kernel) Services() []lb.Service {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.SortedFunc(maps.Values(k.services), func(a, b lb.Service) int { return a.Front.Compare(b.Front) })
}

// Writes returns how many fronts have been written or removed so far.
func (k *Kernel) Writes() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.writes
}

// Reaped returns how many services have been given to Reap so far, and in how many calls: each reads all connections.
func (k *Kernel) Reaped() (services, calls int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.reaped, k.reaps
}

// Fail makes every further write fail with err, until it is nil.
func (k *Kernel) Fail(err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.fail = err
}

// Refuse makes the kernel refuse services at this front with err, until it is
// nil.
func (k *Kernel) Refuse(front lb.Front, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.refuse == nil {
		k.refuse = map[lb.Front]error{}
	}
	k.refuse[front] = err
}

// Fronts implements [Backend].
func (f *Fake) Fronts(context.Context) ([]lb.Front, error) {
	f.k.mu.Lock()
	defer f.k.mu.Unlock()
	return slices.SortedFunc(maps.Keys(f.k.services), lb.Front.Compare), nil
}

// Apply implements [Backend].
func (f *Fake) Apply(_ context.Context, ch lb.Change) error {
	set, refused := ch.Sift()
	k := f.k
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.fail != nil {
		return k.fail
	}
	if k.services == nil {
		k.services = map[lb.Front]lb.Service{}
		k.clients = map[client]netip.AddrPort{}
		k.flows = map[*int]netip.AddrPort{}
	}
	for _, fr := range ch.Remove {
		k.writes++
		delete(k.services, fr)
	}
	for _, s := range set {
		if err := k.refuse[s.Front]; err != nil {
			refused = append(refused, lb.Refused{Service: s, Err: err})
			continue
		}
		k.writes++
		s.Backends, s.Inside = slices.Clone(s.Backends), slices.Clone(s.Inside)
		k.services[s.Front] = s
		for c, at := range k.clients {
			if c.front == s.Front && !s.Leads(at) {
				delete(k.clients, c)
			}
		}
	}
	if len(refused) > 0 {
		return &lb.RefusedError{Services: refused}
	}
	return nil
}

// Reap implements [Backend].
func (f *Fake) Reap(_ context.Context, services []lb.Service) error {
	f.k.mu.Lock()
	defer f.k.mu.Unlock()
	f.k.reaped += len(services)
	f.k.reaps++
	for _, s := range services {
		for flow, at := range f.k.flows {
			if s.Front.Protocol == lb.UDP && !s.Leads(at) {
				delete(f.k.flows, flow)
			}
		}
	}
	return nil
}

// Forget implements [Backend]; the fake remembers nothing of its own.
func (f *Fake) Forget() {}

// Watch implements [Backend].
func (f *Fake) Watch(ctx context.Context, lost func()) error {
	f.k.mu.Lock()
	f.k.lost = append(f.k.lost, lost)
	f.k.mu.Unlock()
	<-ctx.Done()
	return nil
}

// Flush implements [World].
func (k *Kernel) Flush(t *testing.T) {
	t.Helper()
	var lost []func()
	for range 10_000 { // a backend that has applied may be about to watch
		k.mu.Lock()
		if lost = slices.Clone(k.lost); len(lost) > 0 {
			break
		}
		k.mu.Unlock()
		<-time.After(time.Millisecond)
	}
	if len(lost) == 0 {
		t.Fatal("nobody watches the kernel")
	}
	k.services = nil
	k.mu.Unlock()
	for _, f := range lost {
		f()
	}
}

// Clean implements [Backend].
func (f *Fake) Clean(context.Context) error {
	f.k.mu.Lock()
	defer f.k.mu.Unlock()
	f.k.services = nil
	return nil
}

// Server implements [World].
func (k *Kernel) Server(i int) netip.AddrPort {
	return netip.AddrPortFrom(k.Address(From(i)), 8080)
}

// Address implements [World].
func (k *Kernel) Address(from From) netip.Addr {
	if k.V6 {
		return netip.MustParseAddr(fmt.Sprintf("fd09::%d", int(from)+10))
	}
	return netip.MustParseAddr(fmt.Sprintf("10.9.0.%d", int(from)+10))
}

// Dial implements [World].
func (k *Kernel) Dial(t *testing.T, from From, to lb.Front) (Reply, error) {
	t.Helper()
	return k.Flow(t, from, to)()
}

// Probe implements [World].
func (k *Kernel) Probe(t *testing.T, from From, to lb.Front) (Reply, error) {
	t.Helper()
	return k.Dial(t, from, to)
}

// Flow implements [World].
func (k *Kernel) Flow(_ *testing.T, from From, to lb.Front) func() (Reply, error) {
	flow := new(int)
	return func() (Reply, error) {
		k.mu.Lock()
		defer k.mu.Unlock()
		at, source, err := k.routeLocked(from, to, flow)
		if err != nil {
			return Reply{}, err
		}
		for i := range Servers {
			if k.Server(i) == at {
				return Reply{Server: at, Source: source}, nil
			}
		}
		return Reply{}, ErrRefused // it leads to a closed port
	}
}

// routeLocked returns the backend that a packet reaches and the source address
// that this sees.
func (k *Kernel) routeLocked(from From, to lb.Front, flow *int) (netip.AddrPort, netip.Addr, error) {
	source := k.Address(from)
	s, ok := k.services[to]
	if !ok && to.Addr == k.Address(Host) {
		node := to
		node.Addr = netip.IPv4Unspecified()
		if k.V6 {
			node.Addr = netip.IPv6Unspecified()
		}
		s, ok = k.services[node]
	}
	ok = ok && (!s.Local || to.Addr == k.Address(Host))
	if known, old := k.flows[flow]; old {
		return known, source, nil
	}
	backends := s.Backends
	if len(s.Inside) > 0 && from != Client {
		backends = s.Inside
	}
	in := func(p netip.Prefix) bool { return p.Contains(source) }
	switch {
	case !ok || len(s.Sources) > 0 && !slices.ContainsFunc(s.Sources, in):
		return netip.AddrPort{}, source, ErrSilent
	case len(backends) == 0 && s.Drop:
		return netip.AddrPort{}, source, ErrSilent
	case len(backends) == 0:
		return netip.AddrPort{}, source, ErrRefused
	}
	at := backends[rand.IntN(len(backends))]
	if s.Affinity > 0 {
		c := client{s.Front, source}
		if known, sticks := k.clients[c]; sticks {
			at = known
		}
		k.clients[c] = at
	}
	if to.Protocol == lb.UDP {
		k.flows[flow] = at
	}
	if s.Masquerade || at.Addr() == source {
		source = k.Address(Host)
	}
	return at, source, nil
}

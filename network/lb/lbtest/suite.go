// Package lbtest has the tests that every kernel adapter for services must pass,
// and a fake that passes them.
//
// Its invariant: the suite judges by where connections arrive, never by what
// an adapter wrote.
package lbtest

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"skein.dev/skein/network/lb"
)

// Backend is the adapter under test, as package proxy uses it.
type Backend interface {
	Fronts(ctx context.Context) ([]lb.Front, error)
	Apply(ctx context.Context, ch lb.Change) error
	Reap(ctx context.Context, services []lb.Service) error
	Forget()
	Watch(ctx context.Context, lost func()) error
	Clean(ctx context.Context) error
}

// Limits are the parts of the contract that an adapter without help of the kernel cannot keep.
// The suite holds it to what they say instead.
type Limits struct {
	HidesClients    bool // backends see an address of the machine
	EndsWithProcess bool // after a restart there are no fronts
	SocketPerFront  bool // it has no transactions to overflow, and a thousand fronts are slow: it gets 100
}

// suite is a run of the tests in one World.
type suite struct {
	World
	Backend
	Limits
	vip netip.Addr
}

func (s *suite) frontOn(p lb.Protocol, port uint16) lb.Front {
	return lb.Front{Addr: s.vip, Protocol: p, Port: port}
}

func (s *suite) serverAddrs(which ...int) []netip.AddrPort {
	var out []netip.AddrPort
	for _, i := range which {
		out = append(out, s.Server(i))
	}
	slices.SortFunc(out, netip.AddrPort.Compare)
	return out
}

func (s *suite) applyServices(t *testing.T, services ...lb.Service) {
	t.Helper()
	if err := s.Apply(t.Context(), lb.Change{Set: services}); err != nil {
		t.Fatal(err)
	}
}

// countArrivals opens connections and counts them by server.
func (s *suite) countArrivals(t *testing.T, n int, from From, to lb.Front) map[netip.AddrPort]int {
	t.Helper()
	got := map[netip.AddrPort]int{}
	for range n {
		r, err := s.Dial(t, from, to)
		if err != nil {
			t.Fatalf("connect to %s: %v", to, err)
		}
		got[r.Server]++
	}
	return got
}

func (s *suite) expectFailure(t *testing.T, from From, to lb.Front, want error) {
	t.Helper()
	dial := s.Dial
	if errors.Is(want, ErrSilent) {
		dial = s.Probe
	}
	if r, err := dial(t, from, to); !errors.Is(err, want) {
		t.Errorf("connect to %s: got %v, %v; want %v", to, r, err, want)
	}
}

// Run runs the suite. vip is an unused address of the World's address family,
// for services.
func Run(t *testing.T, vip netip.Addr, make func(t *testing.T) World) {
	t.Helper()
	runSuite(t, vip, Limits{}, make)
}

func runSuite(t *testing.T, vip netip.Addr, limits Limits, make func(t *testing.T) World) {
	t.Helper()
	for _, c := range []struct {
		name string
		test func(*testing.T, *suite)
	}{
		{"connections are spread over all backends", testSpread},
		{"the machine itself reaches a service", testFromHost},
		{"a service without backends refuses", testNoBackends},
		{"a service with backends elsewhere only is silent", testDrop},
		{"changes reach the next connection", testChanges},
		{"a backend reaches itself through its service", testHairpin},
		{"a client stays with its backend", testAffinity},
		{"a node port leads to backends and hides the client", testNodePort},
		{"what an earlier run left is found, kept and replaced", testRestart},
		{"a thousand services and a thousand backends", testManyServices},
		{"flows to a gone backend are ended", testReap},
		{"invalid services are refused, and no others", testInvalidServices},
		{"of two services with one front the first has it, and the others are written", testSharedFront},
		{"pods and the machine itself may have other backends than the rest", testInsideBackends},
		{"only the sources named may connect", testSources},
		{"a local front is open on the machine's own addresses only", testLocalFront},
		{"applying twice is the same as once", testApplyTwice},
		{"clean leaves nothing", testClean},
		{"a removal by another program is noticed", testWatch},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := make(t)
			c.test(t, &suite{World: w, Backend: w.Open(t), Limits: limits, vip: vip})
		})
	}
}

func testSpread(t *testing.T, s *suite) {
	t.Helper()
	for _, p := range []lb.Protocol{lb.TCP, lb.UDP} {
		f := s.frontOn(p, 80)
		s.applyServices(t, lb.Service{Front: f, Name: "ns/a", Backends: s.serverAddrs(0, 1, 2)})
		got := s.countArrivals(t, 60, Client, f)
		for i := range Servers {
			// Of 60 draws among 3, fewer than 4 happen once in 10⁵ runs.
			if n := got[s.Server(i)]; n < 4 {
				t.Errorf("%s: server %d got %d of 60 connections: %v", p, i, n, got)
			}
		}
	}
	if r, err := s.Dial(t, Client, s.frontOn(lb.TCP, 80)); err != nil || (r.Source != s.Address(Client)) != s.HidesClients {
		t.Errorf("the server saw %v, %v; the client is %v", r, err, s.Address(Client))
	}
}

func testFromHost(t *testing.T, s *suite) {
	t.Helper()
	f := s.frontOn(lb.TCP, 80)
	s.applyServices(t, lb.Service{Front: f, Name: "ns/a", Backends: s.serverAddrs(0)})
	s.countArrivals(t, 2, Host, f)
}

func testNoBackends(t *testing.T, s *suite) {
	t.Helper()
	for _, p := range []lb.Protocol{lb.TCP, lb.UDP} {
		f := s.frontOn(p, 80)
		s.applyServices(t, lb.Service{Front: f, Name: "ns/a"})
		s.expectFailure(t, Client, f, ErrRefused)
		s.expectFailure(t, Host, f, ErrRefused)
		svc := lb.Service{Front: f, Name: "ns/a", Backends: s.serverAddrs(1)}
		s.applyServices(t, svc)
		if err := s.Reap(t.Context(), []lb.Service{svc}); err != nil {
			t.Fatal(err)
		}
		s.countArrivals(t, 1, Client, f)
		s.countArrivals(t, 1, Host, f)
		s.applyServices(t, lb.Service{Front: f, Name: "ns/a"})
		s.expectFailure(t, Client, f, ErrRefused)
	}
}

func testDrop(t *testing.T, s *suite) {
	t.Helper()
	f := s.frontOn(lb.TCP, 80)
	s.applyServices(t, lb.Service{Front: f, Name: "ns/a", Drop: true})
	s.expectFailure(t, Client, f, ErrSilent)
}

func testChanges(t *testing.T, s *suite) {
	t.Helper()
	f, other := s.frontOn(lb.TCP, 80), s.frontOn(lb.TCP, 81)
	s.applyServices(t, lb.Service{Front: f, Name: "ns/a", Backends: s.serverAddrs(0)}, lb.Service{Front: other, Name: "ns/b", Backends: s.serverAddrs(2)})
	if got := s.countArrivals(t, 3, Client, f); got[s.Server(0)] != 3 {
		t.Errorf("one backend: got %v", got)
	}
	s.applyServices(t, lb.Service{Front: f, Name: "ns/a", Backends: s.serverAddrs(1)})
	if got := s.countArrivals(t, 3, Client, f); got[s.Server(1)] != 3 {
		t.Errorf("replaced: got %v", got)
	}
	if err := s.Apply(t.Context(), lb.Change{Remove: []lb.Front{f}}); err != nil {
		t.Fatal(err)
	}
	if r, err := s.Probe(t, Client, f); err == nil {
		t.Errorf("removed: still answered by %v", r)
	}
	if got := s.countArrivals(t, 3, Client, other); got[s.Server(2)] != 3 {
		t.Errorf("the other service: got %v", got)
	}
	// A front that passes from one service to the next in one change.
	if err := s.Apply(t.Context(), lb.Change{Remove: []lb.Front{other}}); err != nil {
		t.Fatal(err)
	}
	s.applyServices(t, lb.Service{Front: other, Name: "ns/c", Backends: s.serverAddrs(0)})
	s.countArrivals(t, 1, Client, other)
}

func testHairpin(t *testing.T, s *suite) {
	t.Helper()
	f := s.frontOn(lb.TCP, 80)
	s.applyServices(t, lb.Service{Front: f, Name: "ns/a", Backends: s.serverAddrs(1)})
	s.countArrivals(t, 3, From(1), f)
	s.countArrivals(t, 1, From(0), f)
	s.applyServices(t, lb.Service{Front: f, Name: "ns/a", Backends: s.serverAddrs(0, 1)})
	s.countArrivals(t, 8, From(0), f)
}

func testAffinity(t *testing.T, s *suite) {
	t.Helper()
	f := s.frontOn(lb.TCP, 80)
	svc := lb.Service{Front: f, Name: "ns/a", Backends: s.serverAddrs(0, 1, 2), Affinity: time.Hour}
	s.applyServices(t, svc)
	got := s.countArrivals(t, 12, Client, f)
	if len(got) != 1 {
		t.Fatalf("the client wandered: %v", got)
	}
	var first netip.AddrPort
	for first = range got {
	}
	svc.Backends = slices.DeleteFunc(s.serverAddrs(0, 1, 2), func(a netip.AddrPort) bool { return a == first })
	s.applyServices(t, svc)
	got = s.countArrivals(t, 12, Client, f)
	if len(got) != 1 || got[first] != 0 {
		t.Errorf("after its backend %s went: %v", first, got)
	}
	svc.Affinity = 0
	s.applyServices(t, svc)
	if got = s.countArrivals(t, 40, Client, f); len(got) != 2 {
		t.Errorf("without affinity: %v", got)
	}
	if err := s.Apply(t.Context(), lb.Change{Remove: []lb.Front{f}}); err != nil {
		t.Fatal(err)
	}
}

func testNodePort(t *testing.T, s *suite) {
	t.Helper()
	all := netip.IPv4Unspecified()
	if s.vip.Is6() {
		all = netip.IPv6Unspecified()
	}
	f := lb.Front{Addr: all, Protocol: lb.TCP, Port: 30080}
	s.applyServices(t, lb.Service{Front: f, Name: "ns/a", Backends: s.serverAddrs(0), Masquerade: true})
	at := lb.Front{Addr: s.Address(Host), Protocol: lb.TCP, Port: 30080}
	r, err := s.Dial(t, Client, at)
	if err != nil || r.Server != s.Server(0) || r.Source == s.Address(Client) {
		t.Errorf("got %v, %v; want server 0, which does not see the client", r, err)
	}
	if r, err := s.Probe(t, Client, s.frontOn(lb.TCP, 30080)); err == nil {
		t.Errorf("the port answers on an address that is not the machine's: %v", r)
	}
	fronts, err := s.Fronts(t.Context())
	if err != nil || !slices.Equal(fronts, []lb.Front{f}) {
		t.Errorf("fronts: got %v, %v; want %v", fronts, err, f)
	}
	if err := s.Apply(t.Context(), lb.Change{Remove: []lb.Front{f}}); err != nil {
		t.Fatal(err)
	}
	if r, err := s.Probe(t, Client, at); err == nil {
		t.Errorf("removed: still answered by %v", r)
	}
}

func testRestart(t *testing.T, s *suite) {
	t.Helper()
	a, b, c := s.frontOn(lb.TCP, 80), s.frontOn(lb.TCP, 81), s.frontOn(lb.UDP, 80)
	s.applyServices(t,
		lb.Service{Front: a, Name: "ns/a", Backends: s.serverAddrs(0), Affinity: time.Hour},
		lb.Service{Front: b, Name: "ns/b", Backends: s.serverAddrs(1)},
		lb.Service{Front: c, Name: "ns/c"})
	s.Backend = s.Open(t)
	fronts, err := s.Fronts(t.Context())
	if s.EndsWithProcess {
		if err != nil || len(fronts) > 0 {
			t.Errorf("fronts: got %v, %v; want none", fronts, err)
		}
		s.applyServices(t, lb.Service{Front: a, Name: "ns/a", Backends: s.serverAddrs(2)})
		s.countArrivals(t, 1, Client, a)
		return
	}
	s.countArrivals(t, 1, Client, a)
	slices.SortFunc(fronts, lb.Front.Compare)
	if want := []lb.Front{a, c, b}; err != nil || !slices.Equal(fronts, want) {
		t.Fatalf("fronts: got %v, %v; want %v", fronts, err, want)
	}
	s.applyServices(t, lb.Service{Front: a, Name: "ns/a", Backends: s.serverAddrs(2)})
	if got := s.countArrivals(t, 3, Client, a); got[s.Server(2)] != 3 {
		t.Errorf("replaced after a restart: %v", got)
	}
	s.countArrivals(t, 1, Client, b)
	if err := s.Apply(t.Context(), lb.Change{Remove: []lb.Front{b, c}}); err != nil {
		t.Fatal(err)
	}
	if fronts, err = s.Fronts(t.Context()); err != nil || !slices.Equal(fronts, []lb.Front{a}) {
		t.Errorf("fronts in the end: %v, %v", fronts, err)
	}
}

func testManyServices(t *testing.T, s *suite) {
	t.Helper()
	var all []lb.Service
	count := 1200
	if s.SocketPerFront {
		count = 100
	}
	for i := range count {
		all = append(all, lb.Service{Front: s.frontOn(lb.TCP, uint16(1000+i)), Name: fmt.Sprintf("ns/s%d", i), Backends: s.serverAddrs(i%Servers, (i+1)%Servers)})
	}
	s.applyServices(t, all...)
	s.countArrivals(t, 3, Client, all[0].Front)
	s.countArrivals(t, 3, Client, all[count-1].Front)
	// A service with as many backends must be accepted, and must work once it
	// has few again.
	var crowd []netip.AddrPort
	a := s.Server(0).Addr()
	for i := range 1300 {
		crowd = append(crowd, netip.AddrPortFrom(a, uint16(20000+i)))
	}
	f := s.frontOn(lb.TCP, 80)
	s.applyServices(t, lb.Service{Front: f, Name: "ns/crowd", Backends: crowd})
	s.expectFailure(t, Client, f, ErrRefused)
	s.applyServices(t, lb.Service{Front: f, Name: "ns/crowd", Backends: s.serverAddrs(0)})
	s.countArrivals(t, 3, Client, f)
	var gone []lb.Front
	for _, x := range all {
		gone = append(gone, x.Front)
	}
	if err := s.Apply(t.Context(), lb.Change{Remove: gone}); err != nil {
		t.Fatal(err)
	}
	if fronts, err := s.Fronts(t.Context()); err != nil || len(fronts) != 1 {
		t.Errorf("fronts in the end: %d, %v", len(fronts), err)
	}
}

func testReap(t *testing.T, s *suite) {
	t.Helper()
	f := s.frontOn(lb.UDP, 53)
	svc := lb.Service{Front: f, Name: "ns/dns", Backends: s.serverAddrs(0)}
	s.applyServices(t, svc)
	ask := s.Flow(t, Client, f)
	if r, err := ask(); err != nil || r.Server != s.Server(0) {
		t.Fatalf("got %v, %v", r, err)
	}
	svc.Backends = s.serverAddrs(0, 1)
	s.applyServices(t, svc)
	if err := s.Reap(t.Context(), []lb.Service{svc}); err != nil {
		t.Fatal(err)
	}
	if r, err := ask(); err != nil || r.Server != s.Server(0) {
		t.Errorf("a flow whose backend lives was moved: %v, %v", r, err)
	}
	svc.Backends = s.serverAddrs(1)
	s.applyServices(t, svc)
	if err := s.Reap(t.Context(), []lb.Service{svc}); err != nil {
		t.Fatal(err)
	}
	if r, err := ask(); err != nil || r.Server != s.Server(1) {
		t.Errorf("got %v, %v; want server 1", r, err)
	}
}

func testInvalidServices(t *testing.T, s *suite) {
	t.Helper()
	good := lb.Service{Front: s.frontOn(lb.TCP, 80), Name: "ns/good", Backends: s.serverAddrs(0)}
	wrong := netip.MustParseAddrPort("[2001:db8::1]:80")
	if s.vip.Is6() {
		wrong = netip.MustParseAddrPort("192.0.2.1:80")
	}
	for _, bad := range []lb.Service{
		{Front: s.frontOn(lb.TCP, 0), Name: "ns/no-port"},
		{Front: s.frontOn(lb.TCP, 81), Name: "ns/mixed", Backends: []netip.AddrPort{wrong}},
		{Front: s.frontOn(lb.TCP, 82), Name: "ns/double", Backends: append(s.serverAddrs(0), s.serverAddrs(0)...)},
	} {
		s.expectRefused(t, bad, bad, good)
	}
	if fronts, err := s.Fronts(t.Context()); err != nil || !slices.Equal(fronts, []lb.Front{good.Front}) {
		t.Errorf("fronts: %v, %v; want the good one", fronts, err)
	}
	s.countArrivals(t, 1, Client, good.Front)
}

// expectRefused applies all in one change, of which only bad must be refused.
func (s *suite) expectRefused(t *testing.T, bad lb.Service, all ...lb.Service) {
	t.Helper()
	var refused *lb.RefusedError
	if err := s.Apply(t.Context(), lb.Change{Set: all}); !errors.As(err, &refused) {
		t.Errorf("%s: got %v, want it refused", bad.Name, err)
		return
	}
	if n := len(refused.Services); n != 1 || refused.Services[0].Name != bad.Name {
		t.Errorf("got %v, want %s refused alone", refused, bad.Name)
	}
}

func testSharedFront(t *testing.T, s *suite) {
	t.Helper()
	f := s.frontOn(lb.TCP, 80)
	a := lb.Service{Front: f, Name: "ns/a", Backends: s.serverAddrs(0)}
	b := lb.Service{Front: f, Name: "ns/b", Backends: s.serverAddrs(1, 2)}
	c := lb.Service{Front: s.frontOn(lb.TCP, 81), Name: "ns/c", Backends: s.serverAddrs(1)}
	s.expectRefused(t, b, a, b, c)
	if got := s.countArrivals(t, 6, Client, f); got[s.Server(0)] != 6 {
		t.Errorf("got %v, want the first service's server alone", got)
	}
	s.countArrivals(t, 2, Client, c.Front)
}

func testInsideBackends(t *testing.T, s *suite) {
	t.Helper()
	f := s.frontOn(lb.TCP, 80)
	svc := lb.Service{Front: f, Name: "ns/a", Backends: s.serverAddrs(0), Inside: s.serverAddrs(1, 2)}
	s.applyServices(t, svc)
	seen := func(from From, want ...int) {
		t.Helper()
		for at := range s.countArrivals(t, 12, from, f) {
			if !slices.Contains(s.serverAddrs(want...), at) {
				t.Errorf("from %d: arrived at %s, want %v", from, at, s.serverAddrs(want...))
			}
		}
	}
	seen(Client, 0)
	seen(Host, 1, 2)
	seen(From(1), 1, 2)
	svc.Backends, svc.Drop, svc.Affinity = nil, true, time.Hour // none on this machine
	s.applyServices(t, svc)
	s.expectFailure(t, Client, f, ErrSilent)
	seen(Host, 1, 2)
	if got := s.countArrivals(t, 12, From(0), f); len(got) != 1 {
		t.Errorf("a pod wandered: %v", got)
	}
	s.Backend = s.Open(t) // what is found is replaced and removed as a whole
	svc.Backends, svc.Inside, svc.Drop = s.serverAddrs(1), nil, false
	s.applyServices(t, svc)
	seen(Client, 1)
	seen(Host, 1)
	if err := s.Apply(t.Context(), lb.Change{Remove: []lb.Front{f}}); err != nil {
		t.Fatal(err)
	}
}

func testSources(t *testing.T, s *suite) {
	t.Helper()
	f := s.frontOn(lb.TCP, 80)
	only := func(from From) []netip.Prefix {
		a := s.Address(from)
		return []netip.Prefix{netip.PrefixFrom(a, a.BitLen())}
	}
	svc := lb.Service{Front: f, Name: "ns/a", Backends: s.serverAddrs(0), Sources: only(Client)}
	other := lb.Service{Front: s.frontOn(lb.TCP, 81), Name: "ns/b", Backends: s.serverAddrs(0)}
	s.applyServices(t, svc, other)
	s.countArrivals(t, 2, Client, f)
	s.expectFailure(t, From(1), f, ErrSilent)
	s.countArrivals(t, 1, From(1), other.Front)
	svc.Sources = only(From(1))
	s.applyServices(t, svc)
	s.expectFailure(t, Client, f, ErrSilent)
	s.countArrivals(t, 2, From(1), f)
}

func testLocalFront(t *testing.T, s *suite) {
	t.Helper()
	own := lb.Front{Addr: s.Address(Host), Protocol: lb.TCP, Port: 54321}
	other := s.frontOn(lb.TCP, 54321)
	s.applyServices(t,
		lb.Service{Front: own, Name: "ns/own:54321", Backends: s.serverAddrs(0), Local: true},
		lb.Service{Front: other, Name: "ns/other:54321", Backends: s.serverAddrs(0), Local: true})
	s.countArrivals(t, 2, Client, own)
	s.countArrivals(t, 2, Host, own)
	for _, from := range []From{Client, Host} {
		if r, err := s.Probe(t, from, other); err == nil {
			t.Errorf("an address of others was taken: answered by %v", r)
		}
	}
}

func testApplyTwice(t *testing.T, s *suite) {
	t.Helper()
	f := s.frontOn(lb.TCP, 80)
	ch := lb.Change{
		Set:    []lb.Service{{Front: f, Name: "ns/a", Backends: s.serverAddrs(0, 1), Affinity: time.Minute}},
		Remove: []lb.Front{s.frontOn(lb.TCP, 99)},
	}
	for range 3 {
		if err := s.Apply(t.Context(), ch); err != nil {
			t.Fatal(err)
		}
		s.Forget()
	}
	s.countArrivals(t, 2, Client, f)
	for range 2 {
		if err := s.Apply(t.Context(), lb.Change{Remove: []lb.Front{f}}); err != nil {
			t.Fatal(err)
		}
	}
}

func testClean(t *testing.T, s *suite) {
	t.Helper()
	f := s.frontOn(lb.TCP, 80)
	s.applyServices(t, lb.Service{Front: f, Name: "ns/a", Backends: s.serverAddrs(0)})
	for range 2 {
		if err := s.Clean(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if fronts, err := s.Fronts(t.Context()); err != nil || len(fronts) != 0 {
		t.Errorf("fronts: %v, %v", fronts, err)
	}
	s.applyServices(t, lb.Service{Front: f, Name: "ns/a", Backends: s.serverAddrs(0)})
	s.countArrivals(t, 1, Client, f)
}

func testWatch(t *testing.T, s *suite) {
	t.Helper()
	f := s.frontOn(lb.TCP, 80)
	svc := lb.Service{Front: f, Name: "ns/a", Backends: s.serverAddrs(0)}
	s.applyServices(t, svc)
	ctx, cancel := context.WithCancel(t.Context())
	lost, done := make(chan struct{}, 1), make(chan error, 1)
	go func() {
		done <- s.Watch(ctx, func() {
			select {
			case lost <- struct{}{}:
			default:
			}
		})
	}()
	// Watching begins some time after the call: until then flush again.
	for seen := false; !seen; {
		s.Flush(t)
		select {
		case <-lost:
			seen = true
		case <-time.After(time.Second):
			s.Forget()
			s.applyServices(t, svc)
		}
	}
	s.Forget()
	s.applyServices(t, svc)
	s.countArrivals(t, 1, Client, f)
	cancel()
	if err := <-done; err != nil {
		t.Errorf("watch ended with %v", err)
	}
}

package lbtest

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/ns"
)

// Run runs the suite on machines with IPv4 or with IPv6 addresses, and the tests of what fronts
// must leave to the machine, which a fake cannot show.
func (a Adapter) Run(t *testing.T, v6 bool) {
	t.Helper()
	runSuite(t, serviceAddress(v6), a.Limits, func(t *testing.T) World {
		t.Helper()
		return NewMachine(t, v6, a)
	})
	for _, c := range []struct {
		name string
		test func(*testing.T, *Machine)
	}{
		{"ports of all addresses leave the loopback to the machine", testLoopback},
		{"no front takes an address that the peer serves itself", testOwnAddresses},
		{"no front takes the ports of the mesh at any address of the machine", testMeshPorts},
		{"a port of the mesh on the machine itself may be a backend", testOwnPortAsBackend},
		{"the address of a front does not become the machine's", testForeignAddress},
		{"a front may be at an address of the machine", testFrontOnMachine},
		{"a backend may be on the machine itself", testBackendOnMachine},
		{"a connection outlives the removal of its backend", testOpenConnection},
		{"a connection that began before its front arrives after it", testEarlyConnection},
	} {
		t.Run(c.name, func(t *testing.T) { c.test(t, NewMachine(t, v6, a)) })
	}
}

// frontAt returns the TCP front at an address and port.
func frontAt(a netip.Addr, port uint16) lb.Front {
	return lb.Front{Addr: a, Protocol: lb.TCP, Port: port}
}

// choose returns the address of the machine's family.
func (m *Machine) choose(v4, v6 string) netip.Addr {
	if m.VIP.Is4() {
		return netip.MustParseAddr(v4)
	}
	return netip.MustParseAddr(v6)
}

// addAddress gives the machine another address.
func (m *Machine) addAddress(t *testing.T, a netip.Addr) {
	t.Helper()
	m.Places[Host].Address(t, "lo", netip.PrefixFrom(a, a.BitLen()).String())
}

// Lead has b lead the fronts to one backend.
func Lead(t *testing.T, b Backend, to netip.AddrPort, fronts ...lb.Front) {
	t.Helper()
	var ch lb.Change
	for _, f := range fronts {
		ch.Set = append(ch.Set, lb.Service{Front: f, Name: "ns/a", Backends: []netip.AddrPort{to}})
	}
	if err := b.Apply(t.Context(), ch); err != nil {
		t.Fatal(err)
	}
}

// ExpectServer fails the test unless the client, a pod and the machine itself reach this server
// at the front; with the zero value, unless they reach none.
func (m *Machine) ExpectServer(t *testing.T, at lb.Front, want netip.AddrPort) {
	t.Helper()
	dial := m.Dial
	if !want.IsValid() {
		dial = m.Probe
	}
	for _, from := range []From{Client, Servers - 1, Host} {
		if r, err := dial(t, from, at); r.Server != want {
			t.Errorf("%s from %d: got %v, %v; want %v", at, from, r, err, want)
		}
	}
}

// A machine's resolver, say, is on its loopback, and a pod has port 53 of the machine's
// addresses.
func testLoopback(t *testing.T, m *Machine) {
	t.Helper()
	resolver := netip.AddrPortFrom(m.choose("127.0.0.53", "::1"), 53)
	m.Serve(t, Host, resolver)
	Lead(t, m.Open(t), m.Server(0), frontAt(m.choose("0.0.0.0", "::"), 53))
	if r, err := m.Dial(t, Host, frontAt(resolver.Addr(), 53)); r.Server != resolver {
		t.Errorf("the loopback: got %v, %v; want the machine's own answer", r, err)
	}
	m.ExpectServer(t, frontAt(m.Address(Host), 53), m.Server(0))
}

func testOwnAddresses(t *testing.T, m *Machine) {
	t.Helper()
	s := m.Settings()
	own := m.VIP.Next()
	s.Own = []netip.Addr{own}
	m.addAddress(t, own)
	Lead(t, m.adapter.Open(t, s), m.Server(0), frontAt(m.choose("0.0.0.0", "::"), 53), frontAt(own, 54))
	m.ExpectServer(t, frontAt(m.Address(Host), 53), m.Server(0))
	m.ExpectServer(t, frontAt(own, 53), netip.AddrPort{})
	m.ExpectServer(t, frontAt(own, 54), netip.AddrPort{})
}

// The proxy knows only the one address by which a machine is known to the others.
func testMeshPorts(t *testing.T, m *Machine) {
	t.Helper()
	second, all := m.choose("192.0.2.9", "2001:db8::9"), m.choose("0.0.0.0", "::")
	m.addAddress(t, second)
	s := m.Settings()
	s.Ports = []lb.Port{{Protocol: lb.TCP, Number: 7000}}
	fronts := []lb.Front{frontAt(second, 6443), frontAt(second, 80), frontAt(m.VIP, 6443), frontAt(all, 6443)}
	Lead(t, m.adapter.Open(t, s), m.Server(0), fronts...)
	s.Ports = []lb.Port{{Protocol: lb.UDP, Number: 80}, {Protocol: lb.TCP, Number: 6443}} // after a restart with other settings
	Lead(t, m.adapter.Open(t, s), m.Server(0), fronts...)
	api := netip.AddrPortFrom(all, 6443)
	m.Serve(t, Host, api)
	m.ExpectServer(t, frontAt(second, 6443), api)
	m.ExpectServer(t, frontAt(m.Address(Host), 6443), api)
	m.ExpectServer(t, frontAt(second, 80), m.Server(0))
	m.ExpectServer(t, frontAt(m.VIP, 6443), m.Server(0))
}

// So the virtual address of the API is served.
func testOwnPortAsBackend(t *testing.T, m *Machine) {
	t.Helper()
	s, api := m.Settings(), netip.AddrPortFrom(m.choose("0.0.0.0", "::"), 6443)
	s.Ports = []lb.Port{{Protocol: lb.TCP, Number: api.Port()}}
	m.Serve(t, Host, api)
	Lead(t, m.adapter.Open(t, s), netip.AddrPortFrom(m.Address(Host), api.Port()), frontAt(m.VIP, api.Port()))
	m.ExpectServer(t, frontAt(m.VIP, api.Port()), api)
}

// Else the machine would answer ARP for the addresses of pools, its programs would answer at
// those of services, and another machine whose address a load balancer has would be cut off.
func testForeignAddress(t *testing.T, m *Machine) {
	t.Helper()
	program := netip.AddrPortFrom(m.choose("0.0.0.0", "::"), 22)
	m.Serve(t, Host, program)
	neighbor := m.Address(Client).Next() // the client asks its own link for it
	Lead(t, m.Open(t), m.Server(0), frontAt(m.VIP, 80), frontAt(neighbor, 80), frontAt(m.VIP.Next(), 22), frontAt(m.Address(1), 80))
	m.ExpectServer(t, frontAt(m.VIP, 22), netip.AddrPort{})
	m.ExpectServer(t, frontAt(m.VIP.Next(), 22), m.Server(0))
	m.ExpectServer(t, frontAt(m.Address(1), 80), m.Server(0))
	m.ExpectServer(t, frontAt(m.Address(1), ServerPort), m.Server(1))
	if r, err := m.Probe(t, Client, frontAt(neighbor, 80)); err == nil {
		t.Errorf("the machine has answered for the address on the client's link: %v", r)
	}
}

func testFrontOnMachine(t *testing.T, m *Machine) {
	t.Helper()
	b, f := m.Open(t), frontAt(m.Address(Host), 80)
	svc := lb.Service{Front: f, Name: "ns/a", Backends: []netip.AddrPort{m.Server(0)}, Masquerade: true}
	if err := b.Apply(t.Context(), lb.Change{Set: []lb.Service{svc}}); err != nil {
		t.Fatal(err)
	}
	m.ExpectServer(t, f, m.Server(0))
	if r, err := m.Dial(t, Client, f); err != nil || r.Source == m.Address(Client) {
		t.Errorf("got %v, %v; want the client masqueraded", r, err)
	}
	if err := b.Apply(t.Context(), lb.Change{Remove: []lb.Front{f}}); err != nil {
		t.Fatal(err)
	}
	program := netip.AddrPortFrom(f.Addr, f.Port)
	m.Serve(t, Host, program)
	m.ExpectServer(t, f, program)
}

// As the API is for the Service "kubernetes".
func testBackendOnMachine(t *testing.T, m *Machine) {
	t.Helper()
	api := netip.AddrPortFrom(m.Address(Host), 6443)
	m.Serve(t, Host, api)
	fronts := []lb.Front{frontAt(m.VIP, 443), {Addr: m.VIP, Protocol: lb.UDP, Port: 443}}
	Lead(t, m.Open(t), api, fronts...)
	for _, f := range fronts {
		m.ExpectServer(t, f, api)
	}
}

func testOpenConnection(t *testing.T, m *Machine) {
	t.Helper()
	b, f := m.Open(t), frontAt(m.VIP, 80)
	Lead(t, b, m.Server(0), f)
	ask := m.Flow(t, Client, f)
	for _, now := range [][]netip.AddrPort{{m.Server(0)}, {m.Server(1)}, nil} {
		if err := b.Apply(t.Context(), lb.Change{Set: []lb.Service{{Front: f, Name: "ns/a", Backends: now}}}); err != nil {
			t.Fatal(err)
		}
		if r, err := ask(); r.Server != m.Server(0) {
			t.Errorf("with the backends %v: got %v, %v; want server 0", now, r, err)
		}
	}
}

// A client may know a new Service sooner than this machine's kernel does. A second SYN from the
// same port stands for its retransmission.
func testEarlyConnection(t *testing.T, m *Machine) {
	t.Helper()
	b, f := m.Open(t), frontAt(m.VIP, 80)
	Lead(t, b, m.Server(1), frontAt(m.VIP.Next(), 80)) // connections are tracked from the first front on
	connect := func(timeout time.Duration) error {
		return ns.Do(m.Places[Servers-1].Path, func() error {
			d := net.Dialer{Timeout: timeout, LocalAddr: &net.TCPAddr{Port: 20000}}
			c, err := d.DialContext(t.Context(), "tcp", netip.AddrPortFrom(f.Addr, f.Port).String())
			if err != nil {
				return err
			}
			return c.Close()
		})
	}
	if err := connect(200 * time.Millisecond); err == nil {
		t.Fatal("connected before there was a front")
	}
	Lead(t, b, m.Server(0), f)
	if err := b.Reap(t.Context(), []lb.Service{{Front: f, Backends: []netip.AddrPort{m.Server(0)}}}); err != nil {
		t.Fatal(err)
	}
	if err := connect(Patience); err != nil {
		t.Error(err)
	}
}

package userspace_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"skein.dev/skein/network/iprule"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/lb/lbtest"
	"skein.dev/skein/network/userspace"
)

// adapter returns Forwarder as the suite wants it; adjust may be nil.
func adapter(adjust func(*userspace.Config)) lbtest.Adapter {
	var last *userspace.Forwarder
	clean := func(t *testing.T) {
		t.Helper()
		if last == nil {
			return
		}
		if err := last.Clean(context.WithoutCancel(t.Context())); err != nil {
			t.Error(err)
		}
		last = nil
	}
	return lbtest.Adapter{
		Open: func(t *testing.T, s lbtest.Settings) lbtest.Backend {
			t.Helper()
			clean(t) // its process has ended
			c := userspace.Config{NetNS: s.NetNS, Own: s.Own, Ports: s.Ports, Pods: s.Pods, CheckEvery: 20 * time.Millisecond}
			if adjust != nil {
				adjust(&c)
			}
			var err error
			if last, err = userspace.New(c); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { clean(t) })
			return last
		},
		Flush: func() error {
			if l, err := netlink.LinkByName(userspace.Link); err == nil {
				return errors.Join(netlink.LinkDel(l), iprule.ToUserspace.Clean())
			}
			return nil
		},
		Limits: lbtest.Limits{HidesClients: true, EndsWithProcess: true, SocketPerFront: true},
	}
}

// With the range of services, as a peer has it.
func TestIPv4Conforms(t *testing.T) {
	t.Parallel()
	adapter(func(c *userspace.Config) { c.Services = []netip.Prefix{netip.MustParsePrefix("10.96.0.0/16")} }).Run(t, false)
}

// Without, so that each front has a rule.
func TestIPv6Conforms(t *testing.T) {
	t.Parallel()
	adapter(nil).Run(t, true)
}

func tcpFront(a netip.Addr, port uint16) lb.Front {
	return lb.Front{Addr: a, Protocol: lb.TCP, Port: port}
}

func TestWhatCannotBeForwardedIsRefusedByName(t *testing.T) {
	m := lbtest.NewMachine(t, false, adapter(func(c *userspace.Config) { c.Ports = []lb.Port{{Protocol: lb.UDP, Number: 8472}} }))
	program := netip.AddrPortFrom(netip.IPv4Unspecified(), 30080)
	m.Serve(t, lbtest.Host, program)
	to := []netip.AddrPort{m.Server(0)}
	b := m.Open(t)
	err := b.Apply(t.Context(), lb.Change{Set: []lb.Service{
		{Name: "sctp", Front: lb.Front{Addr: m.VIP, Protocol: lb.SCTP, Port: 80}, Backends: to},
		{Name: "taken", Front: tcpFront(program.Addr(), program.Port()), Backends: to},
		{Name: "ssh", Front: tcpFront(m.Address(lbtest.Host), 22), Backends: to},
		{Name: "ssh everywhere", Front: tcpFront(program.Addr(), 22), Backends: to},
		{Name: "good", Front: tcpFront(m.VIP, 80), Backends: to},
		{Name: "tunnel", Front: lb.Front{Addr: m.VIP, Protocol: lb.UDP, Port: 80}, Backends: []netip.AddrPort{netip.AddrPortFrom(m.Address(lbtest.Client), 8472)}},
	}})
	var names []string
	if refused := (*lb.RefusedError)(nil); errors.As(err, &refused) {
		for _, r := range refused.Services {
			names = append(names, r.Name)
		}
	}
	if want := []string{"sctp", "taken", "ssh", "ssh everywhere", "tunnel"}; !slices.Equal(names, want) {
		t.Errorf("refused are %v (%v), want %v", names, err, want)
	}
	if fronts, err := b.Fronts(t.Context()); err != nil || len(fronts) != 1 {
		t.Errorf("fronts: %v, %v; want the good one", fronts, err)
	}
}

func TestSocketsAreBoundedForEachServiceAndNamespaceAndInAll(t *testing.T) {
	m := lbtest.NewMachine(t, false, adapter(func(c *userspace.Config) { c.Services = []netip.Prefix{netip.MustParsePrefix("10.96.0.0/16")} }))
	b, port := m.Open(t), uint16(0)
	// Without backends they count, and cost the test no sockets.
	expectRefused := func(want, ports int, names ...string) {
		t.Helper()
		var ch lb.Change
		for _, name := range names {
			for i := range ports {
				port++
				ch.Set = append(ch.Set, lb.Service{Name: fmt.Sprintf("%s:%d", name, i), Front: tcpFront(m.VIP, port)})
			}
		}
		for range 2 { // a front that is written again counts once
			refused := &lb.RefusedError{}
			if err := b.Apply(t.Context(), ch); err != nil && !errors.As(err, &refused) || len(refused.Services) != want {
				t.Fatalf("%v: got %v, want %d refused", names, err, want)
			}
		}
	}
	expectRefused(6, 1030, "a/1")
	expectRefused(1024, 1024, "a/2", "a/3", "a/4", "a/5")
	expectRefused(0, 1024, "b/1", "b/2", "b/3", "b/4")
	expectRefused(2, 2, "c/1")
	if err := b.Apply(t.Context(), lb.Change{Remove: []lb.Front{tcpFront(m.VIP, 1)}}); err != nil {
		t.Fatal(err)
	}
	expectRefused(1, 2, "c/1")
}

func TestMuchArrivesWholeAndEachSideEndsByItself(t *testing.T) {
	m := lbtest.NewMachine(t, false, adapter(nil))
	at := netip.AddrPortFrom(m.Address(0), 7)
	var l net.Listener
	m.Places[0].Do(t, func() (err error) { l, err = net.Listen("tcp", at.String()); return err })
	defer l.Close()
	go func() { // it answers after the end of the request
		if c, err := l.Accept(); err == nil {
			defer c.Close()
			request, _ := io.ReadAll(c)
			_, _ = c.Write(request)
		}
	}()
	lbtest.Lead(t, m.Open(t), at, tcpFront(m.VIP, 7))
	c, err := m.Connect(t, lbtest.Client, tcpFront(m.VIP, 7))
	if err != nil {
		t.Fatal(err)
	}
	want := make([]byte, 8<<20)
	rand.Read(want)
	if _, err := c.Write(want); errors.Join(err, c.(*net.TCPConn).CloseWrite()) != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(c); err != nil || !bytes.Equal(got, want) {
		t.Errorf("got %d bytes of %d, %v", len(got), len(want), err)
	}
}

func TestWhatTheBoundClosesEnds(t *testing.T) {
	admitted, left := make(chan net.Conn, 1), make(chan struct{}, 1)
	admit := func(c net.Conn, inside bool) func() {
		if outside := strings.HasPrefix(c.RemoteAddr().String(), "10.9.1.2:"); inside == outside {
			t.Errorf("%s is inside: %t", c.RemoteAddr(), inside)
		}
		admitted <- c
		return func() { left <- struct{}{} }
	}
	m := lbtest.NewMachine(t, false, adapter(func(c *userspace.Config) { c.AdmitConnection, c.AdmitFlow = admit, admit }))
	fronts := []lb.Front{tcpFront(m.VIP, 80), {Addr: m.VIP, Protocol: lb.UDP, Port: 80}}
	lbtest.Lead(t, m.Open(t), m.Server(0), fronts...)
	for _, f := range fronts {
		for _, from := range []lbtest.From{lbtest.Client, 1} {
			if _, err := m.Dial(t, from, f); err != nil {
				t.Fatal(err)
			}
			c := <-admitted
			if got := netip.MustParseAddrPort(c.RemoteAddr().String()).Addr(); got != m.Address(from) {
				t.Errorf("%s counts for %s, not for its client", f, got)
			}
			c.Close()
			<-left
		}
	}
}

func TestAServiceThatIsItsOwnBackendMakesNoLoop(t *testing.T) {
	var count atomic.Int32
	m := lbtest.NewMachine(t, false, adapter(func(c *userspace.Config) {
		c.AdmitConnection = func(c net.Conn, _ bool) func() {
			if count.Add(1) > 2 {
				t.Error("the forwarder has connected to itself")
				c.Close()
			}
			return func() {}
		}
	}))
	b := m.Open(t)
	for _, a := range []netip.Addr{m.Address(lbtest.Host), m.Address(0)} {
		f := tcpFront(a, lbtest.ServerPort)
		lbtest.Lead(t, b, netip.AddrPortFrom(a, f.Port), f)
		if _, err := m.Dial(t, lbtest.Client, f); (err == nil) != (a == m.Address(0)) {
			t.Errorf("%s: %v", f, err)
		}
	}
}

func TestPortsFollowTheAddressesOfTheMachine(t *testing.T) {
	m := lbtest.NewMachine(t, false, adapter(nil))
	b, later := m.Open(t), netip.MustParseAddr("192.0.2.9")
	lbtest.Lead(t, b, m.Server(0), tcpFront(netip.IPv4Unspecified(), 30080), tcpFront(later, 22))
	if got := b.(*userspace.Forwarder).OpenPorts(); !slices.Contains(got, lb.Port{Protocol: lb.TCP, Number: 30080}) {
		t.Errorf("open are %v", got)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- b.Watch(ctx, func() { t.Error("nothing was lost") }) }()
	m.Places[lbtest.Host].Address(t, "lo", later.String()+"/32")
	for try := 0; ; try++ {
		if _, err := m.Dial(t, lbtest.Client, tcpFront(later, 30080)); err == nil {
			break
		} else if try == 1000 {
			t.Errorf("the new address: %v", err)
			break
		}
		time.Sleep(10 * time.Millisecond)
	}
	cancel()
	if err := <-done; err != nil {
		t.Errorf("watch ended with %v", err)
	}
	m.Serve(t, lbtest.Host, netip.AddrPortFrom(netip.IPv4Unspecified(), 22)) // an SSH server can still start
}

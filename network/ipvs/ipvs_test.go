package ipvs_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/google/nftables"
	libipvs "github.com/moby/ipvs"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/filter"
	"skein.dev/skein/network/iprule"
	"skein.dev/skein/network/ipvs"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/lb/lbtest"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/network/ns"
)

// adapter returns Balancer as the suite wants it, or skips the test.
func adapter(t *testing.T) lbtest.Adapter {
	t.Helper()
	if err := ns.Fresh(ipvs.Try); err != nil {
		t.Skipf("no IPVS here (%v); `make test-vm` runs this test on a kernel that has it", err)
	}
	return lbtest.Adapter{
		Open: func(t *testing.T, s lbtest.Settings) lbtest.Backend {
			t.Helper()
			b, err := ipvs.New(ipvs.Config{Config: nft.Config{NetNS: s.NetNS, Own: s.Own, Ports: s.Ports, Pods: s.Pods}, CheckEvery: 100 * time.Millisecond})
			if err != nil {
				t.Fatal(err)
			}
			return b
		},
		Flush:   flushNftables,
		Silence: 900 * time.Millisecond, // the guest is emulated
	}
}

func flushNftables() error {
	c, err := nftables.New()
	if err != nil {
		return err
	}
	c.FlushRuleset()
	return c.Flush()
}

func TestIPv4Conforms(t *testing.T) { adapter(t).Run(t, false) }

func TestIPv6Conforms(t *testing.T) { adapter(t).Run(t, true) }

// machine has a Balancer, and IPVS as another program sees it.
type machine struct {
	*lbtest.Machine
	balancer lbtest.Backend
	raw      *libipvs.Handle
	front    lb.Front
}

func newMachine(t *testing.T, v6 bool) *machine {
	t.Helper()
	m := &machine{Machine: lbtest.NewMachine(t, v6, adapter(t))}
	m.balancer, m.front = m.Open(t), lb.Front{Addr: m.VIP, Protocol: lb.TCP, Port: 80}
	var err error
	if m.raw, err = libipvs.New(m.Settings().NetNS); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.raw.Close)
	return m
}

// list returns a line for each server in IPVS, and for each service without any.
func (m *machine) list(t *testing.T) (lines []string) {
	t.Helper()
	services, err := m.raw.GetServices()
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range services {
		servers, err := m.raw.GetDestinations(s)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range servers {
			lines = append(lines, fmt.Sprintf("%d to %s weight %d connections %d", s.Port, d.Address, d.Weight, d.ActiveConnections))
		}
		if len(servers) == 0 {
			lines = append(lines, fmt.Sprint(s.Port))
		}
	}
	slices.Sort(lines)
	return lines
}

// await returns once IPVS lists these lines.
func (m *machine) await(t *testing.T, want ...string) {
	t.Helper()
	for try := 0; !slices.Equal(m.list(t), want); try++ {
		if try == 600 {
			t.Fatalf("IPVS has %q, want %q", m.list(t), want)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// watch runs the Balancer's Watch until the test ends.
func (m *machine) watch(t *testing.T) <-chan struct{} {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	lost, done := make(chan struct{}), make(chan error)
	go func() {
		done <- m.balancer.Watch(ctx, func() {
			select {
			case lost <- struct{}{}:
			default:
			}
		})
	}()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("watch ended with %v", err)
		}
	})
	return lost
}

func TestAServerDrainsAcrossARestartAndGoesAfterItsLastConnection(t *testing.T) {
	m := newMachine(t, false)
	lbtest.Lead(t, m.balancer, m.Server(0), m.front)
	c, err := m.Connect(t, lbtest.Client, m.front)
	if err != nil {
		t.Fatal(err)
	}
	lbtest.Lead(t, m.balancer, m.Server(1), m.front)
	m.balancer = m.Open(t)
	lbtest.Lead(t, m.balancer, m.Server(2), m.front)
	m.watch(t)
	m.await(t, "80 to 10.9.2.2 weight 0 connections 1", "80 to 10.9.4.2 weight 1 connections 0")
	if r, err := lbtest.Ask(c); r.Server != m.Server(0) {
		t.Fatalf("the open connection: %v, %v", r, err)
	}
	if err := errors.Join(c.(*net.TCPConn).SetLinger(0), c.Close()); err != nil { // IPVS remembers a reset for 10 s, else 120
		t.Fatal(err)
	}
	if err := m.balancer.Apply(t.Context(), lb.Change{Set: []lb.Service{{Front: m.front}}}); err != nil {
		t.Fatal(err)
	}
	m.await(t)
}

func TestPoliciesHoldForWhatIPVSSendsOn(t *testing.T) {
	for _, v6 := range []bool{false, true} {
		m := newMachine(t, v6)
		lbtest.Lead(t, m.balancer, m.Server(0), m.front)
		closed := &filter.Chain{Name: "closed"}
		friend := &filter.Chain{Name: "friend", Rules: []filter.Rule{{Peers: "friends", Protocol: lb.TCP, First: lbtest.ServerPort, Last: lbtest.ServerPort}}}
		err := nft.NewFilter(m.Settings().NetNS).Apply(t.Context(), filter.Ruleset{
			Pods: map[netip.Addr]filter.Isolation{m.Address(0): {Ingress: friend}, m.Address(2): {Egress: closed}},
			Sets: map[string]*filter.Set{"friends": {Members: map[filter.Member]struct{}{{Addr: m.Address(1)}: {}, {Addr: m.Address(2)}: {}}}},
		})
		if err != nil {
			t.Fatal(err)
		}
		for from, want := range map[lbtest.From]error{lbtest.Client: lbtest.ErrSilent, 2: lbtest.ErrSilent, 1: nil, 0: nil, lbtest.Host: nil} {
			dial := m.Dial
			if want != nil {
				dial = m.Probe
			}
			if _, err := dial(t, from, m.front); !errors.Is(err, want) {
				t.Errorf("%s from %d: got %v, want %v", m.front, from, err, want)
			}
		}
	}
}

func TestWhatAnotherProgramRemovesIsNoticedAndOpensNothing(t *testing.T) {
	m := newMachine(t, false)
	m.Serve(t, lbtest.Host, netip.AddrPortFrom(netip.IPv4Unspecified(), m.front.Port))
	lbtest.Lead(t, m.balancer, m.Server(0), m.front)
	lost := m.watch(t)
	for name, remove := range map[string]func() error{"services": m.raw.Flush, "rules": iprule.ToIPVS.Clean} {
		m.Places[lbtest.Host].Do(t, remove)
		if r, err := m.Probe(t, lbtest.Client, m.front); err == nil {
			t.Errorf("without the %s: answered by %v", name, r)
		}
		<-lost
		m.balancer.Forget()
		lbtest.Lead(t, m.balancer, m.Server(0), m.front)
		m.ExpectServer(t, m.front, m.Server(0))
	}
}

func TestServicesThatNftablesHasLostGoUnlessTheyAreWrittenAgain(t *testing.T) {
	m := newMachine(t, false)
	lbtest.Lead(t, m.balancer, m.Server(0), m.front, lb.Front{Addr: m.VIP, Protocol: lb.TCP, Port: 81})
	m.Flush(t)
	lbtest.Lead(t, m.Open(t), m.Server(0), m.front)
	m.await(t, "80 to 10.9.2.2 weight 1 connections 0")
}

func TestServicesOfOtherProgramsAreLeftAlone(t *testing.T) {
	m := newMachine(t, false)
	if err := m.raw.NewService(&libipvs.Service{AddressFamily: unix.AF_INET, Address: m.VIP.AsSlice(), Protocol: unix.IPPROTO_TCP, Port: 81, SchedName: "rr"}); err != nil {
		t.Fatal(err)
	}
	to := []netip.AddrPort{m.Server(0)}
	taken := lb.Service{Front: lb.Front{Addr: m.VIP, Protocol: lb.TCP, Port: 81}, Name: "ns/taken", Backends: to}
	var refused *lb.RefusedError
	err := m.balancer.Apply(t.Context(), lb.Change{Set: []lb.Service{taken, {Front: m.front, Backends: to}}})
	if !errors.As(err, &refused) || len(refused.Services) != 1 || refused.Services[0].Name != taken.Name {
		t.Errorf("got %v, want %s refused alone", err, taken.Name)
	}
	if fronts, err := m.balancer.Fronts(t.Context()); err != nil || !slices.Equal(fronts, []lb.Front{m.front}) {
		t.Errorf("fronts: %v, %v", fronts, err)
	}
	if err := m.balancer.Clean(t.Context()); err != nil {
		t.Fatal(err)
	}
	m.await(t, "81")
}

func TestTheTunnelIsNotReachedThroughIPVS(t *testing.T) {
	m := newMachine(t, false)
	s := m.Settings()
	s.Ports = []lb.Port{{Protocol: lb.UDP, Number: lbtest.ServerPort}}
	m.front.Protocol = lb.UDP
	lbtest.Lead(t, adapter(t).Open(t, s), m.Server(0), m.front)
	m.ExpectServer(t, m.front, m.Server(0))
	m.await(t)
}

func TestStrictChecksOfSourcesDropNothing(t *testing.T) {
	m := newMachine(t, false)
	for _, name := range []string{"rp_filter", "src_valid_mark"} {
		m.Places[lbtest.Host].Do(t, func() error { return os.WriteFile("/proc/sys/net/ipv4/conf/all/"+name, []byte("1"), 0o644) })
	}
	lbtest.Lead(t, m.balancer, m.Server(0), m.front)
	m.ExpectServer(t, m.front, m.Server(0))
}

func TestModesFollowEachOther(t *testing.T) {
	m := newMachine(t, false)
	netns := m.Settings().NetNS
	table, err := nft.New(nft.Config{NetNS: netns})
	if err != nil {
		t.Fatal(err)
	}
	cleanUp := func() {
		t.Helper()
		if err := ipvs.CleanUp(t.Context(), netns); err != nil {
			t.Fatal(err)
		}
	}
	lbtest.Lead(t, table, m.Server(0), m.front)
	cleanUp() // nothing is of IPVS
	old := m.Flow(t, lbtest.Client, m.front)
	lbtest.Lead(t, m.balancer, m.Server(1), m.front)
	if r, err := old(); r.Server != m.Server(0) {
		t.Errorf("a connection from before IPVS: %v, %v", r, err)
	}
	m.ExpectServer(t, m.front, m.Server(1))
	m.await(t, "80 to 10.9.3.2 weight 1 connections 3")
	cleanUp()
	m.await(t)
	if fronts, err := table.Fronts(t.Context()); err != nil || len(fronts) > 0 {
		t.Errorf("fronts that lead nowhere: %v, %v", fronts, err)
	}
	m.Places[lbtest.Host].Do(t, func() error {
		rules, err := iprule.ToIPVS.List()
		exempt, err2 := iprule.SentByMachine.List()
		routes, err3 := iprule.ToIPVS.ListRoutes()
		if len(rules)+len(exempt)+len(routes) > 0 {
			t.Errorf("left are %v, %v and %v", rules, exempt, routes)
		}
		return errors.Join(err, err2, err3)
	})
}

func TestSourceRangesAreNotLeftToIPVS(t *testing.T) {
	m := newMachine(t, false)
	f := lb.Front{Addr: m.Address(lbtest.Host), Protocol: lb.TCP, Port: 80}
	lbtest.Lead(t, m.balancer, m.Server(0), f)
	closed := lb.Service{Front: f, Backends: []netip.AddrPort{m.Server(0)}, Sources: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}}
	if err := m.balancer.Apply(t.Context(), lb.Change{Set: []lb.Service{closed}}); err != nil {
		t.Fatal(err)
	}
	m.Flush(t)
	m.ExpectServer(t, f, netip.AddrPort{})
}

func TestOnlyTheDefaultTimeoutIsChanged(t *testing.T) {
	m := newMachine(t, false)
	for _, want := range []time.Duration{135 * time.Minute, time.Hour} {
		lbtest.Lead(t, m.Open(t), m.Server(0), m.front)
		if got, err := m.raw.GetConfig(); err != nil || got.TimeoutTCP != want {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
		if err := m.raw.SetConfig(&libipvs.Config{TimeoutTCP: time.Hour}); err != nil {
			t.Fatal(err)
		}
	}
}

// Policies let in all that the machine sends, and by IPv6 the kernel takes such sources from any link.
func TestNobodyPassesIPVSInTheMachinesName(t *testing.T) {
	m := newMachine(t, true)
	m.front.Protocol = lb.UDP
	at, forged := netip.AddrPortFrom(m.Address(0), 9), m.Address(lbtest.Host)
	var server *net.UDPConn
	m.Places[0].Do(t, func() (err error) { server, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(at)); return err })
	defer server.Close()
	lbtest.Lead(t, m.balancer, at, m.front)
	m.Places[lbtest.Client].Address(t, "lo", forged.String()+"/128")
	for _, source := range []netip.Addr{forged, m.Address(lbtest.Client)} {
		m.Places[lbtest.Client].Do(t, func() error {
			c, err := net.DialUDP("udp", &net.UDPAddr{IP: source.AsSlice()}, &net.UDPAddr{IP: m.VIP.AsSlice(), Port: int(m.front.Port)})
			if err != nil {
				return err
			}
			_, err = c.Write([]byte("?"))
			return errors.Join(err, c.Close())
		})
	}
	_ = server.SetReadDeadline(time.Now().Add(lbtest.Patience))
	if _, from, err := server.ReadFromUDPAddrPort(make([]byte, 1)); from.Addr() != m.Address(lbtest.Client) {
		t.Errorf("the first datagram is from %v (%v), want the client's own address", from, err)
	}
}

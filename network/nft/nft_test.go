package nft_test

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/nftables"

	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/lb/lbtest"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/network/ns"
	"skein.dev/skein/network/nstest"
)

// world is a machine with a client and servers, each in a namespace of its
// own behind a link of its own.
type world struct {
	host    *nstest.NS
	pods    map[lbtest.From]*nstest.NS
	address map[lbtest.From]netip.Addr
}

const serverPort = 8080

func newWorld(t *testing.T, v6 bool) lbtest.World {
	t.Helper()
	w := &world{host: nstest.New(t), pods: map[lbtest.From]*nstest.NS{}, address: map[lbtest.From]netip.Addr{}}
	w.host.Forward(t)
	w.host.Do(t, func() error { return os.WriteFile("/proc/sys/net/ipv6/conf/all/forwarding", []byte("1"), 0o644) })
	w.pods[lbtest.Host] = w.host
	for from := lbtest.Client; from < lbtest.Servers; from++ {
		n := int(from) + 2
		near, far := fmt.Sprintf("10.9.%d.1", n), fmt.Sprintf("10.9.%d.2", n)
		bits, all := "/24", "default"
		if v6 {
			near, far = fmt.Sprintf("fd09:%d::1", n), fmt.Sprintf("fd09:%d::2", n)
			bits, all = "/64", "::/0"
		}
		pod := nstest.New(t)
		w.host.Join(t, fmt.Sprintf("pod%d", n), near+bits, pod, "eth0", far+bits)
		pod.Route(t, all, near)
		w.pods[from], w.address[from] = pod, netip.MustParseAddr(far)
		w.address[lbtest.Host] = netip.MustParseAddr(near)
		if from >= 0 {
			w.serve(t, from)
		}
	}
	if v6 { // a route, so that the address leaves through the machine's own hooks
		w.host.Route(t, "fd96::/64", "fd09:1::2")
	} else {
		w.host.Route(t, "10.96.0.0/16", "10.9.1.2")
	}
	// A link that was just set up may still drop what is sent.
	for from := lbtest.Host; from < lbtest.Servers; from++ {
		for i := range lbtest.Servers {
			direct := lb.Front{Addr: w.Server(i).Addr(), Protocol: lb.TCP, Port: serverPort}
			for try := 0; ; try++ {
				if _, err := w.Dial(t, from, direct); err == nil {
					break
				} else if try == 20 {
					t.Fatalf("%d does not reach server %d: %v", from, i, err)
				}
			}
		}
	}
	return w
}

// serve answers on TCP and UDP with the server's address and the client's.
func (w *world) serve(t *testing.T, i lbtest.From) {
	t.Helper()
	at := w.Server(int(i)).String()
	var l net.Listener
	var u net.PacketConn
	w.pods[i].Do(t, func() (err error) {
		if l, err = net.Listen("tcp", at); err == nil {
			u, err = net.ListenPacket("udp", at)
		}
		return err
	})
	t.Cleanup(func() { l.Close(); u.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			fmt.Fprintf(c, "%s %s", at, c.RemoteAddr())
			c.Close()
		}
	}()
	go func() {
		for buf := make([]byte, 64); ; {
			_, from, err := u.ReadFrom(buf)
			if err != nil {
				return
			}
			_, _ = u.WriteTo(fmt.Appendf(nil, "%s %s", at, from), from)
		}
	}()
}

func (w *world) Open(t *testing.T) lbtest.Backend {
	t.Helper()
	var pods []netip.Prefix
	for i := range lbtest.Servers {
		a := w.address[lbtest.From(i)]
		pods = append(pods, netip.PrefixFrom(a, a.BitLen()-8).Masked())
	}
	b, err := nft.New(nft.Config{NetNS: w.host.Path, Pods: pods})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func (w *world) Flush(t *testing.T) {
	t.Helper()
	w.host.Do(t, func() error {
		c, err := nftables.New()
		if err != nil {
			return err
		}
		c.FlushRuleset()
		return c.Flush()
	})
}

func (w *world) Server(i int) netip.AddrPort {
	return netip.AddrPortFrom(w.address[lbtest.From(i)], serverPort)
}

func (w *world) Address(from lbtest.From) netip.Addr { return w.address[from] }

func (w *world) Dial(t *testing.T, from lbtest.From, to lb.Front) (lbtest.Reply, error) {
	t.Helper()
	return w.Flow(t, from, to)()
}

func (w *world) Flow(t *testing.T, from lbtest.From, to lb.Front) func() (lbtest.Reply, error) {
	t.Helper()
	at := netip.AddrPortFrom(to.Addr, to.Port).String()
	network := strings.ToLower(to.Protocol.String())
	var c net.Conn
	err := ns.Do(w.pods[from].Path, func() (err error) {
		c, err = net.DialTimeout(network, at, 400*time.Millisecond)
		return err
	})
	if err != nil {
		return func() (lbtest.Reply, error) { return lbtest.Reply{}, kind(err) }
	}
	t.Cleanup(func() { c.Close() })
	return func() (lbtest.Reply, error) {
		if network == "udp" {
			if _, err := c.Write([]byte("?")); err != nil {
				return lbtest.Reply{}, kind(err)
			}
		}
		buf := make([]byte, 200)
		_ = c.SetReadDeadline(time.Now().Add(time.Second))
		n, err := c.Read(buf)
		if err != nil {
			return lbtest.Reply{}, kind(err)
		}
		server, source, _ := strings.Cut(string(buf[:n]), " ")
		return lbtest.Reply{Server: netip.MustParseAddrPort(server), Source: netip.MustParseAddrPort(source).Addr()}, nil
	}
}

func kind(err error) error {
	var n net.Error
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return lbtest.ErrRefused
	case errors.As(err, &n) && n.Timeout():
		return lbtest.ErrSilent
	}
	return err
}

func TestIPv4Conforms(t *testing.T) {
	lbtest.Run(t, netip.MustParseAddr("10.96.0.7"), func(t *testing.T) lbtest.World {
		t.Helper()
		return newWorld(t, false)
	})
}

func TestIPv6Conforms(t *testing.T) {
	lbtest.Run(t, netip.MustParseAddr("fd96::7"), func(t *testing.T) lbtest.World {
		t.Helper()
		return newWorld(t, true)
	})
}

func TestServicesOfOneKindShareAChainWhichGoesWithThem(t *testing.T) {
	path := nstest.New(t).Path
	all := crowd(50)
	open := func() *nft.Table {
		b, err := nft.New(nft.Config{NetNS: path})
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	chains := func() []string {
		var out []string
		err := ns.Do(path, func() error {
			c, err := nftables.New()
			if err != nil {
				return err
			}
			list, err := c.ListChainsOfTableFamily(nftables.TableFamilyIPv4)
			for _, ch := range list {
				if strings.HasPrefix(ch.Name, "draw-") {
					out = append(out, ch.Name)
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		slices.Sort(out)
		return out
	}
	all[0].Masquerade, all[1].Affinity, all[2].Backends = true, 3*time.Hour, all[2].Backends[:1]
	if err := open().Apply(t.Context(), lb.Change{Set: all}); err != nil {
		t.Fatal(err)
	}
	if got, want := chains(), []string{"draw-1", "draw-3", "draw-3-10800s", "draw-3-masquerade"}; !slices.Equal(got, want) {
		t.Errorf("chains %v, want %v", got, want)
	}
	later := open()
	for range 2 { // the second look finds what the first change left behind
		if err := later.Apply(t.Context(), lb.Change{Remove: []lb.Front{all[0].Front, all[1].Front, all[2].Front}}); err != nil {
			t.Fatal(err)
		}
		later.Forget()
	}
	if got := chains(); !slices.Equal(got, []string{"draw-3"}) {
		t.Errorf("chains %v, want draw-3 alone", got)
	}
}

// rawTable is the table of services, for who meddles with it.
func rawTable() *nftables.Table {
	return &nftables.Table{Family: nftables.TableFamilyIPv4, Name: "skein-services"}
}

// limitBackends gives the map of backends room for n, before anybody uses it.
func (w *world) limitBackends(t *testing.T, n uint32) {
	t.Helper()
	w.host.Do(t, func() error {
		c, err := nftables.New()
		if err != nil {
			return err
		}
		table := c.AddTable(rawTable())
		err = c.AddSet(&nftables.Set{
			Table: table, Name: "backends", ID: 1, IsMap: true, Concatenation: true, Size: n,
			KeyType:  nftables.MustConcatSetType(nftables.TypeIPAddr, nftables.TypeInetProto, nftables.TypeInetService, nftables.TypeMark),
			DataType: nftables.MustConcatSetType(nftables.TypeIPAddr, nftables.TypeInetService),
		}, nil)
		if err != nil {
			return err
		}
		return c.Flush()
	})
}

func TestWhatTheKernelRefusesKeepsNobodyElseOut(t *testing.T) {
	w, ok := newWorld(t, false).(*world)
	if !ok {
		t.Fatal("no world")
	}
	w.limitBackends(t, 40)
	all := crowd(9)
	for i := range all {
		all[i].Backends = []netip.AddrPort{w.Server(i % lbtest.Servers)}
	}
	for i := range 100 {
		all[4].Backends = append(all[4].Backends, netip.AddrPortFrom(w.Server(2).Addr(), uint16(10000+i)))
	}
	slices.SortFunc(all[4].Backends, netip.AddrPort.Compare)
	var refused *lb.RefusedError
	if err := w.Open(t).Apply(t.Context(), lb.Change{Set: all}); !errors.As(err, &refused) || len(refused.Services) != 1 || refused.Services[0].Name != all[4].Name {
		t.Fatalf("got %v, want %s refused alone", err, all[4].Name)
	}
	for i, s := range all {
		r, err := w.Dial(t, lbtest.Client, s.Front)
		if i != 4 && (err != nil || r.Server != s.Backends[0]) {
			t.Errorf("%s: got %v, %v", s.Name, r, err)
		}
	}
}

func TestAKernelThatRefusesEverythingIsAnError(t *testing.T) {
	w, ok := newWorld(t, false).(*world)
	if !ok {
		t.Fatal("no world")
	}
	w.limitBackends(t, 1)
	all := crowd(300)
	var refused *lb.RefusedError
	if err := w.Open(t).Apply(t.Context(), lb.Change{Set: all}); err == nil || errors.As(err, &refused) {
		t.Errorf("got %v, want an error that names no single service", err)
	}
}

// A packet may be sent to a chain before a change and draw after it.
func TestADrawOfABackendThatHasJustGoneIsAnswered(t *testing.T) {
	w, ok := newWorld(t, false).(*world)
	if !ok {
		t.Fatal("no world")
	}
	s := crowd(1)[0]
	s.Backends = []netip.AddrPort{w.Server(0), w.Server(1), w.Server(2)}
	if err := w.Open(t).Apply(t.Context(), lb.Change{Set: []lb.Service{s}}); err != nil {
		t.Fatal(err)
	}
	w.host.Do(t, func() error {
		c, err := nftables.New()
		if err != nil {
			return err
		}
		set, err := c.GetSetByName(rawTable(), "backends")
		if err != nil {
			return err
		}
		es, err := c.GetSetElements(set)
		if err != nil {
			return err
		}
		for _, e := range es { // keys end with the number
			if n := e.Key[len(e.Key)-4:]; n[0]|n[3] != 0 {
				if err := c.SetDeleteElements(set, []nftables.SetElement{{Key: e.Key}}); err != nil {
					return err
				}
			}
		}
		return c.Flush()
	})
	for range 20 {
		if r, err := w.Dial(t, lbtest.Client, s.Front); err != nil || r.Server != w.Server(0) {
			t.Fatalf("got %v, %v; want server 0", r, err)
		}
	}
}

func TestNoFrontTakesWhatIsForTheMachinesOwnAddresses(t *testing.T) {
	w, ok := newWorld(t, false).(*world)
	if !ok {
		t.Fatal("no world")
	}
	own := netip.MustParseAddr("10.96.0.10")
	w.host.Address(t, "lo", own.String()+"/32")
	b, err := nft.New(nft.Config{NetNS: w.host.Path, Own: []netip.Addr{own}})
	if err != nil {
		t.Fatal(err)
	}
	set := []lb.Service{
		{Front: lb.Front{Addr: netip.IPv4Unspecified(), Protocol: lb.TCP, Port: 53}, Name: "ns/dns:53", Backends: []netip.AddrPort{w.Server(0)}},
		{Front: lb.Front{Addr: own, Protocol: lb.TCP, Port: 54}, Name: "ns/dns:54", Backends: []netip.AddrPort{w.Server(0)}},
	}
	if err := b.Apply(t.Context(), lb.Change{Set: set}); err != nil {
		t.Fatal(err)
	}
	for _, from := range []lbtest.From{lbtest.Client, lbtest.Host} {
		if r, err := w.Dial(t, from, lb.Front{Addr: w.Address(lbtest.Host), Protocol: lb.TCP, Port: 53}); err != nil || r.Server != w.Server(0) {
			t.Errorf("the machine's other address: %v, %v", r, err)
		}
		for _, port := range []uint16{53, 54} {
			if r, err := w.Dial(t, from, lb.Front{Addr: own, Protocol: lb.TCP, Port: port}); !errors.Is(err, lbtest.ErrRefused) {
				t.Errorf("port %d of the own address: %v, %v; want it refused by the machine itself", port, r, err)
			}
		}
	}
}

func TestPacketsOfNoConnectionAreDropped(t *testing.T) {
	w, ok := newWorld(t, false).(*world)
	if !ok {
		t.Fatal("no world")
	}
	to := &net.IPAddr{IP: w.Server(0).Addr().AsSlice()}
	var in, out net.PacketConn
	w.pods[0].Do(t, func() (err error) { in, err = net.ListenPacket("ip4:tcp", to.String()); return err })
	defer in.Close()
	w.pods[lbtest.Client].Do(t, func() (err error) {
		out, err = net.ListenPacket("ip4:tcp", w.Address(lbtest.Client).String())
		return err
	})
	defer out.Close()
	arrives := func() bool {
		segment := make([]byte, 20) // without a checksum it is nobody's
		segment[0], segment[1], segment[2], segment[3], segment[12], segment[13] = 0x99, 0x99, 0x88, 0x88, 0x50, 0x10
		if _, err := out.WriteTo(segment, to); err != nil {
			t.Fatal(err)
		}
		_ = in.SetReadDeadline(time.Now().Add(300 * time.Millisecond))
		for buf := make([]byte, 200); ; {
			n, _, err := in.ReadFrom(buf)
			if err != nil {
				return false
			}
			if n >= 4 && buf[0] == 0x99 && buf[2] == 0x88 {
				return true
			}
		}
	}
	if !arrives() {
		t.Fatal("it does not even arrive without the table: the test proves nothing")
	}
	if err := w.Open(t).Apply(t.Context(), lb.Change{Set: crowd(1)}); err != nil {
		t.Fatal(err)
	}
	if arrives() {
		t.Error("it arrived")
	}
}

package nft_test

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/nftables"

	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/lb/lbtest"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/network/ns"
	"skein.dev/skein/network/nstest"
)

// adapter returns Table as the suite wants it.
func adapter() lbtest.Adapter {
	return lbtest.Adapter{
		Open: func(t *testing.T, s lbtest.Settings) lbtest.Backend {
			t.Helper()
			b, err := nft.New(nft.Config{NetNS: s.NetNS, Own: s.Own, Ports: s.Ports, Pods: s.Pods})
			if err != nil {
				t.Fatal(err)
			}
			return b
		},
		Flush: func() error {
			c, err := nftables.New()
			if err != nil {
				return err
			}
			c.FlushRuleset()
			return c.Flush()
		},
	}
}

// world is a machine whose services are in a Table.
type world struct {
	*lbtest.Machine
	host    *nstest.NS
	pods    map[lbtest.From]*nstest.NS
	address map[lbtest.From]netip.Addr
}

const serverPort = lbtest.ServerPort

func newWorld(t *testing.T, v6 bool) lbtest.World {
	t.Helper()
	m := lbtest.NewMachine(t, v6, adapter())
	return &world{m, m.Places[lbtest.Host], m.Places, m.Addresses}
}

func TestIPv4Conforms(t *testing.T) { adapter().Run(t, false) }

func TestIPv6Conforms(t *testing.T) { adapter().Run(t, true) }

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
		if i == 4 {
			continue
		}
		if r, err := w.Dial(t, lbtest.Client, s.Front); err != nil || r.Server != s.Backends[0] {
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
	arrives := func(within time.Duration) bool {
		segment := make([]byte, 20) // without a checksum it is nobody's
		segment[0], segment[1], segment[2], segment[3], segment[12], segment[13] = 0x99, 0x99, 0x88, 0x88, 0x50, 0x10
		if _, err := out.WriteTo(segment, to); err != nil {
			t.Fatal(err)
		}
		_ = in.SetReadDeadline(time.Now().Add(within))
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
	if !arrives(lbtest.Patience) {
		t.Fatal("it does not even arrive without the table: the test proves nothing")
	}
	if err := w.Open(t).Apply(t.Context(), lb.Change{Set: crowd(1)}); err != nil {
		t.Fatal(err)
	}
	if arrives(300 * time.Millisecond) {
		t.Error("it arrived")
	}
}

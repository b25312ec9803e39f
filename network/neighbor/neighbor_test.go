package neighbor_test

import (
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"skein.dev/skein/network/neighbor"
	"skein.dev/skein/network/nstest"
)

// resolve has the kernel of a namespace look for an address, and returns where it found it.
func resolve(t *testing.T, n *nstest.NS, link string, a netip.Addr) (found string) {
	t.Helper()
	n.Do(t, func() error {
		l, err := netlink.LinkByName(link)
		if err != nil {
			return err
		}
		family := netlink.FAMILY_V4
		if a.Is6() {
			family = netlink.FAMILY_V6
		}
		entry := func(states int) *netlink.Neigh {
			all, _ := netlink.NeighList(l.Attrs().Index, family)
			for _, e := range all {
				if e.IP.Equal(a.AsSlice()) && e.State&states != 0 {
					return &e
				}
			}
			return nil
		}
		const known = netlink.NUD_REACHABLE | netlink.NUD_STALE | netlink.NUD_DELAY | netlink.NUD_PROBE
		if e := entry(known | netlink.NUD_FAILED | netlink.NUD_INCOMPLETE); e != nil { // else the kernel waits for a second
			_ = netlink.NeighDel(e)
		}
		c, err := net.Dial("udp", netip.AddrPortFrom(a, 9).String())
		if err != nil {
			return err
		}
		defer c.Close()
		for range 20 {
			_, _ = c.Write([]byte("x"))
			if e := entry(known); e != nil {
				found = e.HardwareAddr.String()
				return nil
			}
			time.Sleep(20 * time.Millisecond)
		}
		return nil
	})
	return found
}

func TestNeighborsFindAnAddressWhileItMayBeAnsweredFor(t *testing.T) {
	machine, client := nstest.New(t), nstest.New(t)
	machine.Join(t, "eth0", "192.0.2.1/24", client, "eth0", "192.0.2.2/24")
	machine.Address(t, "eth0", "2001:db8::1/64")
	client.Address(t, "eth0", "2001:db8::2/64")
	var here string
	machine.Do(t, func() error {
		l, err := netlink.LinkByName("eth0")
		if err == nil {
			here = l.Attrs().HardwareAddr.String()
		}
		return err
	})
	all := []netip.Addr{netip.MustParseAddr("192.0.2.77"), netip.MustParseAddr("2001:db8::7:7")}
	var may atomic.Bool
	r := neighbor.New(neighbor.Config{MayAnswer: func(a netip.Addr) bool { return may.Load() && (a == all[0] || a == all[1]) }})
	defer r.Close()
	machine.Do(t, func() error { return r.Listen(all) })
	for _, a := range all {
		if got := resolve(t, client, "eth0", a); got != "" {
			t.Errorf("%s: found at %s before the machine may answer", a, got)
		}
		may.Store(true)
		if got := resolve(t, client, "eth0", a); got != here {
			t.Errorf("%s: found at %q, want %s", a, got, here)
		}
		may.Store(false)
		if got := resolve(t, client, "eth0", a); got != "" {
			t.Errorf("%s: found at %s after the machine may no longer answer", a, got)
		}
	}
	may.Store(true)
	if got := resolve(t, client, "eth0", netip.MustParseAddr("192.0.2.78")); got != "" {
		t.Errorf("an address of nobody was found at %s", got)
	}
}

func TestAnAnnouncementMovesAnAddress(t *testing.T) {
	first, second, client := nstest.New(t), nstest.New(t), nstest.New(t)
	client.Bridge(t, "lan")
	client.Address(t, "lan", "192.0.2.9/24")
	client.Address(t, "lan", "2001:db8::9/64")
	var at [2]string
	var responders [2]*neighbor.Responder
	all := []netip.Addr{netip.MustParseAddr("192.0.2.77"), netip.MustParseAddr("2001:db8::7:7")}
	var owner atomic.Int32
	for i, m := range []*nstest.NS{first, second} {
		port := []string{"one", "two"}[i]
		m.Join(t, "eth0", []string{"192.0.2.1/24", "192.0.2.2/24"}[i], client, port, "")
		m.Address(t, "eth0", []string{"2001:db8::1/64", "2001:db8::2/64"}[i])
		client.Plug(t, port, "lan")
		responders[i] = neighbor.New(neighbor.Config{MayAnswer: func(netip.Addr) bool { return owner.Load() == int32(i) }})
		defer responders[i].Close()
		m.Do(t, func() error {
			l, err := netlink.LinkByName("eth0")
			if err != nil {
				return err
			}
			at[i] = l.Attrs().HardwareAddr.String()
			return responders[i].Listen(all)
		})
	}
	for _, a := range all {
		owner.Store(0)
		if got := resolve(t, client, "lan", a); got != at[0] {
			t.Fatalf("%s: found at %q, want %s", a, got, at[0])
		}
		owner.Store(1)
		if err := responders[1].Announce(a); err != nil {
			t.Fatal(err)
		}
		moved := false
		for range 50 {
			client.Do(t, func() error {
				all, err := netlink.NeighList(0, 0)
				for _, e := range all {
					moved = moved || e.IP.Equal(a.AsSlice()) && e.HardwareAddr.String() == at[1]
				}
				return err
			})
			if moved {
				break
			}
			time.Sleep(20 * time.Millisecond)
		}
		if !moved {
			t.Errorf("%s: the client has not learned that it moved", a)
		}
	}
}

package nft_test

import (
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/network/nstest"
)

// lan is a client and the machines 1, 2 and 3, which all serve one address. The client sends to 1.
type lan struct {
	client   *nstest.NS
	machines map[int]*nstest.NS
	format   string // of addresses, by their last number
	relay    lb.Relay
}

func (l *lan) address(n int) netip.Addr { return netip.MustParseAddr(fmt.Sprintf(l.format, n)) }

func (l *lan) addresses(all ...int) (out []netip.Addr) {
	for _, n := range all {
		out = append(out, l.address(n))
	}
	return out
}

func newLAN(t *testing.T, format string, bits int) *lan {
	t.Helper()
	l := &lan{client: nstest.New(t), machines: map[int]*nstest.NS{}, format: format}
	front := netip.MustParseAddr("198.51.100.7")
	if l.address(1).Is6() {
		front = netip.MustParseAddr("2001:db8:7::7")
	}
	single := netip.PrefixFrom(front, front.BitLen()).String()
	l.relay = lb.Relay{Addr: front, Self: l.address(1), Ports: []lb.Port{{Protocol: lb.TCP, Number: 80}, {Protocol: lb.UDP, Number: 80}}}
	l.client.Bridge(t, "lan")
	l.client.Address(t, "lan", netip.PrefixFrom(l.address(9), bits).String())
	for n := 1; n <= 3; n++ {
		m, port := nstest.New(t), fmt.Sprint("port", n)
		m.Join(t, "eth0", netip.PrefixFrom(l.address(n), bits).String(), l.client, port, "")
		l.client.Plug(t, port, "lan")
		m.Address(t, "lo", single)
		m.Do(t, func() error { return serveNumber(t, netip.AddrPortFrom(front, 80), n) })
		l.machines[n] = m
	}
	l.client.Route(t, single, l.address(1).String())
	l.machines[1].Do(t, func() error {
		dev, err := netlink.LinkByName("eth0")
		if err == nil {
			l.relay.Link = dev.Attrs().Index
		}
		return err
	})
	return l
}

// serveNumber answers each byte, and each datagram, with the number of the machine.
func serveNumber(t *testing.T, at netip.AddrPort, n int) error {
	t.Helper()
	ln, err := net.Listen("tcp", at.String())
	if err != nil {
		return err
	}
	t.Cleanup(func() { _ = ln.Close() })
	udp, err := net.ListenPacket("udp", at.String())
	if err != nil {
		return err
	}
	t.Cleanup(func() { _ = udp.Close() })
	go func() {
		for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
			go func() {
				defer c.Close()
				for _, err := c.Read(make([]byte, 1)); err == nil; _, err = c.Read(make([]byte, 1)) {
					_, _ = c.Write([]byte{byte(n)})
				}
			}()
		}
	}()
	go func() {
		for _, from, err := udp.ReadFrom(make([]byte, 1)); err == nil; _, from, err = udp.ReadFrom(make([]byte, 1)) {
			_, _ = udp.WriteTo([]byte{byte(n)}, from)
		}
	}()
	return nil
}

func (l *lan) write(t *testing.T, ready, draining []int) {
	t.Helper()
	l.relay.Ready, l.relay.Draining = l.addresses(ready...), l.addresses(draining...)
	if err := nft.WriteRelays(l.machines[1].Path, []lb.Relay{l.relay}); err != nil {
		t.Fatal(err)
	}
}

// dial opens so many connections that each machine gets one.
func (l *lan) dial(t *testing.T, network string) (all []net.Conn) {
	t.Helper()
	l.client.Do(t, func() error {
		for range 60 {
			c, err := net.DialTimeout(network, netip.AddrPortFrom(l.relay.Addr, 80).String(), 20*time.Second)
			if err != nil {
				return err
			}
			t.Cleanup(func() { _ = c.Close() })
			all = append(all, c)
		}
		return nil
	})
	return all
}

// askAll sends size bytes on each connection, and returns who has answered on it.
func askAll(t *testing.T, all []net.Conn, size int) (by []int) {
	t.Helper()
	for _, c := range all {
		answer := make([]byte, 1)
		_ = c.SetDeadline(time.Now().Add(20 * time.Second))
		_, _ = c.Write(make([]byte, size)) // if it fails, so does the read
		if _, err := io.ReadFull(c, answer); err != nil {
			t.Fatal(err)
		}
		by = append(by, int(answer[0]))
	}
	return by
}

func wantMachines(t *testing.T, what string, by []int, want ...int) {
	t.Helper()
	if got := slices.Compact(slices.Sorted(slices.Values(by))); !slices.Equal(got, want) {
		t.Errorf("%s: machines %v answer, want %v", what, got, want)
	}
}

func TestARelaySpreadsConnectionsOverMachines(t *testing.T) {
	families := map[string]int{"192.0.2.%d": 24, "2001:db8::%d": 64}
	for _, format := range slices.Sorted(maps.Keys(families)) {
		t.Run(fmt.Sprintf(format, 0), func(t *testing.T) {
			l := newLAN(t, format, families[format])
			l.write(t, []int{1, 2}, nil)
			tcp, udp := l.dial(t, "tcp"), l.dial(t, "udp")
			before := askAll(t, tcp, 1)
			wantMachines(t, "TCP", before, 1, 2)
			wantMachines(t, "UDP", askAll(t, udp, 1), 1, 2)
			wantMachines(t, "UDP in fragments", askAll(t, udp, 4000), 1, 2)

			l.write(t, []int{1, 3}, []int{2})
			if got := askAll(t, tcp, 1); !slices.Equal(got, before) {
				t.Errorf("after a change the connections are with %v, want %v", got, before)
			}
			wantMachines(t, "new ones while 2 drains", askAll(t, l.dial(t, "tcp"), 1), 1, 3)
			l.write(t, []int{1, 3}, nil)
			wantMachines(t, "UDP when 2 is gone", askAll(t, udp, 1), 1, 3)
			l.write(t, []int{2, 3}, nil)
			wantMachines(t, "without pods of its own", askAll(t, l.dial(t, "tcp"), 1), 2, 3)

			l.relay.Affinity = time.Hour
			l.write(t, []int{2}, nil)
			wantMachines(t, "with affinity", askAll(t, l.dial(t, "tcp"), 1), 2)
			l.write(t, []int{1, 2, 3}, nil)
			wantMachines(t, "with affinity and more machines", askAll(t, l.dial(t, "tcp"), 1), 2)

			if out, err := exec.Command("nsenter", "--net="+l.machines[1].Path, "nft", "list", "ruleset").CombinedOutput(); err != nil || !strings.Contains(string(out), "dup to") {
				t.Errorf("nft cannot show the relay: %v: %s", err, out)
			}
			if err := nft.WriteRelays(l.machines[1].Path, nil); err != nil {
				t.Fatal(err)
			}
			wantMachines(t, "without a relay", askAll(t, l.dial(t, "tcp"), 1), 1)
		})
	}
}

func TestARelayTellsAllMachinesOfPacketsThatAreTooBig(t *testing.T) {
	for _, tt := range []struct {
		format, network string
		bits            int
		message         []byte
	}{
		{"192.0.2.%d", "ip4:icmp", 24, []byte{3, 4, 0xfc, 0xfb, 0, 0, 0, 0}},
		{"2001:db8::%d", "ip6:ipv6-icmp", 64, []byte{2, 0, 0, 0, 0, 0, 5, 0}},
	} {
		l := newLAN(t, tt.format, tt.bits)
		l.write(t, []int{1, 2}, []int{3})
		heard := map[int]net.PacketConn{}
		for n, m := range l.machines {
			m.Do(t, func() (err error) {
				heard[n], err = net.ListenPacket(tt.network, l.relay.Addr.String())
				return err
			})
			defer heard[n].Close()
		}
		l.client.Do(t, func() error {
			c, err := net.Dial(tt.network, l.relay.Addr.String())
			if err != nil {
				return err
			}
			defer c.Close()
			_, err = c.Write(tt.message)
			return err
		})
		for n, c := range heard {
			_ = c.SetDeadline(time.Now().Add(20 * time.Second))
			if _, _, err := c.ReadFrom(make([]byte, 100)); err != nil {
				t.Errorf("%s: %v", l.address(n), err)
			}
		}
	}
}

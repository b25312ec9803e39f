package network_test

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"skein.dev/skein/network"
	"skein.dev/skein/network/cni"
	"skein.dev/skein/network/nstest"
)

// routeTo makes the address reachable by the link, without a gateway.
func routeTo(t *testing.T, in *nstest.NS, link, to string) {
	t.Helper()
	in.Do(t, func() error {
		l, err := netlink.LinkByName(link)
		if err != nil {
			return err
		}
		return netlink.RouteAdd(&netlink.Route{LinkIndex: l.Attrs().Index, Dst: cni.HostNet(addr(to)), Scope: netlink.SCOPE_LINK})
	})
}

func TestAPodSendsInItsOwnNameOnly(t *testing.T) {
	t.Run("IPv6", func(t *testing.T) {
		testSenders(t, "fd00:1::/64", "fd00:99::1", "fd00:1::5", "fd00:1::6", "2001:db8::9")
	})
	t.Run("IPv4", func(t *testing.T) {
		testSenders(t, "10.244.1.0/24", "192.0.2.1", "10.244.1.5", "10.244.1.6", "198.51.100.9")
	})
}

func testSenders(t *testing.T, pods, machine, own, others, strange string) {
	t.Helper()
	host := fmt.Sprint("/", addr(own).BitLen())
	m, pod, other := nstest.New(t), nstest.New(t), nstest.New(t)
	m.Join(t, "skp0", machine+host, pod, "eth0", own+host)
	m.Join(t, "skp1", "", other, "eth0", others+host)
	routeTo(t, m, "skp0", own)
	routeTo(t, m, "skp1", others)
	routeTo(t, pod, "eth0", machine)
	for _, a := range []string{others, strange} {
		pod.Address(t, "eth0", a+host)
	}
	m.Do(t, func() error { return os.WriteFile("/proc/sys/net/ipv4/conf/all/rp_filter", []byte("2"), 0o600) })
	self := network.Peer{Name: "p1", PodCIDRs: []netip.Prefix{prefix(pods)}}
	feed := &network.Feed{}
	feed.Set([]network.Peer{self})
	n, err := network.New(network.Config{Peer: self.Name, NetNS: m.Path, Peers: feed})
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Reconcile(t.Context()); err != nil {
		t.Fatal(err)
	}
	var heard net.PacketConn
	m.Do(t, func() (err error) { heard, err = net.ListenPacket("udp", net.JoinHostPort(machine, "99")); return err })
	defer heard.Close()
	send := func(from string) {
		t.Helper()
		pod.Do(t, func() error {
			c, err := (&net.Dialer{LocalAddr: &net.UDPAddr{IP: net.ParseIP(from)}}).Dial("udp", net.JoinHostPort(machine, "99"))
			if err != nil {
				return err
			}
			defer c.Close()
			_, err = c.Write([]byte(from))
			return err
		})
	}
	hear := func(what string) {
		t.Helper()
		_ = heard.SetReadDeadline(time.Now().Add(10 * time.Second))
		buf := make([]byte, 64)
		if size, _, err := heard.ReadFrom(buf); err != nil || string(buf[:size]) != own {
			t.Errorf("%s: heard %q, %v; want the pod's own address", what, buf[:size], err)
		}
	}
	send(own)
	hear("the machine is found as a neighbour") // so what comes next leaves the pod at once
	send(others)
	send(strange)
	send(own)
	hear("after packets in the name of others")
}

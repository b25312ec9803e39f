package network_test

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/mdlayher/ndp"
	"github.com/vishvananda/netlink"

	"skein.dev/skein/network"
	"skein.dev/skein/network/ns"
)

func TestAMachineKeepsTheDefaultRouteThatItsRouterAdvertises(t *testing.T) {
	fabric, all, feed := newLAN(t, families{v6: true}, 1)
	p := all[0]
	hasRoute := func() error {
		return ns.Do(p.Path, func() error { _, err := netlink.RouteGet(net.ParseIP("2001:db8:9::1")); return err })
	}
	eventually(t, "the machine learns its router", func() error {
		return errors.Join(hasRoute(), ns.Do(fabric.Path, func() error {
			lan, err := net.InterfaceByName("lan")
			if err != nil {
				return err
			}
			c, _, err := ndp.Listen(lan, ndp.LinkLocal)
			if err != nil {
				return err
			}
			defer c.Close()
			return c.WriteTo(&ndp.RouterAdvertisement{RouterLifetime: time.Hour}, nil, netip.IPv6LinkLocalAllNodes())
		}))
	})
	n, err := network.New(network.Config{Peer: p.Name, NetNS: p.Path, Peers: feed})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(n.Reconcile(t.Context()), hasRoute()); err != nil {
		t.Errorf("once it forwards: %v", err)
	}
}

func TestForwardingThatIsSwitchedOffComesBack(t *testing.T) {
	_, all, feed := newLAN(t, families{v4: true, v6: true}, 1)
	p := all[0]
	p.start(t, network.Config{Peers: feed})
	for range 3 { // the events of the start wake the network, too
		for _, path := range []string{"/proc/sys/net/ipv4/ip_forward", "/proc/sys/net/ipv6/conf/all/forwarding"} {
			p.Do(t, func() error { return os.WriteFile(path, []byte("0"), 0o600) })
			eventually(t, path+" is 1 again", func() error {
				return ns.Do(p.Path, func() error {
					if got, err := os.ReadFile(path); err != nil || string(got) != "1\n" {
						return errors.Join(err, errors.New("it is "+string(got)))
					}
					return nil
				})
			})
		}
	}
}

package network_test

import (
	"errors"
	"net"
	"net/netip"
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

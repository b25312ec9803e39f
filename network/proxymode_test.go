package network_test

import (
	"context"
	"fmt"
	"net/netip"
	"testing"

	"skein.dev/skein/network"
	"skein.dev/skein/network/ipvs"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/lb/lbtest"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/network/ns"
	"skein.dev/skein/network/nstest"
	"skein.dev/skein/network/userspace"
)

// askService has a lead a service to the pod of b, for some sources, and fails the test unless
// that pod sees each client as said.
func askService(t *testing.T, backend lbtest.Backend, b *peer, sources []netip.Prefix, seenAs map[*nstest.NS]string) {
	t.Helper()
	t.Cleanup(func() { _ = backend.Clean(context.WithoutCancel(t.Context())) })
	err := backend.Apply(t.Context(), lb.Change{Set: []lb.Service{{
		Front: lb.Front{Addr: addr("10.96.0.7"), Protocol: lb.TCP, Port: 80}, Name: "ns/a", Sources: sources,
		Backends: []netip.AddrPort{netip.MustParseAddrPort(b.podAddr() + ":8080")},
	}}})
	if err != nil {
		t.Fatal(err)
	}
	for from, want := range seenAs {
		eventually(t, "reach the service", func() error {
			got, err := askBy(t, from, b.pod, b.podAddr()+":8080", "10.96.0.7:80")
			if err == nil && got != want {
				err = fmt.Errorf("the pod saw %s, want %s", got, want)
			}
			return err
		})
	}
}

func TestIPVSLeadsThroughTheOverlay(t *testing.T) {
	if err := ns.Fresh(ipvs.Try); err != nil {
		t.Skipf("no IPVS here (%v); `make test-vm` runs this test on a kernel that has it", err)
	}
	_, a, b := apartWith(t, network.Datapath{Proxy: network.ProxyIPVS})
	balancer, err := ipvs.New(ipvs.Config{Config: nft.Config{NetNS: a.Path}})
	if err != nil {
		t.Fatal(err)
	}
	askService(t, balancer, b, nil, map[*nstest.NS]string{a.NS: "10.244.1.1", a.pod: a.podAddr()})
}

func TestUserspaceSeesPodsUnmasqueradedAndLeadsThroughTheOverlay(t *testing.T) {
	_, a, b := apartWith(t, network.Datapath{Proxy: network.ProxyUserspace})
	forwarder, err := userspace.New(userspace.Config{NetNS: a.Path})
	if err != nil {
		t.Fatal(err)
	}
	askService(t, forwarder, b, []netip.Prefix{netip.PrefixFrom(addr(a.podAddr()), 32)}, map[*nstest.NS]string{a.pod: "10.244.1.1"})
}

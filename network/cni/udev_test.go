package cni_test

import (
	"net/netip"
	"testing"

	"skein.dev/skein/tests/udevd"
)

func TestPodsKeepTheirNetworkWhereUdevAssignsMACAddresses(t *testing.T) {
	m := newMachine(t, "10.244.3.0/24")
	udev := udevd.Start(t, "nsenter", "--net="+m.Path)
	a, ra := m.add(t, "aaa")
	b, rb := m.add(t, "bbb")
	udev.AwaitLink(t, ra.Interfaces[0].Name)
	udev.AwaitLink(t, rb.Interfaces[0].Name)
	if got, err := ask(t, a, b, netip.AddrPortFrom(addrOf(t, rb, 0), 80)); err != nil || got != addrOf(t, ra, 0).String() {
		t.Errorf("pod to pod: got %q, %v", got, err)
	}
}

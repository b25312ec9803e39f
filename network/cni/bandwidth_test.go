package cni_test

import (
	"testing"

	"github.com/vishvananda/netlink"

	"skein.dev/skein/network/nstest"
)

func TestAPodHasTheBandwidthOfItsAnnotations(t *testing.T) {
	m, pod := newMachine(t, "10.244.3.0/24"), nstest.New(t)
	asked := map[string]any{"IngressRate": 8_000_000, "IngressBurst": 1<<32 - 1, "EgressRate": 80_000_000_000} // as containerd writes it
	if _, err := m.run(t, "ADD", "limited", pod, m.conf(map[string]any{"runtimeConfig": map[string]any{"bandwidth": asked}})); err != nil {
		t.Fatal(err)
	}
	free, _ := m.add(t, "free")
	for at, want := range map[*nstest.NS]uint64{m.NS: 1_000_000, pod: 10_000_000_000, free: 0} {
		at.Do(t, func() error {
			all, err := netlink.QdiscList(nil)
			var got uint64
			for _, q := range all {
				if bucket, ok := q.(*netlink.Tbf); ok {
					got += bucket.Rate
				}
			}
			if got != want {
				t.Errorf("an end sends %d bytes a second, want %d", got, want)
			}
			return err
		})
	}
}

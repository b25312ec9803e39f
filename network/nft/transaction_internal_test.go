package nft

import (
	"net/netip"
	"slices"
	"testing"

	"skein.dev/skein/network/lb"
)

func TestOneBackendThatComesOrGoesIsAsFewElementsAmongTenThousand(t *testing.T) {
	for _, size := range []int{10, 10000} {
		var all []netip.AddrPort
		for i := range size {
			all = append(all, netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), 80))
		}
		front, table := lb.Front{Addr: netip.MustParseAddr("10.96.0.1"), Protocol: lb.TCP, Port: 80}, &Table{}
		table.written = map[lb.Front]writtenService{front: {Service: lb.Service{Front: front, Backends: all}}}
		for _, want := range [][]netip.AddrPort{all[1:], all, slices.Concat(all[:3], all[4:])} {
			next := table.planService(lb.Service{Front: front, Backends: want})
			var c elementChanges
			if c.replaceBackends(front, 0, table.written[front].Backends, next.Backends); len(c.add)+len(c.del) > 3 {
				t.Errorf("of %d backends %d elements are deleted and %d added", size, len(c.del), len(c.add))
			}
			if !slices.Equal(slices.SortedFunc(slices.Values(next.Backends), netip.AddrPort.Compare), want) {
				t.Errorf("of %d backends others are written than are wanted", size)
			}
			table.written[front] = next
		}
	}
}

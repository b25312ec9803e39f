package dnsaddon

import (
	"net/netip"
	"runtime"
	"testing"
)

func TestANameCostsAsMuchAmongFiftyThousand(t *testing.T) {
	x, next := &index{}, netip.MustParseAddr("10.0.0.0")
	addNames := func(count int) (bytes uint64) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range count {
			next = next.Next()
			x.setService(next.String(), "shop", &serviceRecords{addrs: []netip.Addr{next}})
		}
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	first := addNames(1000)
	addNames(50000)
	if last := addNames(1000); last > 2*first {
		t.Errorf("the first thousand allocated %d bytes, the last %d", first, last)
	}
}

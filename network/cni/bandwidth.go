package cni

import (
	"fmt"

	"github.com/vishvananda/netlink"
)

// Bandwidth is the CNI convention's capability "bandwidth", which the runtime fills from the pod's
// annotations kubernetes.io/ingress-bandwidth and egress-bandwidth. Rates are bits a second; 0 is
// no limit.
type Bandwidth struct {
	IngressRate uint64 `json:"ingressRate"`
	EgressRate  uint64 `json:"egressRate"`
}

// limitRate has a link send at most so many bits a second, through a token bucket that add puts on it.
// The bursts that runtimes ask for are left aside: with their 4 Gbit a limit would not show for minutes.
func limitRate(add func(netlink.Qdisc) error, l netlink.Link, bits uint64) error {
	if bits == 0 {
		return nil
	}
	const (
		leastBurst = 16 << 10 // holds a jumbo frame
		leastQueue = 96 << 10 // holds a packet that is not segmented yet
		most       = 1 << 30
	)
	rate := max(bits/8, 1)
	burst := uint32(min(max(rate/50, leastBurst), most)) // 20 ms
	err := add(&netlink.Tbf{
		QdiscAttrs: netlink.QdiscAttrs{LinkIndex: l.Attrs().Index, Handle: netlink.MakeHandle(1, 0), Parent: netlink.HANDLE_ROOT},
		Rate:       rate, Buffer: netlink.Xmittime(rate, burst), Limit: burst + uint32(min(max(rate/10, leastQueue), most)),
	})
	if err != nil {
		return fmt.Errorf("limit the bandwidth of %s, for which the kernel needs sch_tbf: %w", l.Attrs().Name, err)
	}
	return nil
}

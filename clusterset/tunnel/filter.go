package tunnel

import (
	"maps"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

// Endpoint is a port of a pod.
type Endpoint struct {
	At netip.AddrPort
	// Protocol is the number in the IP header.
	Protocol uint8
}

const (
	// flowTimeout is for how long replies are let in after a datagram, as by the kernel's connection tracking.
	flowTimeout = 2 * time.Minute
	// maxFlows bounds the flows of UDP and SCTP that a machine's pods have to linked meshes, and maxFlowsOfPod
	// those of one of them. Further ones get no replies.
	maxFlows      = 1 << 17
	maxFlowsOfPod = 1 << 13
)

// filter decides which packets of linked meshes reach this machine's pods: those for exported endpoints,
// and replies. It keeps nothing of TCP, so that connections outlive the daemon: a segment that cannot
// open a connection passes, and the kernel knows whether it belongs to one.
type filter struct {
	exported atomic.Pointer[map[Endpoint]bool]

	mu      sync.Mutex // guards the fields below
	flows   map[flow]time.Time
	byPod   map[netip.Addr]int
	sweptAt time.Time
}

// flow is an exchange of datagrams that a pod of this machine has begun.
type flow struct {
	near Endpoint
	far  netip.AddrPort
}

func (f *filter) isExported(e Endpoint) bool {
	all := f.exported.Load()
	return all != nil && (*all)[e]
}

// noteOutbound lets the replies to a packet in.
func (f *filter) noteOutbound(p packet) {
	from, to, ok := p.readPorts()
	if !ok || p.protocol == protoTCP || f.isExported(Endpoint{from, p.protocol}) {
		return
	}
	key, now := flow{Endpoint{from, p.protocol}, to}, time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	if now.Sub(f.sweptAt) > flowTimeout/8 {
		f.sweepLocked(now)
	}
	if _, known := f.flows[key]; !known {
		if len(f.flows) >= maxFlows || f.byPod[p.from] >= maxFlowsOfPod {
			return
		}
		f.byPod[p.from]++
	}
	f.flows[key] = now
}

func (f *filter) sweepLocked(now time.Time) {
	if f.flows == nil {
		f.flows = map[flow]time.Time{}
	}
	maps.DeleteFunc(f.flows, func(_ flow, used time.Time) bool { return now.Sub(used) > flowTimeout })
	f.byPod, f.sweptAt = map[netip.Addr]int{}, now
	for key := range f.flows {
		f.byPod[key.near.At.Addr()]++
	}
}

// admitsPacket reports whether a packet of the mesh with these ranges may reach its pod.
func (f *filter) admitsPacket(p packet, ranges []netip.Prefix) bool {
	if p.offset != 0 {
		// Without its first fragment it is worth nothing, unless it rewrites the flags of TCP (RFC 1858).
		return p.protocol != protoTCP || p.offset >= 20
	}
	if about, ok := p.readICMPError(); ok {
		return about.from == p.to && containsAddr(ranges, about.to)
	}
	from, to, ok := p.readPorts()
	if !ok {
		return false
	}
	near := Endpoint{to, p.protocol}
	if f.isExported(near) || p.continuesTCP() {
		return true
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	// A reply does not renew the flow: it would stay open for the next pod with this address.
	used, known := f.flows[flow{near, from}]
	return known && time.Since(used) <= flowTimeout
}

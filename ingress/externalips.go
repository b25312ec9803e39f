package ingress

import (
	"maps"
	"net/netip"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"
)

const (
	// claimLingers is how long the kernel may still lead an address to the Service that has given it up.
	claimLingers = 30 * time.Second
	// maxLingering bounds such addresses. While there are more, all count as claimed.
	maxLingering = 1 << 17
)

// externalIPs knows those that Services have, or had a moment ago. Any tenant can name any address there, and
// could else answer for a server outside the cluster by giving it up just before it is checked.
type externalIPs struct {
	mu         sync.Mutex         // guards the fields below
	holders    map[netip.Addr]int // Services
	lingering  map[netip.Addr]time.Time
	overflowed time.Time // until when some are missing in lingering
	swept      time.Time
}

func newExternalIPs() *externalIPs {
	return &externalIPs{holders: map[netip.Addr]int{}, lingering: map[netip.Addr]time.Time{}}
}

// followServices returns the handler for their informer.
func (e *externalIPs) followServices() cache.ResourceEventHandler {
	return cache.ResourceEventHandlerFuncs{
		AddFunc:    func(obj any) { e.noteChange(nil, obj) },
		UpdateFunc: e.noteChange,
		DeleteFunc: func(obj any) { e.noteChange(obj, nil) },
	}
}

func listExternalIPs(obj any) []netip.Addr {
	if gone, ok := obj.(cache.DeletedFinalStateUnknown); ok {
		obj = gone.Obj
	}
	if svc, ok := obj.(*corev1.Service); ok {
		return parseAddresses(svc.Spec.ExternalIPs)
	}
	return nil
}

func (e *externalIPs) noteChange(before, after any) {
	now := time.Now()
	e.mu.Lock()
	defer e.mu.Unlock()
	if now.Sub(e.swept) > claimLingers {
		e.swept = now
		maps.DeleteFunc(e.lingering, func(_ netip.Addr, until time.Time) bool { return now.After(until) })
	}
	for _, a := range listExternalIPs(after) {
		e.holders[a]++
	}
	for _, a := range listExternalIPs(before) {
		if e.holders[a]--; e.holders[a] > 0 {
			continue
		}
		if delete(e.holders, a); len(e.lingering) < maxLingering {
			e.lingering[a] = now.Add(claimLingers)
		} else {
			e.overflowed = now.Add(claimLingers)
		}
	}
}

// isClaimed reports whether the kernel may lead an address to a Service that has named it.
func (e *externalIPs) isClaimed(a netip.Addr, now time.Time) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.holders[a] > 0 || now.Before(e.lingering[a]) || now.Before(e.overflowed)
}

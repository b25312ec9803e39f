package lb

import (
	"slices"
	"sync"

	"skein.dev/skein/internal/lib/change"
)

// Feed passes services that are not in the API, the host ports of this machine's
// pods, from the kubelet to the proxy. Its zero value is ready to use.
type Feed struct {
	mu       sync.Mutex // guards the fields below
	known    bool
	services []Service
	changed  change.Signal
}

// Set replaces the services. Feed keeps the slice: the caller must not change
// it. Setting equal services is no change.
func (f *Feed) Set(services []Service) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.known && slices.EqualFunc(f.services, services, Service.Equal) {
		return
	}
	f.known, f.services = true, services
	f.changed.Notify()
}

// Services returns the services of the last Set, read-only. Before the first Set
// known is false: there may be services.
func (f *Feed) Services() (services []Service, known bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.services, f.known
}

// Changed returns a channel that is closed at the next change after the call;
// call it before Services, or a change in between is missed.
func (f *Feed) Changed() <-chan struct{} {
	return f.changed.Next()
}

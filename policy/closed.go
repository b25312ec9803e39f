package policy

import (
	"maps"
	"net/netip"
	"time"

	"skein.dev/skein/network/filter"
	"skein.dev/skein/policy/render"
)

// closedFor is how long the address of an isolated pod stays closed after the pod has left the API.
// The containers of one that is deleted by force run on for some seconds.
const closedFor = 30 * time.Second

// closedAddresses follows the addresses of isolated pods that are gone.
type closedAddresses struct {
	isolated map[netip.Addr]filter.Isolation // by the policies, the last time
	closed   map[netip.Addr]closedAddress
}

type closedAddress struct {
	filter.Isolation

	until time.Time
}

// extendRules adds the addresses that are closed now to the rules that index has made. One that
// another pod has got is that pod's at once.
func (c *closedAddresses) extendRules(rules filter.Ruleset, index *render.Index, now time.Time) {
	if c.closed == nil {
		c.closed = map[netip.Addr]closedAddress{}
	}
	for a, was := range c.isolated {
		if _, still := rules.Pods[a]; !still {
			c.closed[a] = closedAddress{render.CloseDirections(was), now.Add(closedFor)}
		}
	}
	c.isolated = maps.Clone(rules.Pods)
	for a, one := range c.closed {
		if now.Before(one.until) && !index.HasAddress(a) {
			rules.Pods[a] = one.Isolation
		} else {
			delete(c.closed, a)
		}
	}
}

// nextOpening returns when the first address is to be opened, the zero time if none is closed.
func (c *closedAddresses) nextOpening() (first time.Time) {
	for _, one := range c.closed {
		if first.IsZero() || one.until.Before(first) {
			first = one.until
		}
	}
	return first
}

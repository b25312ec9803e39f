package route_test

import (
	"net/netip"
	"testing"
	"time"

	"skein.dev/skein/ingress/route"
)

func newLimited(namespace, annotations string) *route.Rule {
	r := &route.Rule{Options: findOptions(annotate(annotations))}
	r.Owner.Namespace = namespace
	return r
}

// countAdmitted sends a hundred requests at one moment, one after the other.
func countAdmitted(l *route.Limiter, r *route.Rule, client string, at time.Duration) (n int) {
	for range 100 {
		if leave, ok := l.Admit(r, netip.MustParseAddr(client), time.Unix(1e9, 0).Add(at)); ok {
			leave()
			n++
		}
	}
	return n
}

func TestAClientHasItsRateAndABurst(t *testing.T) {
	t.Parallel()
	var l route.Limiter
	r := newLimited("ns", "~limit-rps=2|~limit-whitelist=10.1.0.0/16")
	for _, c := range []struct {
		rule, client string
		at           time.Duration
		want         int
	}{
		{"one, and five times the rate", "10.0.0.1", 0, 11},
		{"each has its own", "10.0.0.2", 0, 11},
		{"some are exempt", "10.1.0.1", 0, 100},
		{"IPv6", "2001:db8::1", 0, 11},
		{"a network of IPv6 is one client", "2001:db8::2", 0, 0},
		{"refused requests cost nothing", "10.0.0.1", time.Second, 2},
		{"no more than a burst is saved up", "10.0.0.1", time.Hour, 11},
	} {
		if got := countAdmitted(&l, r, c.client, c.at); got != c.want {
			t.Errorf("%s: %d pass, want %d", c.rule, got, c.want)
		}
	}
}

func TestAClientHasSoManyRequestsAtATime(t *testing.T) {
	t.Parallel()
	var l route.Limiter
	r := newLimited("ns", "~limit-connections=1")
	leave, _ := l.Admit(r, netip.MustParseAddr("10.0.0.1"), time.Unix(1e9, 0))
	if got := countAdmitted(&l, r, "10.0.0.1", time.Hour); got != 0 {
		t.Errorf("beside a long one %d pass", got)
	}
	leave()
	if got := countAdmitted(&l, r, "10.0.0.1", time.Hour); got != 100 {
		t.Errorf("after it %d pass", got)
	}
}

func TestAFloodOfAddressesLiftsNoLimitAndSparesOtherNamespaces(t *testing.T) {
	t.Parallel()
	var l route.Limiter
	r, admitted := newLimited("ns", "~limit-rpm=1"), 0
	countAdmitted(&l, r, "10.9.0.1", 0)
	for n := range 40_000 {
		if leave, ok := l.Admit(r, netip.AddrFrom4([4]byte{10, 0, byte(n >> 8), byte(n)}), time.Unix(1e9, 0)); ok {
			leave()
			admitted++
		}
	}
	if want := 1<<15 - 1 + 6; admitted != want {
		t.Errorf("%d clients pass, want %d: those past the bound count as one", admitted, want)
	}
	first, other := countAdmitted(&l, r, "10.9.0.1", 0), countAdmitted(&l, newLimited("other", "~limit-rpm=1"), "10.9.0.1", 0)
	if later := countAdmitted(&l, r, "10.9.0.2", 2*time.Minute); first != 0 || other != 6 || later != 6 {
		t.Errorf("the first client has %d, one of another namespace %d, a later one %d; want 0, 6, 6", first, other, later)
	}
}

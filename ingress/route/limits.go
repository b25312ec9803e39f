package route

import (
	"maps"
	"net/netip"
	"sync"
	"time"
)

// Limits bound what one client may ask of an Ingress, on each machine. 0 is no limit.
type Limits struct {
	PerSecond, PerMinute int
	// Burst times the rate is how many requests a client may be ahead of it.
	Burst int
	// Connections is the number of requests at a time.
	Connections int
	// Exempt are the addresses of clients without limits.
	Exempt []netip.Prefix
}

func (l *Limits) isSet() bool { return l.PerSecond > 0 || l.PerMinute > 0 || l.Connections > 0 }

func (g *guardReader) readLimits() Limits {
	l := Limits{
		PerSecond: g.readNumber("limit-rps", 0), PerMinute: g.readNumber("limit-rpm", 0), Connections: g.readNumber("limit-connections", 0),
		Burst: min(g.readNumber("limit-burst-multiplier", 5), 1<<20), // so many minutes fit a Duration
	}
	for _, name := range []string{"limit-whitelist", "limit-allowlist"} {
		ranges, err := readRanges(readText(g.ingress, name))
		if err != nil {
			g.noteFault(name, "is invalid: "+err.Error())
		}
		if len(ranges) > 0 { // allowlist takes the place of its old name
			l.Exempt = ranges
		}
	}
	return l
}

// Bounds of the clients that a [Limiter] tells apart; each takes some 130 bytes.
const (
	maxClientsOfNamespace = 1 << 15
	maxClients            = 1 << 17
	sweepEvery            = 10 * time.Second
)

// Limiter holds clients to the [Limits] of rules. It forgets none that has used up some of its share: when it is
// full, all further clients of an Ingress count as one. The zero value is ready for concurrent use.
type Limiter struct {
	mu          sync.Mutex // guards the fields below, and each usage
	byNamespace map[string]map[limitKey]*usage
	count       int
	swept       time.Time
}

type limitKey struct {
	ingress string
	client  netip.Addr // zero: all for which there was no room
}

// usage has the times at which a client's requests so far would have been due (the generic cell rate algorithm).
type usage struct {
	dueBySecond, dueByMinute time.Time
	active                   int
}

// Admit reports whether a client's request is within the limits of a rule. If so, leave must be called at its end.
func (l *Limiter) Admit(r *Rule, client netip.Addr, now time.Time) (leave func(), ok bool) {
	limits := &r.Options.Access.Limits
	if !limits.isSet() || containsAddress(limits.Exempt, client) {
		return func() {}, true
	}
	if client.Is6() { // one machine may take any address of its network
		client = netip.PrefixFrom(client, 64).Masked().Addr()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.forgetIdleLocked(now)
	u := l.findUsageLocked(r.Owner.Namespace, limitKey{r.Owner.Name, client})
	bySecond, okBySecond := spendShare(u.dueBySecond, now, time.Second, limits.PerSecond, limits.Burst)
	byMinute, okByMinute := spendShare(u.dueByMinute, now, time.Minute, limits.PerMinute, limits.Burst)
	if !okBySecond || !okByMinute || limits.Connections > 0 && u.active >= limits.Connections {
		return nil, false
	}
	*u = usage{bySecond, byMinute, u.active + 1}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		u.active--
	}, true
}

// spendShare returns when the request after this one is due, and whether this one may pass.
func spendShare(due, now time.Time, period time.Duration, rate, burst int) (time.Time, bool) {
	if rate == 0 {
		return now, true
	}
	ahead := max(due.Sub(now), 0)
	return now.Add(ahead + period/time.Duration(rate)), ahead <= period*time.Duration(burst)
}

func (l *Limiter) findUsageLocked(namespace string, key limitKey) *usage {
	if l.byNamespace == nil {
		l.byNamespace = map[string]map[limitKey]*usage{}
	}
	if l.byNamespace[namespace] == nil {
		l.byNamespace[namespace] = map[limitKey]*usage{}
	}
	all := l.byNamespace[namespace]
	if all[key] == nil && (len(all) >= maxClientsOfNamespace || l.count >= maxClients) {
		key.client = netip.Addr{}
	}
	if all[key] == nil {
		all[key] = &usage{}
		l.count++
	}
	return all[key]
}

// forgetIdleLocked drops, now and then, the clients that have all of their share again.
func (l *Limiter) forgetIdleLocked(now time.Time) {
	if now.Sub(l.swept) < sweepEvery {
		return
	}
	l.swept, l.count = now, 0
	for namespace, all := range l.byNamespace {
		before := len(all)
		maps.DeleteFunc(all, func(_ limitKey, u *usage) bool {
			return u.active == 0 && !u.dueBySecond.After(now) && !u.dueByMinute.After(now)
		})
		switch l.count += len(all); {
		case len(all) == 0:
			delete(l.byNamespace, namespace)
		case len(all) < before: // a map keeps the room that it once had
			l.byNamespace[namespace] = maps.Collect(maps.All(all))
		}
	}
}

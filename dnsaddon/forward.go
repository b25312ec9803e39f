package dnsaddon

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/singleflight"

	"skein.dev/skein/internal/userfile"
)

const (
	upstreamTimeout = 1500 * time.Millisecond // one server, one try
	upstreamTries   = 2
	// maxWait bounds the wait for upstream's answer. It is below the 5 s after
	// which clients give up, so that they get the failure.
	maxWait = 4 * time.Second
	// staleAfter is the wait after which an expired answer is used (RFC 8767).
	staleAfter = 1800 * time.Millisecond
	// downWait bounds the wait while no upstream resolver answers any question.
	downWait = 500 * time.Millisecond
	udpSize  = 1232 // is not fragmented anywhere (DNS flag day 2020)
	staleTTL = 5
)

// ErrNoUpstream means that no upstream resolver is configured.
var ErrNoUpstream = errors.New("no upstream resolver")

// errUpstreamTimeout means that no upstream resolver has answered in time.
var errUpstreamTimeout = errors.New("upstream resolvers did not answer in time")

// forwarder sends questions to upstream resolvers and caches the answers. Equal
// questions at the same time are sent once.
type forwarder struct {
	// askServer is the function of that name, but for tests.
	askServer func(ctx context.Context, req *dns.Msg, server netip.AddrPort) (*dns.Msg, error)
	servers   atomic.Pointer[upstreamServers]
	stubs     atomic.Pointer[[]stubDomain] // the most specific first
	maxTTLs   atomic.Pointer[[]maxTTL]     // likewise
	cache     *upstreamCache
	counts    *requestMetrics
	inFlight  singleflight.Group
}

// upstreamServers are resolvers with the same names; any of them may be asked.
type upstreamServers struct {
	addrs       []netip.AddrPort
	lastGood    atomic.Uint32 // index of the one that answered last
	answerCount atomic.Uint64 // how many came
	down        atomic.Bool   // the last question got no answer from any
}

// stubDomain is a domain with resolvers of its own.
type stubDomain struct {
	domain  string // lower case, fully qualified
	servers *upstreamServers
}

// maxTTL bounds for how long this server and its clients keep the answers for a zone: CoreDNS's "cache".
type maxTTL struct {
	zone    string
	seconds uint32
}

// limitTTL returns m with no TTL above the bound for the name.
func (f *forwarder) limitTTL(name string, m *dns.Msg) *dns.Msg {
	if all := f.maxTTLs.Load(); all != nil {
		for _, limit := range *all {
			if isSubdomain(name, limit.zone) {
				return copyWithTTL(m, func(ttl uint32) uint32 { return min(ttl, limit.seconds) })
			}
		}
	}
	return m
}

func newForwarder(entries int) *forwarder {
	f := &forwarder{askServer: askServer, cache: newUpstreamCache(entries), counts: newRequestMetrics()}
	f.setServers(nil)
	return f
}

// question is the key of a cached answer.
type question struct {
	name   string // lower case
	qtype  uint16
	dnssec bool
}

func (q question) String() string {
	return q.name + " " + strconv.Itoa(int(q.qtype)) + " " + strconv.FormatBool(q.dnssec)
}

// resolveUpstream returns the answer to q from the cache or from upstream, as a
// copy. If upstream does not answer soon, it returns a cached answer that has
// expired. The question to upstream continues, for the cache.
func (f *forwarder) resolveUpstream(ctx context.Context, q question) (*dns.Msg, error) {
	if m := f.cachedAnswer(q); m != nil {
		return m, nil
	}
	f.counts.misses.Add(1)
	old := f.cache.getAnswer(q, time.Now(), true)
	limit := maxWait
	if old != nil {
		limit = staleAfter
	}
	if f.upstreamsOf(q.name).down.Load() {
		limit = downWait
	}
	// The others that wait for this question must not depend on this ctx.
	wait := f.inFlight.DoChan(q.String(), func() (any, error) {
		// An answer may have come since the cache was read above.
		if m := f.cache.getAnswer(q, time.Now(), false); m != nil {
			return m, nil
		}
		return f.askUpstream(context.WithoutCancel(ctx), q)
	})
	timer := time.NewTimer(limit)
	defer timer.Stop()
	err := errUpstreamTimeout
	select {
	case <-ctx.Done():
		return nil, fmt.Errorf("query upstream for %s: %w", q.name, ctx.Err())
	case <-timer.C:
	case r := <-wait:
		if m, ok := r.Val.(*dns.Msg); ok && r.Err == nil {
			return copyWithTTL(m, func(ttl uint32) uint32 { return ttl }), nil
		}
		err = r.Err
	}
	if old != nil {
		return old, nil
	}
	return nil, err
}

// cachedAnswer returns the cached answer to q if it has not expired, else nil.
func (f *forwarder) cachedAnswer(q question) *dns.Msg {
	m := f.cache.getAnswer(q, time.Now(), false)
	if m != nil {
		f.counts.hits.Add(1)
	}
	return m
}

// upstreamsOf returns the resolvers for a name.
func (f *forwarder) upstreamsOf(name string) *upstreamServers {
	return cmp.Or(f.findStub(name), f.servers.Load())
}

// findStub returns the resolvers of the stub domain that has the name, nil if none has.
func (f *forwarder) findStub(name string) *upstreamServers {
	if stubs := f.stubs.Load(); stubs != nil {
		for _, s := range *stubs {
			if isSubdomain(name, s.domain) {
				return s.servers
			}
		}
	}
	return nil
}

// isSubdomain reports whether a name is the domain or below it.
func isSubdomain(name, domain string) bool {
	rest, ok := strings.CutSuffix(name, domain)
	return ok && (rest == "" || domain == "." || strings.HasSuffix(rest, "."))
}

// askUpstream asks the resolvers one after the other, beginning with the one
// that answered last.
func (f *forwarder) askUpstream(ctx context.Context, q question) (*dns.Msg, error) {
	up := f.upstreamsOf(q.name)
	if len(up.addrs) == 0 {
		return nil, ErrNoUpstream
	}
	req := new(dns.Msg)
	req.SetQuestion(q.name, q.qtype)
	req.SetEdns0(udpSize, q.dnssec)
	var errs []error
	first, before := int(up.lastGood.Load()), up.answerCount.Load()
	for try := range upstreamTries * len(up.addrs) {
		n := (first + try) % len(up.addrs)
		m, err := f.askServer(ctx, req, up.addrs[n])
		if err == nil {
			up.answerCount.Add(1) // also a failure shows that it is there
			up.down.Store(false)
			if (m.Rcode == dns.RcodeServerFailure || m.Rcode == dns.RcodeRefused) && try < len(up.addrs)-1 {
				err = fmt.Errorf("%s answered %s", up.addrs[n], dns.RcodeToString[m.Rcode])
			}
		}
		if err != nil {
			errs = append(errs, err)
			continue
		}
		up.lastGood.Store(uint32(n))
		m = f.limitTTL(q.name, m)
		if f.upstreamsOf(q.name) == up { // else the configuration has changed meanwhile
			f.cache.putAnswer(q, m, time.Now())
		}
		return m, nil
	}
	if up.answerCount.Load() == before {
		up.down.Store(true)
	}
	return nil, fmt.Errorf("query upstream for %s: %w", q.name, errors.Join(errs...))
}

// askServer sends a question to one server, again over TCP if the answer was
// truncated.
func askServer(ctx context.Context, req *dns.Msg, server netip.AddrPort) (*dns.Msg, error) {
	req = req.Copy()
	req.Id = dns.Id()
	udp := dns.Client{Net: "udp", Timeout: upstreamTimeout, UDPSize: udpSize}
	m, _, err := udp.ExchangeContext(ctx, req, server.String())
	if err == nil && m.Truncated {
		tcp := dns.Client{Net: "tcp", Timeout: upstreamTimeout}
		m, _, err = tcp.ExchangeContext(ctx, req, server.String())
	}
	if err != nil {
		return nil, err
	}
	if len(m.Question) != 1 || !strings.EqualFold(m.Question[0].Name, req.Question[0].Name) || m.Question[0].Qtype != req.Question[0].Qtype {
		return nil, fmt.Errorf("%s answered a different question", server)
	}
	// The OPT record is only for this exchange with the server.
	extra := m.Extra[:0]
	for _, rr := range m.Extra {
		if rr.Header().Rrtype != dns.TypeOPT {
			extra = append(extra, rr)
		}
	}
	m.Extra = extra
	return m, nil
}

// setServers sets the default resolvers.
func (f *forwarder) setServers(servers []netip.AddrPort) {
	if old := f.servers.Load(); old == nil || !slices.Equal(old.addrs, servers) {
		f.servers.Store(&upstreamServers{addrs: servers})
	}
}

// readResolvConf reads a resolver configuration. It returns the servers, without
// this peer's own addresses, and the search domains, fully qualified.
func readResolvConf(path string, own []netip.Addr) (servers []netip.AddrPort, search []string, err error) {
	text, err := userfile.Read(path)
	if err != nil {
		return nil, nil, fmt.Errorf("read resolver configuration: %w", err)
	}
	c, err := dns.ClientConfigFromReader(bytes.NewReader(regexp.MustCompile(`[ \t][#;].*`).ReplaceAll(text, nil)))
	if err != nil {
		return nil, nil, fmt.Errorf("read resolver configuration: %w", err)
	}
	for _, s := range c.Servers {
		host, zone, _ := strings.Cut(s, "%")
		a, err := netip.ParseAddr(host)
		if err != nil || slices.Contains(own, a) {
			continue
		}
		p, err := strconv.ParseUint(c.Port, 10, 16)
		if err != nil {
			continue
		}
		servers = append(servers, netip.AddrPortFrom(a.WithZone(zone), uint16(p)))
	}
	for _, s := range c.Search {
		search = append(search, strings.ToLower(dns.Fqdn(s)))
	}
	return servers, search, nil
}

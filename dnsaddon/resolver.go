package dnsaddon

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
)

const (
	maxAliases     = 8 // ExternalNames of ExternalNames
	maxNameLength  = 254
	reloadAfter    = 5 * time.Second
	defaultUDPSize = 512 // bytes of a UDP answer without EDNS (RFC 1035)
)

// resolver answers messages: from the index for the cluster's zone, else from
// upstream.
type resolver struct {
	zone        *zone
	imports     *zone // clusterset.local
	forward     *forwarder
	indexFilled atomic.Bool // the first pass of the feeder is done
	corefile    atomic.Pointer[corefile]
	podRanges   []netip.Prefix
	machine     machineAddresses
	resolverConfig
}

// resolverConfig is the configuration of upstream resolvers: fixed, or read from
// a file.
type resolverConfig struct {
	path   string // empty: fixed
	fixed  []netip.AddrPort
	own    []netip.Addr
	search atomic.Pointer[[]string]

	mu      sync.Mutex // guards the fields below
	checked time.Time
}

// answerQuery answers a message. If wait is false and the answer must come from
// upstream, it returns nil, and the caller calls again with wait. It does not
// change req.
func (r *resolver) answerQuery(ctx context.Context, req *dns.Msg, client netip.Addr, wait bool) *dns.Msg {
	if r.isStranger(client) {
		return r.answerOutsider(req)
	}
	m, valid := beginReply(req)
	if !valid {
		return m
	}
	asked := m.Question[0]
	to, renamed := r.corefile.Load().rewriteName(strings.ToLower(asked.Name))
	if !renamed {
		return r.answerQuestion(ctx, m, wantsDNSSEC(req), client, wait)
	}
	m.Question = []dns.Question{{Name: to, Qtype: asked.Qtype, Qclass: asked.Qclass}}
	if m = r.answerQuestion(ctx, m, wantsDNSSEC(req), client, wait); m == nil {
		return nil
	}
	for _, rr := range m.Answer { // clients ignore records of names that they did not ask for
		if strings.EqualFold(rr.Header().Name, to) {
			rr.Header().Name = asked.Name
		}
	}
	m.Question = []dns.Question{asked}
	return m
}

// beginReply returns the reply to req without an answer. If req is not valid the reply says so.
func beginReply(req *dns.Msg) (m *dns.Msg, valid bool) {
	m = new(dns.Msg)
	m.SetReply(req)
	m.RecursionAvailable, m.Compress = true, true
	switch opt := req.IsEdns0(); {
	case req.Opcode != dns.OpcodeQuery:
		m.Rcode = dns.RcodeNotImplemented
	case len(req.Question) != 1:
		m.Rcode = dns.RcodeFormatError
	case opt != nil && opt.Version() != 0:
		m.SetEdns0(udpSize, false)
		m.Rcode = dns.RcodeBadVers
	case req.Question[0].Qclass != dns.ClassINET:
		m.Rcode = dns.RcodeRefused
	}
	return m, m.Rcode == dns.RcodeSuccess
}

// answerQuestion answers the question in m from the cluster or from upstream.
func (r *resolver) answerQuestion(ctx context.Context, m *dns.Msg, dnssec bool, client netip.Addr, wait bool) *dns.Msg {
	q := m.Question[0]
	lower := strings.ToLower(q.Name)
	if rel, ok := r.zone.relativeName(lower); ok {
		if !r.indexFilled.Load() {
			m.Rcode = dns.RcodeServerFailure
			return m
		}
		return r.answerCluster(ctx, m, rel, client, wait)
	}
	if strings.HasSuffix(lower, ".arpa.") && r.indexFilled.Load() {
		if a, ok := r.zone.answerReverse(q.Name, lower, q.Qtype); ok {
			return r.fillFromZone(m, a)
		}
		if a, ok := r.imports.answerReverse(q.Name, lower, q.Qtype); ok {
			return r.fillFromZone(m, a)
		}
	}
	if r.indexFilled.Load() && r.fillFromExternalDomain(m, lower) {
		return m
	}
	return r.answerExternal(ctx, m, question{lower, q.Qtype, dnssec}, wait)
}

func wantsDNSSEC(req *dns.Msg) bool {
	opt := req.IsEdns0()
	return opt != nil && opt.Do()
}

// fillFromZone sets m to the zone's answer.
func (r *resolver) fillFromZone(m *dns.Msg, a zoneAnswer) *dns.Msg {
	m.Authoritative = true
	m.Rcode, m.Answer, m.Extra = a.rcode, a.records, a.extra
	if len(a.records) == 0 {
		m.Ns = []dns.RR{r.zone.soaRecord()}
	} else if n := len(a.records); n > 1 {
		rand.Shuffle(n, func(i, j int) { a.records[i], a.records[j] = a.records[j], a.records[i] })
	}
	return m
}

// answerCluster answers for a name in the cluster's zone.
func (r *resolver) answerCluster(ctx context.Context, m *dns.Msg, rel string, client netip.Addr, wait bool) *dns.Msg {
	q := m.Question[0]
	a := r.zone.lookupName(q.Name, rel, q.Qtype)
	if a.cnameTarget != "" {
		return r.followExternalName(ctx, m, a, wait)
	}
	if a.rcode == dns.RcodeNameError && !a.serviceExists {
		found, pending := r.answerSearchPath(ctx, m, rel, client, wait)
		if pending {
			return nil
		}
		if found {
			return m
		}
	}
	return r.fillFromZone(m, a)
}

// followExternalName follows an ExternalName to its addresses. The response code
// is that of the last name (RFC 6604).
func (r *resolver) followExternalName(ctx context.Context, m *dns.Msg, a zoneAnswer, wait bool) *dns.Msg {
	qtype := m.Question[0].Qtype
	m.Authoritative = true
	m.Answer = a.records
	for range maxAliases {
		rel, ok := r.zone.relativeName(a.cnameTarget)
		if !ok {
			up, pending := r.lookupExternal(ctx, question{a.cnameTarget, qtype, false}, wait)
			switch {
			case pending:
				return nil
			case up == nil:
				m.Answer, m.Rcode = nil, dns.RcodeServerFailure
				return m
			}
			m.Answer, m.Ns, m.Rcode = append(m.Answer, up.Answer...), up.Ns, up.Rcode
			return m
		}
		a = r.zone.lookupName(a.cnameTarget, rel, qtype)
		m.Answer = append(m.Answer, a.records...)
		if a.cnameTarget == "" {
			if m.Rcode = a.rcode; len(a.records) == 0 {
				m.Ns = []dns.RR{r.zone.soaRecord()}
			}
			return m
		}
	}
	m.Answer, m.Rcode = nil, dns.RcodeServerFailure // too many, perhaps a loop
	return m
}

// answerSearchPath saves a pod the walk through its search path. The pod asked
// for a name with its first search domain appended, which does not exist, and
// would ask again with each further one. The first name that exists is answered
// as an alias of the name that was asked. This is an optimization: in doubt the
// pod gets NXDOMAIN and goes on by itself. It returns whether m has the answer,
// and whether upstream must be asked first.
func (r *resolver) answerSearchPath(ctx context.Context, m *dns.Msg, rel string, client netip.Addr, wait bool) (found, pending bool) {
	q := m.Question[0]
	if q.Qtype != dns.TypeA && q.Qtype != dns.TypeAAAA {
		return false, false
	}
	spot, ok := r.zone.index.pods.getValue(client)
	if !ok {
		return false, false
	}
	plain, ok := strings.CutSuffix(rel, "."+spot.namespace+".svc")
	if !ok || plain == "" {
		return false, false
	}
	for _, rel := range []string{plain + ".svc", plain} {
		name := rel + "." + r.zone.domain
		if a := r.zone.lookupName(name, rel, q.Qtype); a.rcode == dns.RcodeSuccess && a.cnameTarget == "" {
			r.fillFromZone(m, a)
			r.prependAlias(m, name)
			return true, false
		}
	}
	// Next in the path are the machine's own search domains. These are left to
	// the pod: it may have asked for exactly this name of the cluster, and must
	// not get the answer for another. A single label is no name outside the
	// cluster.
	name := plain + "."
	if s := r.search.Load(); s != nil && len(*s) > 0 || !strings.Contains(plain, ".") || len(name) > maxNameLength {
		return false, false
	}
	if _, renamed := r.corefile.Load().rewriteName(name); renamed || r.corefile.Load().isBelowExternalDomain(name) {
		return false, false // these apply when the pod asks for this name
	}
	up, pending := r.lookupExternal(ctx, question{name, q.Qtype, false}, wait)
	if pending || up == nil || up.Rcode != dns.RcodeSuccess {
		return false, pending
	}
	m.Answer, m.Ns = up.Answer, up.Ns
	r.prependAlias(m, name)
	return true, false
}

// prependAlias puts a CNAME record from the name that was asked before the
// records found for another. Without records it makes m an empty answer.
func (r *resolver) prependAlias(m *dns.Msg, name string) {
	if len(m.Answer) == 0 {
		m.Authoritative, m.Ns = true, []dns.RR{r.zone.soaRecord()}
		return
	}
	c := &dns.CNAME{Hdr: r.zone.recordHeader(m.Question[0].Name, dns.TypeCNAME), Target: name}
	m.Answer = append([]dns.RR{c}, m.Answer...)
}

// answerExternal answers for a name outside the cluster.
func (r *resolver) answerExternal(ctx context.Context, m *dns.Msg, q question, wait bool) *dns.Msg {
	up, pending := r.lookupExternal(ctx, q, wait)
	switch {
	case pending:
		return nil
	case up == nil:
		m.Rcode = dns.RcodeServerFailure
		return m
	}
	m.Rcode, m.AuthenticatedData = up.Rcode, up.AuthenticatedData
	m.Answer, m.Ns, m.Extra = up.Answer, up.Ns, up.Extra
	restoreCase(m, q.name)
	return m
}

// restoreCase gives the records of the asked name its spelling in the question:
// some clients compare names byte by byte.
func restoreCase(m *dns.Msg, lower string) {
	asked := m.Question[0].Name
	if asked == lower {
		return
	}
	for i, rr := range m.Answer {
		if strings.EqualFold(rr.Header().Name, lower) {
			m.Answer[i] = dns.Copy(rr)
			m.Answer[i].Header().Name = asked
		}
	}
}

// lookupExternal returns the answer for a name outside the cluster, as a copy:
// from the hosts of the Corefile or from upstream. It returns nil if there is
// none, and pending if wait is false and upstream must be asked.
func (r *resolver) lookupExternal(ctx context.Context, q question, wait bool) (m *dns.Msg, pending bool) {
	if c := r.corefile.Load(); c != nil && (q.qtype == dns.TypeA || q.qtype == dns.TypeAAAA) {
		if addrs, ok := c.hosts[q.name]; ok {
			m = &dns.Msg{Answer: r.zone.addressRecords(q.name, addrs, q.qtype)}
			if len(m.Answer) == 0 {
				m.Ns = []dns.RR{r.zone.soaRecord()}
			}
			return m, false
		}
	}
	if m = r.lookupHostNames(q); m != nil {
		return m, false
	}
	// Another implementation of multi-cluster services may have a server of its own.
	if rel, ok := r.imports.relativeName(q.name); ok && r.forward.findStub(q.name) == nil {
		return r.lookupImport(q, rel), false
	}
	if !wait {
		m = r.forward.cachedAnswer(q)
		return m, m == nil
	}
	r.reloadResolvConf()
	m, err := r.forward.resolveUpstream(ctx, q)
	if err != nil {
		return nil, false
	}
	return m, false
}

// lookupHostNames answers a reverse lookup from the hosts of the Corefile; nil if they do not have the address.
func (r *resolver) lookupHostNames(q question) *dns.Msg {
	c := r.corefile.Load()
	if c == nil || q.qtype != dns.TypePTR {
		return nil
	}
	a, ok := reverseAddr(q.name)
	if !ok || len(c.hostNames[a]) == 0 {
		return nil
	}
	m := &dns.Msg{}
	for _, name := range c.hostNames[a] {
		m.Answer = append(m.Answer, &dns.PTR{Hdr: r.zone.recordHeader(q.name, dns.TypePTR), Ptr: name})
	}
	return m
}

// lookupImport returns the answer for a name below clusterset.local, nil if that is not known yet.
func (r *resolver) lookupImport(q question, rel string) *dns.Msg {
	if !r.indexFilled.Load() {
		return nil
	}
	m := r.fillFromZone(&dns.Msg{}, r.imports.lookupName(q.name, rel, q.qtype))
	m.Extra = nil // optional (RFC 2782), and the API's conformance suite takes them for SRV records
	if len(m.Answer) == 0 {
		m.Ns = []dns.RR{r.imports.soaRecord()}
	}
	return m
}

// reloadResolvConf reads the resolver configuration again if the last time was a
// while ago. If the file cannot be read, nothing changes.
func (r *resolver) reloadResolvConf() {
	if r.path == "" {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now(); now.Sub(r.checked) >= reloadAfter {
		r.checked = now
		if servers, search, err := readResolvConf(r.path, r.own); err == nil {
			if c := r.corefile.Load(); c == nil || len(c.upstream) == 0 {
				r.forward.setServers(servers)
			}
			r.search.Store(&search)
		}
	}
}

// applyCorefile puts a Corefile into effect and empties the cache.
func (r *resolver) applyCorefile(c *corefile) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forward.stubs.Store(&c.stubs)
	r.forward.maxTTLs.Store(&c.maxTTLs)
	if len(c.upstream) > 0 {
		r.forward.setServers(c.upstream)
	} else {
		r.forward.setServers(r.fixed)
	}
	r.checked = time.Time{}
	r.forward.cache.clearAll()
	r.corefile.Store(c) // last: a reader that sees it must see the rest, too
}

// fitToTransport truncates an answer to what the client accepts.
func fitToTransport(m, req *dns.Msg, udp bool) {
	size := dns.MaxMsgSize
	if udp {
		size = defaultUDPSize
	}
	if opt := req.IsEdns0(); opt != nil {
		if m.IsEdns0() == nil {
			m.SetEdns0(udpSize, opt.Do())
		}
		if udp {
			size = min(max(size, int(opt.UDPSize())), udpSize)
		}
	}
	m.Truncate(size)
}

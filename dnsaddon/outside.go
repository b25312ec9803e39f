package dnsaddon

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"skein.dev/skein/api/sleep"
)

// Outside has machines outside of the cluster answered at this machine's own addresses. They learn
// the cluster's names and no others: nothing is forwarded for them.
type Outside struct {
	// Clients may ask; others get no answer. Without any nothing listens.
	Clients []netip.Prefix
	// Addresses are the machine's.
	Addresses []netip.Addr
}

// answerFunc answers a message of a client. It returns nil if wait is false and the answer must
// come from upstream, and if there is to be none.
type answerFunc func(ctx context.Context, req *dns.Msg, client netip.Addr, wait bool) *dns.Msg

// listenAgain is the pause after the machine's port was found taken.
const listenAgain = 10 * time.Second

// serveOutside answers Config.Outside until ctx ends. Pods do not depend on it, so a port that is
// taken only gets a warning.
func (d *DNS) serveOutside(ctx context.Context) {
	if len(d.cfg.Outside.Clients) == 0 {
		return
	}
	answer := func(_ context.Context, req *dns.Msg, client netip.Addr, _ bool) *dns.Msg {
		if !containsAddr(d.cfg.Outside.Clients, client) {
			return nil // not even a refusal: the sender may be forged
		}
		return d.resolver.answerOutsider(req)
	}
	for warned := false; ; warned = true {
		s, err := openListeners(ctx, d.cfg.Outside.Addresses, d.cfg.Port, 1)
		if err == nil {
			err = d.serveAll(ctx, s, answer)
		}
		if err != nil && !warned {
			d.log.WarnContext(ctx, "cannot serve dns to machines outside the cluster, retrying", "err", err)
		}
		if sleep.For(ctx, listenAgain) != nil {
			return
		}
	}
}

func containsAddr(ranges []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return p.Contains(a.WithZone("")) })
}

// answerOutsider answers as an authoritative server does: from the cluster's own names alone.
func (r *resolver) answerOutsider(req *dns.Msg) *dns.Msg {
	m, valid := beginReply(req)
	if m.RecursionAvailable = false; !valid {
		return m
	}
	if !r.indexFilled.Load() {
		m.Rcode = dns.RcodeServerFailure
		return m
	}
	q := m.Question[0]
	lower := strings.ToLower(q.Name)
	if rel, ok := r.zone.relativeName(lower); ok {
		return r.fillFromZone(m, r.zone.lookupName(q.Name, rel, q.Qtype))
	}
	if a, ok := r.zone.answerReverse(q.Name, lower, q.Qtype); ok {
		return r.fillFromZone(m, a)
	}
	if !r.fillFromExternalDomain(m, lower) {
		m.Rcode = dns.RcodeRefused
	}
	return m
}

// fillFromExternalDomain answers for SERVICE.NAMESPACE below a domain of k8s_external, with the
// addresses that the Service has outside of the cluster. It reports whether the name is below one.
func (r *resolver) fillFromExternalDomain(m *dns.Msg, lower string) bool {
	c := r.corefile.Load()
	if c == nil {
		return false
	}
	for _, domain := range c.externalDomains {
		z := zone{domain: domain, ttl: r.zone.ttl, index: r.zone.index}
		if rel, ok := z.relativeName(lower); ok {
			a := z.lookupExternalService(m.Question[0].Name, rel, m.Question[0].Qtype)
			if r.fillFromZone(m, a); len(a.records) == 0 {
				m.Ns = []dns.RR{z.soaRecord()}
			}
			return true
		}
	}
	return false
}

func (z *zone) lookupExternalService(qname, rel string, qtype uint16) zoneAnswer {
	name, namespace := cutLastLabel(rel)
	switch {
	case rel == "" && qtype == dns.TypeSOA:
		return zoneAnswer{records: []dns.RR{z.soaRecord()}}
	case rel == "":
		return zoneAnswer{}
	case name == "":
		return z.answerNamespace(namespace)
	}
	if e := z.index.getService(name, namespace); e != nil && len(e.outside) > 0 {
		return zoneAnswer{records: z.addressRecords(qname, e.outside, qtype)}
	}
	return zoneAnswer{rcode: dns.RcodeNameError}
}

// isStranger reports whether a client of the cluster's DNS address is in the Internet, as after
// somebody has given the Service kube-dns an external address. Private addresses are never: the pods of
// another CNI have some that are not known here.
func (r *resolver) isStranger(client netip.Addr) bool {
	shared := netip.PrefixFrom(netip.AddrFrom4([4]byte{100, 64}), 10) // RFC 6598
	if client.IsPrivate() || !client.IsGlobalUnicast() || shared.Contains(client) || containsAddr(r.podRanges, client) {
		return false
	}
	_, isPod := r.zone.index.pods.getValue(client)
	return !isPod && !r.machine.hasAddress(client)
}

// machineAddresses are the addresses of this machine, as they were a moment ago.
type machineAddresses struct {
	mu   sync.Mutex // guards the fields below
	all  []netip.Addr
	read time.Time
}

func (m *machineAddresses) hasAddress(a netip.Addr) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !slices.Contains(m.all, a) && time.Since(m.read) >= time.Second {
		found, _ := net.InterfaceAddrs() // then it is asked again
		m.all, m.read = nil, time.Now()
		for _, one := range found {
			if p, err := netip.ParsePrefix(one.String()); err == nil {
				m.all = append(m.all, p.Addr())
			}
		}
	}
	return slices.Contains(m.all, a)
}

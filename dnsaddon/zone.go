package dnsaddon

import (
	"net/netip"
	"strings"

	"github.com/miekg/dns"
)

// zoneAnswer is the answer of the cluster's own zone to a question.
type zoneAnswer struct {
	rcode       int
	records     []dns.RR
	extra       []dns.RR
	cnameTarget string // of an ExternalName; "" for other services
	// serviceExists means that the name belongs to an existing service: no other
	// domain of the search path may answer it.
	serviceExists bool
}

// The supported versions of Kubernetes' DNS specification, and of KEP-1645's for the cluster set.
const (
	specVersion           = "1.1.0"
	clusterSetSpecVersion = "1.0.0"
)

// zone answers questions for the cluster's domain from an index. It has no state
// of its own and is safe for concurrent use.
type zone struct {
	domain  string // lower case, fully qualified
	ttl     uint32
	servers []netip.Addr
	index   *index
	// ofImports: it is the cluster set's, which has no names of pods' addresses.
	ofImports bool
}

// relativeName returns the part of a name before the zone, without the dot, and
// whether the name is in the zone. The name is in lower case and fully
// qualified.
func (z *zone) relativeName(name string) (rel string, ok bool) {
	if name == z.domain {
		return "", true
	}
	rel, ok = strings.CutSuffix(name, "."+z.domain)
	return rel, ok
}

func (z *zone) soaRecord() dns.RR {
	return &dns.SOA{
		Hdr: z.recordHeader(z.domain, dns.TypeSOA), Ns: "ns.dns." + z.domain, Mbox: "hostmaster." + z.domain,
		Serial: 1, Refresh: 7200, Retry: 1800, Expire: 86400, Minttl: z.ttl,
	}
}

func (z *zone) recordHeader(name string, rrtype uint16) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: rrtype, Class: dns.ClassINET, Ttl: z.ttl}
}

// lookupName answers a question. qname is the name as it was asked, with its
// spelling; rel is its part before the zone, in lower case.
func (z *zone) lookupName(qname, rel string, qtype uint16) zoneAnswer {
	if rel == "" {
		return z.answerApex(qname, qtype)
	}
	if rel == "dns-version" {
		if qtype != dns.TypeTXT {
			return zoneAnswer{}
		}
		version := specVersion
		if z.ofImports {
			version = clusterSetSpecVersion
		}
		return zoneAnswer{records: []dns.RR{&dns.TXT{Hdr: z.recordHeader(qname, dns.TypeTXT), Txt: []string{version}}}}
	}
	rest, top := cutLastLabel(rel)
	switch top {
	case "svc":
		return z.answerService(qname, rest, qtype)
	case "pod":
		if !z.ofImports {
			return z.answerPod(qname, rest, qtype)
		}
	case "dns":
		if rest == "" {
			return zoneAnswer{}
		}
		if rest == "ns" {
			return zoneAnswer{records: z.addressRecords(qname, z.servers, qtype)}
		}
	}
	return zoneAnswer{rcode: dns.RcodeNameError}
}

func (z *zone) answerApex(qname string, qtype uint16) zoneAnswer {
	switch qtype {
	case dns.TypeSOA:
		return zoneAnswer{records: []dns.RR{z.soaRecord()}}
	case dns.TypeNS:
		ns := "ns.dns." + z.domain
		extra := append(z.addressRecords(ns, z.servers, dns.TypeA), z.addressRecords(ns, z.servers, dns.TypeAAAA)...)
		return zoneAnswer{records: []dns.RR{&dns.NS{Hdr: z.recordHeader(qname, dns.TypeNS), Ns: ns}}, extra: extra}
	}
	return zoneAnswer{}
}

// cutLastLabel splits off the last label: "a.b.c" is "a.b" and "c".
func cutLastLabel(name string) (rest, last string) {
	if i := strings.LastIndexByte(name, '.'); i >= 0 {
		return name[:i], name[i+1:]
	}
	return "", name
}

// answerNamespace answers for a namespace's own name, which has no records.
func (z *zone) answerNamespace(name string) zoneAnswer {
	if z.index.hasNamespace(name) {
		return zoneAnswer{}
	}
	return zoneAnswer{rcode: dns.RcodeNameError}
}

// answerService answers for names below svc:
// [[_port.]_proto.|host.]service.namespace
func (z *zone) answerService(qname, rest string, qtype uint16) zoneAnswer {
	if rest == "" {
		return zoneAnswer{}
	}
	rest, namespace := cutLastLabel(rest)
	if rest == "" {
		return z.answerNamespace(namespace)
	}
	rest, name := cutLastLabel(rest)
	e := z.index.getService(name, namespace)
	switch {
	case e == nil:
		return zoneAnswer{rcode: dns.RcodeNameError}
	case rest == "" && e.external != "":
		return z.externalName(qname, e, qtype)
	case rest == "" && e.headless && len(e.addrs) == 0: // section 2.4.1
		return zoneAnswer{rcode: dns.RcodeNameError, serviceExists: true}
	case rest == "":
		if qtype == dns.TypeSRV {
			return z.srvRecords(qname, e, func(port) bool { return true })
		}
		return zoneAnswer{records: z.addressRecords(qname, e.addrs, qtype)}
	case strings.HasPrefix(rest, "_"):
		return z.answerServicePort(qname, rest, e, qtype)
	}
	addrs, ok := e.hosts[rest]
	if !ok {
		return zoneAnswer{rcode: dns.RcodeNameError, serviceExists: true}
	}
	if qtype == dns.TypeSRV {
		return z.srvRecords(qname, e, func(p port) bool { return p.host == rest })
	}
	return zoneAnswer{records: z.addressRecords(qname, addrs, qtype)}
}

// answerServicePort answers for _proto and _port._proto below a service.
func (z *zone) answerServicePort(qname, rest string, e *serviceRecords, qtype uint16) zoneAnswer {
	service, proto := cutLastLabel(rest)
	found := false
	for _, p := range e.ports {
		found = found || (p.proto == proto && (service == "" || p.service == service))
	}
	switch {
	case !found:
		return zoneAnswer{rcode: dns.RcodeNameError, serviceExists: true}
	case qtype != dns.TypeSRV || service == "":
		return zoneAnswer{}
	}
	return z.srvRecords(qname, e, func(p port) bool { return p.proto == proto && p.service == service })
}

// srvRecords returns the SRV records of the ports that match, with the addresses
// of their targets.
func (z *zone) srvRecords(qname string, e *serviceRecords, match func(port) bool) zoneAnswer {
	var a zoneAnswer
	base := e.name + "." + e.namespace + ".svc." + z.domain
	seen, listed := map[string]bool{}, map[port]bool{}
	for _, p := range e.ports {
		record := port{host: p.host, number: p.number} // TCP and UDP may share it, and a set has no record twice (RFC 2181)
		if !match(p) || listed[record] {
			continue
		}
		listed[record] = true
		target, addrs := base, e.addrs
		if p.host != "" {
			target, addrs = p.host+"."+base, e.hosts[p.host]
		}
		a.records = append(a.records, &dns.SRV{Hdr: z.recordHeader(qname, dns.TypeSRV), Weight: 1, Port: p.number, Target: target})
		if !seen[target] {
			seen[target] = true
			a.extra = append(a.extra, z.addressRecords(target, addrs, dns.TypeA)...)
			a.extra = append(a.extra, z.addressRecords(target, addrs, dns.TypeAAAA)...)
		}
	}
	// The specification gives each target an equal share.
	for _, rr := range a.records {
		if s, ok := rr.(*dns.SRV); ok {
			s.Weight = uint16(max(1, 100/len(a.records)))
		}
	}
	return a
}

func (z *zone) externalName(qname string, e *serviceRecords, qtype uint16) zoneAnswer {
	a := zoneAnswer{records: []dns.RR{&dns.CNAME{Hdr: z.recordHeader(qname, dns.TypeCNAME), Target: e.external}}}
	if qtype != dns.TypeCNAME {
		a.cnameTarget = e.external
	}
	return a
}

// answerPod answers for a pod's address written as a label, like
// 10-0-0-1.namespace.pod. It does not check that the pod exists.
func (z *zone) answerPod(qname, rest string, qtype uint16) zoneAnswer {
	if rest == "" {
		return zoneAnswer{}
	}
	rest, namespace := cutLastLabel(rest)
	if rest == "" {
		return z.answerNamespace(namespace)
	}
	a, ok := parseAddrLabel(rest)
	if !ok {
		return zoneAnswer{rcode: dns.RcodeNameError}
	}
	return zoneAnswer{records: z.addressRecords(qname, []netip.Addr{a}, qtype)}
}

func (z *zone) addressRecords(name string, addrs []netip.Addr, qtype uint16) []dns.RR {
	var rrs []dns.RR
	for _, a := range addrs {
		switch {
		case a.Is4() && qtype == dns.TypeA:
			rrs = append(rrs, &dns.A{Hdr: z.recordHeader(name, dns.TypeA), A: a.AsSlice()})
		case a.Is6() && qtype == dns.TypeAAAA:
			rrs = append(rrs, &dns.AAAA{Hdr: z.recordHeader(name, dns.TypeAAAA), AAAA: a.AsSlice()})
		}
	}
	return rrs
}

// answerReverse answers for a name below in-addr.arpa or ip6.arpa if the address
// belongs to the cluster.
func (z *zone) answerReverse(qname, lower string, qtype uint16) (zoneAnswer, bool) {
	addr, ok := reverseAddr(lower)
	if !ok {
		return zoneAnswer{}, false
	}
	c, ok := z.index.reverse.getValue(addr)
	if !ok {
		return zoneAnswer{}, false
	}
	if qtype != dns.TypePTR {
		return zoneAnswer{}, true
	}
	var a zoneAnswer
	for _, name := range c {
		a.records = append(a.records, &dns.PTR{Hdr: z.recordHeader(qname, dns.TypePTR), Ptr: name + z.domain})
	}
	return a, true
}

// reverseAddr returns the address that a name below arpa encodes.
func reverseAddr(name string) (netip.Addr, bool) {
	if rel, ok := strings.CutSuffix(name, ".in-addr.arpa."); ok {
		l := strings.Split(rel, ".")
		if len(l) != 4 {
			return netip.Addr{}, false
		}
		a, err := netip.ParseAddr(l[3] + "." + l[2] + "." + l[1] + "." + l[0])
		return a, err == nil
	}
	rel, ok := strings.CutSuffix(name, ".ip6.arpa.")
	if !ok || len(rel) != 63 {
		return netip.Addr{}, false
	}
	var b strings.Builder
	for i := 62; i >= 0; i -= 2 {
		b.WriteByte(rel[i])
		if n := (62 - i) / 2; n%4 == 3 && i > 0 {
			b.WriteByte(':')
		}
	}
	a, err := netip.ParseAddr(b.String())
	return a, err == nil
}

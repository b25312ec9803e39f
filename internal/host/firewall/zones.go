package firewall

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"skein.dev/skein/network/cni"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/tun"
	"skein.dev/skein/network/userspace"
)

const (
	trustedZone = "trusted"
	// richRulePrefix identifies Skein's rich rules by their priority. It is positive, so the
	// administrator's rules of the zone come first.
	richRulePrefix = `rule priority="8383" `
	// podInterfaces is firewalld's wildcard for the links of pods.
	podInterfaces = cni.LinkPrefix + "+"

	// The kinds of entries are named as in firewalld's methods.
	kindInterface, kindRichRule, kindSource = "Interface", "RichRule", "Source"
)

// entry is one item of a firewalld zone.
type entry struct{ kind, zone, value string }

func (e entry) compare(o entry) int {
	return cmp.Or(cmp.Compare(o.kind, e.kind), cmp.Compare(e.zone, o.zone), cmp.Compare(e.value, o.value))
}

// zones says which of firewalld's zones a packet is in.
type zones struct {
	standard string                         // the default zone
	active   map[string]map[string][]string // the "interfaces" and "sources" of each zone
}

func (z zones) findUplinkZone(link string) string {
	for name, bound := range z.active {
		if slices.Contains(bound["interfaces"], link) {
			return name
		}
	}
	return z.standard
}

// findSourceZone returns the zone of packets from an address, "" if their interface decides.
func (z zones) findSourceZone(a netip.Addr) string {
	for _, name := range slices.Sorted(maps.Keys(z.active)) { // the order in which firewalld tries them
		for _, source := range z.active[name]["sources"] {
			if p, err := netip.ParsePrefix(source); source == a.String() || err == nil && p.Contains(a) {
				return name
			}
		}
	}
	return ""
}

// findPodZone returns the zone of the machine's neighbors, who reach its pods without a tunnel.
func (z zones) findPodZone(own []netip.Addr, uplink string) string {
	if len(own) == 0 {
		return uplink
	}
	return cmp.Or(z.findSourceZone(own[0]), uplink)
}

// listBindings returns the interfaces and sources that are Skein's.
func (z zones) listBindings(pods []netip.Prefix) map[entry]bool {
	have := map[entry]bool{}
	for name, bound := range z.active {
		for _, link := range bound["interfaces"] {
			if link == podInterfaces || link == userspace.Link || link == tun.Link {
				have[entry{kindInterface, name, link}] = true
			}
		}
	}
	for _, p := range pods {
		if slices.Contains(z.active[trustedZone]["sources"], p.String()) {
			have[entry{kindSource, trustedZone, p.String()}] = true
		}
	}
	return have
}

// planEntries returns what firewalld must have. uplink is the zone of the machine's interface.
//
// At run time firewalld can neither match a mark nor get a new zone or policy, and forwards only
// from a zone that accepts everything, or within one zone. So the pods' ranges are trusted, and
// their links join the zone of the other members. The table of marks drops what that lets through
// in excess. Translated connections need nothing, because firewalld accepts them all.
func (z zones) planEntries(cfg Config, n needs, uplink string) map[entry]bool {
	want := map[entry]bool{}
	for _, p := range cfg.Pods {
		want[entry{kindSource, trustedZone, p.String()}] = true
		want[entry{kindInterface, trustedZone, tun.Link}] = true
		want[entry{kindInterface, z.findPodZone(cfg.Addresses, uplink), podInterfaces}] = true
		if cfg.Listens {
			want[entry{kindInterface, uplink, userspace.Link}] = true
		}
	}
	accept := func(zone, condition string, p lb.Port) {
		rule := fmt.Sprintf(`%s%sport port="%d" protocol="%s" accept`, richRulePrefix, condition, p.Number, strings.ToLower(p.Protocol.String()))
		want[entry{kindRichRule, zone, rule}] = true
	}
	for _, a := range n.members {
		if zone := cmp.Or(z.findSourceZone(a), uplink); zone != trustedZone && !slices.Contains(cfg.Addresses, a) && !containsAddress(cfg.Pods, a) {
			for _, p := range n.inside {
				accept(zone, formatAddress("source", a, a.String()), p)
			}
		}
	}
	for _, p := range cfg.DNSClients {
		for _, protocol := range []lb.Protocol{lb.TCP, lb.UDP} {
			accept(cmp.Or(z.findSourceZone(p.Addr()), uplink), formatAddress("source", p.Addr(), p.String()), lb.Port{Protocol: protocol, Number: 53})
		}
	}
	for _, zone := range []string{z.standard, uplink, z.findPodZone(cfg.Addresses, uplink)} {
		for _, p := range n.public {
			accept(zone, "", p)
		}
		if !cfg.Untranslated {
			continue
		}
		for _, f := range n.fronts {
			if port := (lb.Port{Protocol: f.Protocol, Number: f.Port}); !f.Addr.IsUnspecified() {
				accept(zone, formatAddress("destination", f.Addr, f.Addr.String()), port)
			} else if cfg.Listens {
				accept(zone, "", port)
			}
		}
	}
	return want
}

// formatAddress returns the part of a rich rule that matches an address or range of a's family.
func formatAddress(role string, a netip.Addr, text string) string {
	family := "ipv6"
	if a.Is4() {
		family = "ipv4"
	}
	return fmt.Sprintf(`family="%s" %s address="%s" `, family, role, text)
}

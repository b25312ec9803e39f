package dnsaddon

import (
	"fmt"
	"maps"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/miekg/dns"

	"skein.dev/skein/internal/userfile"
)

// corefile has the directives of a CoreDNS configuration that are supported
// here.
type corefile struct {
	upstream  []netip.AddrPort // empty: the machine's resolvers
	stubs     []stubDomain
	hosts     map[string][]netip.Addr // lower case, fully qualified
	hostNames map[netip.Addr][]string // for reverse lookups
	rewrites  []rewrite
	maxTTLs   []maxTTL
	// externalDomains have the addresses of Services outside of the cluster: CoreDNS's k8s_external.
	externalDomains []string
}

func (c *corefile) isBelowExternalDomain(name string) bool {
	return c != nil && slices.ContainsFunc(c.externalDomains, func(domain string) bool { return dns.IsSubDomain(domain, name) })
}

// configFile is a key of one of the two ConfigMaps.
type configFile struct{ configMap, key string }

// corefileReader makes a corefile of the files of both ConfigMaps. It does no I/O.
type corefileReader struct {
	files  map[configFile]string
	domain string       // the cluster's
	own    []netip.Addr // of the cluster DNS

	result    corefile
	remarks   map[string][]string // by ConfigMap: what is not carried out, as sentences for people
	file      configFile          // that is being read
	used      map[configFile]bool
	forwarded map[string]bool // the zones that have their "forward"
	toMachine []func()        // remarks that hold if the machine's resolvers are not the default ones
}

// readFiles reads them in the order in which k3s's Corefile has them count: the keys *.override, which are lines
// of the block for all names; the Corefile; the keys *.server, which are further blocks. Unlike there they count
// without an "import", for a cluster has no Corefile until somebody writes one.
func (r *corefileReader) readFiles() (*corefile, map[string][]string) {
	r.result = corefile{hosts: map[string][]netip.Addr{}, hostNames: map[netip.Addr][]string{}}
	r.remarks, r.used, r.forwarded = map[string][]string{}, map[configFile]bool{}, map[string]bool{}
	for _, f := range r.listCustomFiles(".override") {
		r.readDirectives([]string{"."}, r.openFile(f))
	}
	for _, f := range append([]configFile{{configName, configKey}}, r.listCustomFiles(".server")...) {
		for _, block := range r.openFile(f) {
			r.readServerBlock(block)
		}
	}
	for _, f := range r.listCustomFiles("") {
		if !r.used[f] {
			r.remarks[customName] = append(r.remarks[customName], f.key+" is ignored: a key must end in .server or .override")
		}
	}
	if len(r.result.upstream) > 0 {
		for _, remark := range r.toMachine {
			remark()
		}
	}
	// Of several that hold a name, the longest domain is the most specific.
	slices.SortStableFunc(r.result.stubs, func(a, b stubDomain) int { return len(b.domain) - len(a.domain) })
	slices.SortStableFunc(r.result.maxTTLs, func(a, b maxTTL) int { return len(b.zone) - len(a.zone) })
	return &r.result, r.remarks
}

// listCustomFiles returns the keys of coredns-custom with an extension, sorted; all if that is empty.
func (r *corefileReader) listCustomFiles(extension string) []configFile {
	all := slices.SortedFunc(maps.Keys(r.files), func(a, b configFile) int { return strings.Compare(a.key, b.key) })
	return slices.DeleteFunc(all, func(f configFile) bool {
		return f.configMap != customName || extension != "" && !userfile.HasExtension(f.key, extension)
	})
}

// openFile makes f the file that is being read, and returns its directives.
func (r *corefileReader) openFile(f configFile) []directive {
	r.file, r.used[f] = f, true
	blocks, err := parseBlocks(r.files[f])
	if err == nil {
		return blocks
	}
	r.remarks[f.configMap] = append(r.remarks[f.configMap], fmt.Sprintf("%s, %v, so only the valid part is used", f.key, err))
	return liftServerBlocks(blocks)
}

func (r *corefileReader) addRemark(d directive, format string, args ...any) {
	r.remarks[r.file.configMap] = append(r.remarks[r.file.configMap], fmt.Sprintf("%s, line %d: %s", r.file.key, d.line, fmt.Sprintf(format, args...)))
}

func (r *corefileReader) readServerBlock(block directive) {
	if block.words[0] == "import" {
		r.readImport(block)
		return
	}
	if len(block.block) == 0 {
		r.addRemark(block, "%q has no effect: it is not a server block with directives between { and }", strings.Join(block.words, " "))
		return
	}
	var zones []string
	for _, word := range block.words {
		its, port := parseZones(word)
		switch {
		case len(its) == 0:
			r.addRemark(block, "%q is not a valid domain", word)
		case port != 53 && r.file.configMap == customName: // beside the block for port 53, whose names it must not take
			r.addRemark(block, "%q is ignored: only port 53 is served", word)
			continue
		case port != 53:
			r.addRemark(block, "%q is served on port 53", word)
		}
		zones = append(zones, its...)
	}
	if len(zones) > 0 {
		r.readDirectives(zones, block.block)
	}
}

// listIgnoredPlugins returns the plugins without effect here: they do what is done
// in any case, or concern the CoreDNS process.
func listIgnoredPlugins() []string {
	return []string{
		"autopath", "bind", "bufsize", "debug", "errors", "health", "lameduck", "loadbalance", "loop", "minimal", "pprof", "prometheus", "ready", "reload", "trace",
	}
}

// readDirectives reads those of a server block for these zones.
func (r *corefileReader) readDirectives(zones []string, all []directive) {
	for _, d := range all {
		switch name := d.words[0]; name {
		case "forward":
			r.readForward(zones, d)
		case "hosts":
			r.readHosts(d)
		case "k8s_external":
			r.readExternal(zones, d)
		case "rewrite":
			r.readRewrite(zones, d)
		case "cache":
			r.readCache(zones, d)
		case "kubernetes":
			r.readKubernetes(d)
		case "import":
			r.readImport(d)
		default:
			if !slices.Contains(listIgnoredPlugins(), name) {
				r.addRemark(d, "%q is not supported", name)
			}
		}
	}
}

// checkOptions remarks on the lines of d's block that begin with none of the harmless words.
func (r *corefileReader) checkOptions(d directive, harmless ...string) {
	for _, o := range d.block {
		line := strings.Join(o.words, " ")
		if !slices.ContainsFunc(harmless, func(words string) bool { return strings.HasPrefix(line+" ", words+" ") }) {
			r.addRemark(o, "the option %q of %s is not supported", line, d.words[0])
		}
	}
}

// readZones returns the names of a server block's zones that the words select; all without words.
func (r *corefileReader) readZones(d directive, ofBlock, words []string) (zones []string) {
	if len(words) == 0 {
		return ofBlock
	}
	for _, word := range words {
		named, _ := parseZones(word)
		before := len(zones)
		for _, zone := range named {
			if isInZones(zone, ofBlock) {
				zones = append(zones, zone)
				continue
			}
			zones = append(zones, slices.DeleteFunc(slices.Clone(ofBlock), func(own string) bool { return !isSubdomain(own, zone) })...)
		}
		if len(zones) == before {
			r.addRemark(d, "%s for %q has no effect: that domain is not part of its server block", d.words[0], word)
		}
	}
	return zones
}

// readImport passes the imports of coredns-custom, as k3s and AKS write them: its keys are read in any case.
func (r *corefileReader) readImport(d directive) {
	if pattern := d.words[len(d.words)-1]; path.Base(path.Dir(pattern)) != "custom" || !userfile.HasExtension(pattern, ".server", ".override") {
		r.addRemark(d, "import of %q is not supported: paste its contents here", pattern)
	}
}

// readForward reads "forward ZONE SERVER...". As in CoreDNS the first one for a zone counts.
func (r *corefileReader) readForward(zones []string, d directive) {
	if len(d.words) < 3 {
		r.addRemark(d, "forward needs a domain and servers")
		return
	}
	var servers []netip.AddrPort
	for _, s := range d.words[2:] {
		at, err := parseServerAddress(s)
		switch {
		case s == "/etc/resolv.conf": // the machine's resolvers, as without a configuration
		case err != nil:
			r.addRemark(d, "forward to %q is not supported: use an IP address", s)
		case slices.Contains(r.own, at.Addr()):
			r.addRemark(d, "forward to %s is ignored: that is the cluster DNS itself", s)
		default:
			servers = append(servers, at)
		}
	}
	if len(servers) == 0 && !slices.Contains(d.words, "/etc/resolv.conf") {
		return
	}
	r.checkOptions(d, "max_concurrent", "max_fails", "expire", "health_check", "prefer_udp", "policy random", "policy round_robin")
	for _, zone := range r.readZones(d, zones, d.words[1:2]) {
		switch {
		case r.forwarded[zone]:
			if len(servers) > 0 {
				r.addRemark(d, "forward has no effect for %q: an earlier forward already covers that domain", zone)
			}
		case zone == ".":
			r.result.upstream = servers
		case len(servers) > 0:
			r.result.stubs = append(r.result.stubs, stubDomain{zone, &upstreamServers{addrs: servers}})
		default:
			file := r.file
			r.toMachine = append(r.toMachine, func() {
				r.file = file
				r.addRemark(d, `%q goes to the servers of "forward .", not to the machine's resolvers: list IP addresses instead`, zone)
			})
		}
		r.forwarded[zone] = true
	}
}

// readExternal reads "k8s_external DOMAIN..."; without any they are those of the server block.
func (r *corefileReader) readExternal(zones []string, d directive) {
	switch zones = r.readZones(d, zones, d.words[1:]); {
	case slices.Contains(zones, "."):
		r.addRemark(d, "k8s_external needs a domain")
	case len(d.block) > 0: // with "fallthrough" the domain has other names, which must not be denied
		r.addRemark(d, "k8s_external is ignored: its option %q is not supported", d.block[0].words[0])
	default:
		r.result.externalDomains = append(r.result.externalDomains, zones...)
	}
}

// readHosts reads the lines "address name..." of the block, and of the key that CoreDNS's pod would have as the
// file. Other names are looked up as with "fallthrough".
func (r *corefileReader) readHosts(d directive) {
	lines := d.block
	if len(d.words) > 1 {
		dir, key := path.Split(d.words[1])
		f := configFile{map[string]string{"/etc/coredns/": configName, "/etc/coredns/custom/": customName, "custom/": customName}[dir], key}
		if text, found := r.files[f]; found {
			inFile, _ := parseBlocks(text) // it has no blocks
			for _, l := range inFile {
				lines = append(lines, directive{line: d.line, words: l.words})
			}
			r.used[f] = true
		} else if dir != "" {
			r.addRemark(d, "hosts from the file %s is not supported: put the entries in the block", d.words[1])
		}
	}
	reverse := !slices.ContainsFunc(lines, func(l directive) bool { return l.words[0] == "no_reverse" })
	for _, l := range lines {
		a, err := netip.ParseAddr(l.words[0])
		if err != nil {
			if !slices.Contains([]string{"fallthrough", "ttl", "no_reverse", "reload"}, l.words[0]) {
				r.addRemark(l, "hosts: %q is not an IP address", l.words[0])
			}
			continue
		}
		for _, name := range l.words[1:] {
			name, a = strings.ToLower(dns.Fqdn(name)), a.Unmap()
			if _, ok := dns.IsDomainName(name); !ok || isSubdomain(name, r.domain) || strings.Contains(name, "*") {
				r.addRemark(l, "hosts: %q has no effect: it must be a single name outside the cluster domain", name)
			} else if r.result.hosts[name] = append(r.result.hosts[name], a); reverse {
				r.result.hostNames[a] = append(r.result.hostNames[a], name)
			}
		}
	}
}

// readRewrite reads a rewrite of one line, or with its words in a block.
func (r *corefileReader) readRewrite(zones []string, d directive) {
	args := slices.Clone(d.words[1:])
	for _, l := range d.block {
		args = append(args, l.words...)
	}
	if rule, err := parseRewrite(zones, args); err != nil {
		r.addRemark(d, "%v", err)
	} else {
		r.result.rewrites = append(r.result.rewrites, rule)
	}
}

// readCache reads "cache SECONDS ZONE...", of which each part may be missing.
func (r *corefileReader) readCache(zones []string, d directive) {
	args, seconds := d.words[1:], uint64(maxPositiveTTL.Seconds())
	if len(args) > 0 {
		if n, err := strconv.ParseUint(args[0], 10, 31); err == nil {
			args, seconds = args[1:], n
		}
	}
	for _, zone := range r.readZones(d, zones, args) {
		r.result.maxTTLs = append(r.result.maxTTLs, maxTTL{zone, uint32(seconds)})
	}
	own := strings.TrimSuffix(r.domain, ".") // its names are never cached
	r.checkOptions(d, "prefetch", "serve_stale", "disable success "+own, "disable denial "+own)
}

// readKubernetes remarks on what differs from how the cluster's names are answered in any case.
func (r *corefileReader) readKubernetes(d directive) {
	for _, word := range d.words[1:] {
		if zones, _ := parseZones(word); len(zones) == 0 || !isInZones(zones[0], []string{"arpa."}) && zones[0] != r.domain {
			r.addRemark(d, "kubernetes for %q has no effect: the cluster's domain is %s", word, strings.TrimSuffix(r.domain, "."))
		}
	}
	r.checkOptions(d, "pods insecure", "fallthrough", "ttl", "upstream")
}

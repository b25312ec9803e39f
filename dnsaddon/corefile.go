package dnsaddon

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/miekg/dns"
)

// corefile has the directives of a CoreDNS configuration that are supported
// here.
type corefile struct {
	upstream []netip.AddrPort // empty: the machine's resolvers
	stubs    []stubDomain
	hosts    map[string][]netip.Addr // lower case, fully qualified
	rewrites []rewrite
	// externalDomains have the addresses of Services outside of the cluster: CoreDNS's k8s_external.
	externalDomains []string
}

// ignoredPlugins returns the plugins without effect here: they do what is done
// in any case, or concern the CoreDNS process.
func ignoredPlugins() []string {
	return []string{
		"autopath", "bind", "bufsize", "cache", "debug", "errors", "health", "kubernetes", "lameduck", "loadbalance", "log", "loop", "minimal",
		"pprof", "prometheus", "ready", "reload", "trace",
	}
}

// readCorefile parses the blocks "forward", "hosts", "k8s_external" and "rewrite" of
// a CoreDNS configuration, for all names and for single domains. It returns what is not
// supported as sentences for people.
func readCorefile(text string) (c corefile, unknown []string) {
	c.hosts = map[string][]netip.Addr{}
	blocks, unclosed := parseBlocks(text)
	for _, head := range unclosed {
		unknown = append(unknown, fmt.Sprintf(`line %d: the block is left out: it has no line with "}"`, head.line))
	}
	for _, block := range blocks {
		domains := serverDomains(block.words)
		if len(domains) == 0 {
			unknown = append(unknown, fmt.Sprintf("line %d: %q is no domain", block.line, strings.Join(block.words, " ")))
			continue
		}
		for _, d := range block.block {
			if why := c.readDirective(domains, d); why != "" {
				unknown = append(unknown, fmt.Sprintf("line %d: %s", d.line, why))
			}
		}
	}
	// Of several that hold a name, the longest domain is the most specific.
	slices.SortStableFunc(c.stubs, func(a, b stubDomain) int { return len(b.domain) - len(a.domain) })
	return c, unknown
}

// readDirective reads a directive of a server block. It returns why it is not
// supported, or "".
func (c *corefile) readDirective(domains []string, d directive) string {
	switch name, args := d.words[0], d.words[1:]; {
	case slices.Contains(ignoredPlugins(), name):
	case name == "forward":
		return c.readForward(domains, args, d.block)
	case name == "hosts":
		return c.readHosts(args, d.block)
	case name == "k8s_external":
		return c.readExternal(domains, args, d.block)
	case name == "rewrite" && len(d.block) == 0:
		return c.readRewrite(args)
	default:
		return fmt.Sprintf("%q is not supported", name)
	}
	return ""
}

func (c *corefile) readForward(domains, args []string, options []directive) string {
	if len(args) < 2 {
		return "forward needs a domain and servers"
	}
	var servers []netip.AddrPort
	for _, s := range args[1:] {
		if s == "/etc/resolv.conf" && args[0] == "." && slices.Contains(domains, ".") {
			continue // the machine's resolvers, as without a configuration
		}
		at, err := parseServerAddress(s)
		if err != nil {
			return fmt.Sprintf("forward to %q is not supported: name an IP address", s)
		}
		servers = append(servers, at)
	}
	if args[0] != "." {
		domains = []string{strings.ToLower(dns.Fqdn(args[0]))}
	}
	for _, domain := range domains {
		switch {
		case domain == ".":
			c.upstream = servers
		case len(servers) > 0:
			c.stubs = append(c.stubs, stubDomain{domain, &upstreamServers{addrs: servers}})
		}
	}
	for _, o := range options {
		if slices.Contains([]string{"except", "tls", "tls_servername"}, o.words[0]) {
			return fmt.Sprintf("forward's option %q is not supported", o.words[0])
		}
	}
	return ""
}

// readExternal reads "k8s_external DOMAIN..."; without any they are those of the server block.
func (c *corefile) readExternal(domains, args []string, options []directive) string {
	if len(args) > 0 {
		domains = serverDomains(args)
	}
	if len(domains) == 0 || slices.Contains(domains, ".") {
		return "k8s_external needs a domain"
	}
	if len(options) > 0 { // with "fallthrough" the domain has other names, which must not be denied
		return fmt.Sprintf("k8s_external is left out: its option %q is not supported", options[0].words[0])
	}
	c.externalDomains = append(c.externalDomains, domains...)
	return ""
}

func (c *corefile) isBelowExternalDomain(name string) bool {
	return c != nil && slices.ContainsFunc(c.externalDomains, func(domain string) bool { return dns.IsSubDomain(domain, name) })
}

// parseServerAddress reads "address" and "address:port", with dns:// before it or not.
func parseServerAddress(s string) (netip.AddrPort, error) {
	s = strings.TrimPrefix(s, "dns://")
	if a, err := netip.ParseAddr(strings.Trim(s, "[]")); err == nil {
		return netip.AddrPortFrom(a, 53), nil
	}
	return netip.ParseAddrPort(s)
}

// readHosts reads the lines "address name..." of the block. Other names are
// looked up as with "fallthrough".
func (c *corefile) readHosts(args []string, lines []directive) string {
	if len(args) > 0 && strings.HasPrefix(args[0], "/") {
		return fmt.Sprintf("hosts from the file %s is not supported: write the lines into the block", args[0])
	}
	var problems []string
	for _, l := range lines {
		a, err := netip.ParseAddr(l.words[0])
		switch {
		case err == nil:
			for _, name := range l.words[1:] {
				name = strings.ToLower(dns.Fqdn(name))
				c.hosts[name] = append(c.hosts[name], a.Unmap())
			}
		case !slices.Contains([]string{"fallthrough", "ttl", "no_reverse", "reload"}, l.words[0]):
			problems = append(problems, fmt.Sprintf("hosts: %q is no address", l.words[0]))
		}
	}
	return strings.Join(problems, ", ")
}

// rewrite replaces a name by another.
type rewrite struct {
	kind     string // exact, prefix, suffix, substring or regex
	from, to string
	pattern  *regexp.Regexp
}

func (c *corefile) readRewrite(args []string) string {
	if len(args) > 0 && (args[0] == "stop" || args[0] == "continue") {
		args = args[1:]
	}
	if len(args) < 3 || args[0] != "name" {
		return fmt.Sprintf("rewrite %s is not supported: only names are rewritten", strings.Join(args, " "))
	}
	r := rewrite{kind: "exact"}
	if slices.Contains([]string{"exact", "prefix", "suffix", "substring", "regex"}, args[1]) {
		r.kind, args = args[1], args[1:]
	}
	if len(args) < 3 {
		return "rewrite name needs what to replace and by what"
	}
	r.from, r.to = args[1], args[2]
	switch r.kind {
	case "exact", "suffix":
		r.from, r.to = strings.ToLower(dns.Fqdn(r.from)), strings.ToLower(dns.Fqdn(r.to))
	case "regex":
		p, err := regexp.Compile(r.from)
		if err != nil {
			return fmt.Sprintf("rewrite: %v", err)
		}
		r.pattern = p
	}
	c.rewrites = append(c.rewrites, r)
	return ""
}

// rewriteName returns the name to look up in place of name.
func (r rewrite) rewriteName(name string) (string, bool) {
	switch r.kind {
	case "exact":
		return r.to, name == r.from
	case "prefix":
		rest, ok := strings.CutPrefix(name, r.from)
		return r.to + rest, ok
	case "suffix":
		rest, ok := strings.CutSuffix(name, r.from)
		return rest + r.to, ok
	case "substring":
		return strings.ReplaceAll(name, r.from, r.to), strings.Contains(name, r.from)
	}
	groups := r.pattern.FindStringSubmatch(name)
	if groups == nil {
		return "", false
	}
	to := r.to
	for i, g := range groups {
		to = strings.ReplaceAll(to, "{"+strconv.Itoa(i)+"}", g)
	}
	return strings.ToLower(dns.Fqdn(to)), true
}

// rewriteName returns the name to look up in place of a lower-case one. Only the
// first rewrite that matches applies.
func (c *corefile) rewriteName(name string) (string, bool) {
	if c == nil {
		return name, false
	}
	for _, r := range c.rewrites {
		if to, ok := r.rewriteName(name); ok && to != name {
			return to, true
		}
	}
	return name, false
}

// directive is a line of a Corefile with its block.
type directive struct {
	line  int
	words []string
	block []directive
}

// parseBlocks reads the lines of a Corefile; a "#" begins a comment, and "{"
// at the end of a line a block. It also returns the heads of the blocks that the text ends in.
func parseBlocks(text string) (blocks, unclosed []directive) {
	open := [][]directive{nil}
	var heads []directive
	for i, l := range strings.Split(text, "\n") {
		if at := strings.Index(l, "#"); at >= 0 {
			l = l[:at]
		}
		words := strings.Fields(l)
		if len(words) == 0 {
			continue
		}
		last := len(words) - 1
		switch {
		case words[0] == "}":
			if len(heads) > 0 {
				head := heads[len(heads)-1]
				head.block = open[len(open)-1]
				heads, open = heads[:len(heads)-1], open[:len(open)-1]
				open[len(open)-1] = append(open[len(open)-1], head)
			}
		case words[last] == "{" && last > 0:
			heads, open = append(heads, directive{line: i + 1, words: words[:last]}), append(open, nil)
		default:
			open[len(open)-1] = append(open[len(open)-1], directive{line: i + 1, words: words})
		}
	}
	return open[0], heads
}

// serverDomains returns the domains that a server block is for, as in ".:53" or
// "corp.example:53 other.example".
func serverDomains(words []string) []string {
	var out []string
	for _, w := range words {
		w = strings.TrimPrefix(strings.TrimSuffix(w, ","), "dns://")
		if host, port, ok := strings.Cut(w, ":"); ok {
			if _, err := strconv.ParseUint(port, 10, 16); err != nil {
				continue
			}
			w = host
		}
		if w == "" {
			w = "."
		}
		if _, ok := dns.IsDomainName(w); ok {
			out = append(out, strings.ToLower(dns.Fqdn(w)))
		}
	}
	return out
}

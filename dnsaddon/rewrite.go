package dnsaddon

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/miekg/dns"
)

// rewrite replaces a name by another.
type rewrite struct {
	zones     []string // of its server block: it holds for no other names
	kind      string   // exact, prefix, suffix, substring or regex
	from, to  string
	pattern   *regexp.Regexp
	continues bool // later rewrites apply to its result
}

// parseRewrite reads the words after "rewrite". Those on answers need no reading: an answer always has the name that was asked.
func parseRewrite(zones, args []string) (rewrite, error) {
	r := rewrite{zones: zones, kind: "exact"}
	if len(args) > 0 && (args[0] == "stop" || args[0] == "continue") {
		r.continues, args = args[0] == "continue", args[1:]
	}
	if len(args) == 0 || args[0] != "name" {
		return r, fmt.Errorf("rewrite %s is not supported: only names are rewritten", strings.Join(args, " "))
	}
	if args = args[1:]; len(args) > 0 && slices.Contains([]string{"exact", "prefix", "suffix", "substring", "regex"}, args[0]) {
		r.kind, args = args[0], args[1:]
	}
	if len(args) < 2 {
		return r, errors.New("rewrite name needs a name and its replacement")
	}
	r.from, r.to = strings.ToLower(args[0]), strings.ToLower(args[1])
	var err error
	switch r.kind {
	case "exact", "suffix":
		r.from, r.to = dns.Fqdn(r.from), dns.Fqdn(r.to)
	case "regex":
		if r.pattern, err = regexp.Compile(args[0]); err != nil {
			err = fmt.Errorf("rewrite: %w", err)
		}
	}
	return r, err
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

// rewriteName returns the name to look up in place of a lower-case one. The first rewrite that matches is the
// last that applies, unless it says "continue".
func (c *corefile) rewriteName(asked string) (name string, changed bool) {
	if name = asked; c == nil {
		return name, false
	}
	for _, r := range c.rewrites {
		if !isInZones(asked, r.zones) {
			continue
		}
		if to, ok := r.rewriteName(name); ok {
			if name = to; !r.continues || len(name) > maxNameLength {
				break
			}
		}
	}
	return name, name != asked
}

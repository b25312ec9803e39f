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

// directive is a line of a Corefile with its block.
type directive struct {
	line  int
	words []string // at least one
	block []directive
}

// maxDepth bounds the blocks within each other. No plugin has more than three.
const maxDepth = 16

// parseBlocks reads a Corefile: a "#" begins a comment, quotes make one word, and the words "{" and "}" enclose
// the block of the directive before them. If these do not match, the error says where, and the blocks
// are those that the text has if all are closed at its end.
func parseBlocks(text string) (blocks []directive, err error) {
	open := []directive{{}} // the file, and the heads of its blocks that are not closed yet
	closeBlock := func() {
		last := len(open) - 1
		open[last-1].block, open = append(open[last-1].block, open[last]), open[:last]
	}
	words := regexp.MustCompile(`"(?:[^"\\]|\\.)*"|#.*|[^\s#]+`)
	for i, line := range strings.Split(text, "\n") {
		continues := false // the next word is of the last directive
		for _, word := range words.FindAllString(line, -1) {
			in := &open[len(open)-1]
			last := len(in.block) - 1
			switch {
			case word[0] == '#':
			case word == "{" && last >= 0 && len(open) <= maxDepth:
				head := in.block[last]
				in.block = in.block[:last]
				open, continues = append(open, head), false
			case word == "}" && len(open) > 1:
				closeBlock()
				continues = false
			case word == "{" || word == "}":
				if err == nil {
					err = fmt.Errorf("line %d: unexpected %q", i+1, word)
				}
			case continues:
				in.block[last].words = append(in.block[last].words, unquote(word))
			default:
				in.block, continues = append(in.block, directive{line: i + 1, words: []string{unquote(word)}}), true
			}
		}
	}
	if len(open) > 1 && err == nil {
		err = fmt.Errorf(`line %d: the block has no "}"`, open[1].line)
	}
	for len(open) > 1 {
		closeBlock()
	}
	return open[0].block, err
}

func unquote(word string) string {
	if len(word) > 1 && word[0] == '"' && word[len(word)-1] == '"' {
		return strings.ReplaceAll(word[1:len(word)-1], `\"`, `"`)
	}
	return word
}

// liftServerBlocks undoes what a missing "}" does: the server blocks after it end up within the one before.
// No plugin has a dot in its name.
func liftServerBlocks(blocks []directive) (out []directive) {
	for _, b := range blocks {
		isServer := func(d directive) bool { return len(d.block) > 0 && strings.Contains(d.words[0], ".") }
		within := slices.DeleteFunc(slices.Clone(b.block), func(d directive) bool { return !isServer(d) })
		b.block = slices.DeleteFunc(b.block, isServer)
		out = append(append(out, b), liftServerBlocks(within)...)
	}
	return out
}

// parseZones returns the zones, in lower case and fully qualified, that a word like ".:53", "corp.example" or
// "10.9.0.0/16" stands for; none if it is no zone. port is 53 if the word has none.
func parseZones(word string) (zones []string, port int) {
	word, port = strings.TrimPrefix(strings.TrimSuffix(word, ","), "dns://"), 53
	if at := strings.LastIndex(word, ":"); at >= 0 {
		if n, err := strconv.ParseUint(word[at+1:], 10, 16); err == nil {
			word, port = word[:at], int(n)
		}
	}
	if p, err := netip.ParsePrefix(word); err == nil {
		return listReverseZones(p.Masked()), port
	}
	zone := strings.ToLower(dns.Fqdn(word))
	if _, ok := dns.IsDomainName(zone); !ok || strings.ContainsAny(zone, ":/(){}*") {
		return nil, port
	}
	return []string{zone}, port
}

// listReverseZones returns the zones below arpa that have the addresses of a prefix: several if it ends within a label.
func listReverseZones(p netip.Prefix) (zones []string) {
	bits, base, top := 4, 16, "ip6.arpa."
	var digits []int
	for _, b := range p.Addr().AsSlice() {
		if p.Addr().Is4() {
			bits, base, top, digits = 8, 10, "in-addr.arpa.", append(digits, int(b))
		} else {
			digits = append(digits, int(b>>4), int(b&0xf))
		}
	}
	whole := p.Bits() / bits
	for _, d := range digits[:whole] {
		top = strconv.FormatInt(int64(d), base) + "." + top
	}
	if p.Bits()%bits == 0 {
		return []string{top}
	}
	for i := range 1 << (bits - p.Bits()%bits) {
		zones = append(zones, strconv.FormatInt(int64(digits[whole]+i), base)+"."+top)
	}
	return zones
}

// parseServerAddress reads "address" and "address:port", with dns:// before it or not.
func parseServerAddress(s string) (netip.AddrPort, error) {
	s = strings.TrimPrefix(s, "dns://")
	if a, err := netip.ParseAddr(strings.Trim(s, "[]")); err == nil {
		return netip.AddrPortFrom(a, 53), nil
	}
	return netip.ParseAddrPort(s)
}

func isInZones(name string, zones []string) bool {
	return slices.ContainsFunc(zones, func(zone string) bool { return isSubdomain(name, zone) })
}

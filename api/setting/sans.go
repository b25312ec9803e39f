package setting

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"unicode"

	"k8s.io/apimachinery/pkg/util/validation"

	"skein.dev/skein/api/store"
)

// TLSSAN lists further names and addresses for the certificate of the API, or is None.
const TLSSAN = "tls-san"

// MaxSANs is the most that [TLSSAN] may list: every client gets all of them in each handshake.
const MaxSANs = 64

// SANs are subject alternative names: DNS names, which may begin with "*.", and IP addresses.
// [ParseSANs] returns each once, in its canonical spelling.
type SANs []string

// ParseSANs reads a value of the setting [TLSSAN]: entries between commas, or [None].
func ParseSANs(value string) (SANs, error) {
	if value == None {
		return nil, nil
	}
	var all SANs
	for _, text := range strings.FieldsFunc(value, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) {
		san, err := parseSAN(text)
		if err != nil {
			return nil, err
		}
		if all = all.With(SANs{san}); len(all) > MaxSANs {
			return nil, fmt.Errorf("want at most %d names and addresses; a wildcard such as *.example.com counts as one", MaxSANs)
		}
	}
	if len(all) == 0 { // an empty shell variable must not clear the list
		return nil, errors.New("want a comma-separated list of DNS names and IP addresses, or none")
	}
	return all, nil
}

func parseSAN(text string) (string, error) {
	bare := text
	if strings.HasPrefix(text, "[") && strings.HasSuffix(text, "]") {
		bare = text[1 : len(text)-1]
	}
	if a, err := netip.ParseAddr(bare); err == nil {
		if a.Zone() != "" || a.Unmap().IsUnspecified() || a.IsMulticast() {
			return "", fmt.Errorf("%s cannot be in a certificate: give the address that clients connect to, without a zone", text)
		}
		return a.Unmap().String(), nil
	}
	if u, err := url.Parse(text); err == nil && u.Hostname() != "" {
		return "", fmt.Errorf("%s is a URL: give only its host, %s", text, u.Hostname())
	}
	if _, err := netip.ParsePrefix(text); err == nil {
		return "", fmt.Errorf("%s is a range: a certificate can have only single addresses", text)
	}
	if host, _, err := net.SplitHostPort(text); err == nil && host != "" {
		return "", fmt.Errorf("%s has a port: give only %s, which is valid for all ports", text, host)
	}
	name := strings.TrimSuffix(strings.ToLower(text), ".")
	return name, checkDNSName(name)
}

func checkDNSName(name string) error {
	rest, isWildcard := strings.CutPrefix(name, "*.")
	labels := strings.Split(rest, ".")
	switch {
	case name == None:
		return errors.New("none cannot be combined with other entries")
	case strings.Contains(rest, "*") || isWildcard && len(labels) < 2:
		return fmt.Errorf("%s is not a valid wildcard: want one like *.example.com", name)
	case strings.ContainsFunc(name, func(r rune) bool { return r > unicode.MaxASCII }):
		return fmt.Errorf("%s is not ASCII: use its Punycode form (xn--...)", name)
	case len(name) > validation.DNS1123SubdomainMaxLength,
		slices.ContainsFunc(labels, func(l string) bool { return len(validation.IsDNS1123Label(l)) > 0 }),
		strings.Trim(labels[len(labels)-1], "0123456789") == "": // a mistyped address
		return fmt.Errorf("%s is neither a DNS name nor an IP address", name)
	}
	return nil
}

// FindSANs returns the value of the setting [TLSSAN] in v.
func FindSANs(v store.View) SANs {
	all, _ := ParseSANs(Find(v, TLSSAN)) // Find has checked it
	return all
}

// String returns s as a value of the setting.
func (s SANs) String() string {
	if len(s) == 0 {
		return None
	}
	return strings.Join(s, ",")
}

// With returns s, followed by those of more that it lacks.
func (s SANs) With(more SANs) SANs { return slices.Concat(s, more.Without(s)) }

// Without returns the entries of s that others does not have.
func (s SANs) Without(others SANs) SANs {
	return slices.DeleteFunc(slices.Clone(s), func(san string) bool { return slices.Contains(others, san) })
}

// Match returns the entry by which a client would accept a certificate for host, a name or an address.
func (s SANs) Match(host string) (san string, ok bool) {
	host, wildcard := strings.TrimSuffix(strings.ToLower(host), "."), ""
	if a, err := netip.ParseAddr(host); err == nil {
		host = a.Unmap().String()
	} else if _, parent, ok := strings.Cut(host, "."); ok {
		wildcard = "*." + parent
	}
	if i := slices.IndexFunc(s, func(san string) bool { return san == host || san == wildcard }); i >= 0 {
		return s[i], true
	}
	return "", false
}

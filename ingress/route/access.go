package route

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Access says who may send requests. Its zero value lets everybody in.
type Access struct {
	// Closed says why nobody is let in: what the Ingress asks for cannot be checked.
	Closed string
	// Allowed are the addresses of clients; nil: all.
	Allowed []netip.Prefix
	Denied  []netip.Prefix
	// Users names the Secret with users and the hashes of their passwords; empty: none are asked
	// for. It has them in the key "auth", a line each, or as its keys if UsersAreKeys.
	Users        types.NamespacedName
	UsersAreKeys bool
	// Realm is shown to who is asked for a password.
	Realm string
}

// listGuards returns the annotations that keep clients out and are not carried out: an Ingress that
// has one would stand open.
func listGuards() []string {
	return []string{"auth-url", "auth-tls-secret"}
}

// readAccess reads the annotations by which an Ingress keeps clients out. What cannot be read
// keeps out everybody.
func readAccess(i *networkingv1.Ingress) Access {
	get := func(name string) string { return strings.TrimSpace(i.Annotations[annotationPrefix+name]) }
	a := Access{Realm: cmp.Or(get("auth-realm"), "Authentication Required"), UsersAreKeys: get("auth-secret-type") == "auth-map"}
	for _, name := range listGuards() {
		if get(name) != "" {
			a.Closed = "annotation " + annotationPrefix + name + " is not carried out here"
		}
	}
	for _, list := range []struct {
		name string
		to   *[]netip.Prefix
	}{{"whitelist-source-range", &a.Allowed}, {"allowlist-source-range", &a.Allowed}, {"denylist-source-range", &a.Denied}} {
		ranges, err := readRanges(get(list.name))
		if err != nil {
			a.Closed = fmt.Sprintf("annotation %s%s: %v", annotationPrefix, list.name, err)
		}
		*list.to = append(*list.to, ranges...)
	}
	switch kind, secret := get("auth-type"), get("auth-secret"); {
	case kind == "":
	case kind != "basic":
		a.Closed = "auth-type " + kind + " is not carried out here"
	case secret == "":
		a.Closed = "auth-type needs auth-secret"
	default:
		namespace, name, both := strings.Cut(secret, "/")
		if !both {
			namespace, name = i.Namespace, secret
		}
		if namespace == i.Namespace {
			a.Users = types.NamespacedName{Namespace: namespace, Name: name}
		} else { // it is not even named: the data plane would get it
			a.Closed = "auth-secret is in another namespace"
		}
	}
	return a
}

// readRanges reads addresses and ranges with commas between them.
func readRanges(text string) (out []netip.Prefix, err error) {
	for one := range strings.SplitSeq(text, ",") {
		if one = strings.TrimSpace(one); one == "" {
			continue
		}
		p, err := netip.ParsePrefix(one)
		if addr, single := netip.ParseAddr(one); single == nil {
			p, err = addr.Prefix(addr.BitLen())
		}
		if err != nil {
			return nil, fmt.Errorf("read range %q: %w", one, err)
		}
		out = append(out, p.Masked())
	}
	return out, nil
}

// LetsIn reports whether requests may come from an address.
func (a Access) LetsIn(from netip.Addr) bool {
	has := func(p netip.Prefix) bool { return p.Contains(from) }
	return !slices.ContainsFunc(a.Denied, has) && (len(a.Allowed) == 0 || slices.ContainsFunc(a.Allowed, has))
}

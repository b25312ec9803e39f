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
	// Server is asked about each request; may be nil.
	Server *AuthServer
	// Certificate says which one clients must show; may be nil.
	Certificate *ClientCheck
	Limits      Limits

	satisfyAny bool // a client needs an allowed address or a login, not both
}

// fault is why an annotation closes an Ingress.
type fault struct{ key, why string }

// readAccess reads the annotations by which an Ingress keeps clients out. What is not carried out or cannot be
// read keeps out everybody, unless its owner has said that it is to be served without.
func readAccess(i *networkingv1.Ingress) (a Access, closing []fault) {
	g, waived := &guardReader{ingress: i}, listWaived(i)
	a.Server, a.Certificate, a.Limits = g.readAuthServer(), g.readClientCheck(waived), g.readLimits()
	a.satisfyAny = readText(i, "satisfy") == "any"
	forcesHTTPS := g.readFlag("force-ssl-redirect")
	closing = slices.Concat(a.readAddresses(i), a.readUsers(i), g.faults)
	for _, key := range listForeign(i) {
		if restrictsAccess(key, i.Annotations[key], forcesHTTPS) {
			closing = append(closing, fault{key, "is not supported"})
		}
	}
	if closing = slices.DeleteFunc(closing, func(f fault) bool { return waived[f.key] }); len(closing) > 0 {
		a.Closed = "annotation " + closing[0].key + " " + closing[0].why
	}
	return a, closing
}

func listWaived(i *networkingv1.Ingress) map[string]bool {
	all := map[string]bool{}
	for _, key := range splitList(i.Annotations[serveWithoutAnnotation]) {
		all[key] = true
	}
	return all
}

func (a *Access) readAddresses(i *networkingv1.Ingress) (faults []fault) {
	for _, list := range []struct {
		name string
		to   *[]netip.Prefix
	}{{"whitelist-source-range", &a.Allowed}, {"allowlist-source-range", &a.Allowed}, {"denylist-source-range", &a.Denied}} {
		key := annotationPrefix + list.name
		text, has := i.Annotations[key]
		ranges, err := readRanges(text)
		if err != nil {
			faults = append(faults, fault{key, "is invalid: " + err.Error()})
		} else if has && len(ranges) == 0 { // as a template makes it of empty values
			faults = append(faults, fault{key, "contains no address"})
		}
		if len(ranges) > 0 { // allowlist takes the place of its old name
			*list.to = ranges
		}
	}
	return faults
}

func (a *Access) readUsers(i *networkingv1.Ingress) []fault {
	get := func(name string) (string, bool) {
		text, has := i.Annotations[annotationPrefix+name]
		return strings.TrimSpace(text), has
	}
	kind, hasKind := get("auth-type")
	secret, hasSecret := get("auth-secret")
	form, hasForm := get("auth-secret-type")
	realm, _ := get("auth-realm")
	a.Realm, a.UsersAreKeys = cmp.Or(realm, "Authentication Required"), form == "auth-map"
	users := nameSecret(i, secret)
	switch {
	case !hasKind && !hasSecret:
		return nil
	case !hasKind:
		return []fault{{annotationPrefix + "auth-secret", "needs auth-type"}}
	case kind != "basic":
		return []fault{{annotationPrefix + "auth-type", "is not basic"}}
	case users.Name == "":
		return []fault{{annotationPrefix + "auth-type", "needs auth-secret"}}
	case users.Namespace != i.Namespace: // it is not even named: the data plane would get it
		return []fault{{annotationPrefix + "auth-secret", "is in another namespace"}}
	}
	a.Users = users
	if hasForm && form != "auth-file" && form != "auth-map" {
		return []fault{{annotationPrefix + "auth-secret-type", "is neither auth-file nor auth-map"}}
	}
	return nil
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
		if p.Addr().Is4In6() && p.Bits() >= 96 { // no client's address has that form
			p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-96)
		}
		out = append(out, p.Masked())
	}
	return out, nil
}

// isOpen reports whether everybody may send requests.
func (a *Access) isOpen() bool {
	return a.Closed == "" && !a.ListsAddresses() && !a.hasLogin() && a.Certificate == nil && !a.Limits.isSet()
}

func (a *Access) hasLogin() bool { return a.Users.Name != "" || a.Server != nil }

// ListsAddresses reports whether the address of a client decides if it comes in.
func (a *Access) ListsAddresses() bool { return len(a.Allowed)+len(a.Denied) > 0 }

// JudgeAddress reports whether a client is refused for its address, and else whether it must log in.
func (a *Access) JudgeAddress(from netip.Addr) (refused, needsLogin bool) {
	allowed := containsAddress(a.Allowed, from)
	switch {
	case containsAddress(a.Denied, from):
		return true, false
	case a.satisfyAny && a.hasLogin():
		return false, !allowed
	}
	return len(a.Allowed) > 0 && !allowed, a.hasLogin()
}

func containsAddress(ranges []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return p.Contains(a) })
}

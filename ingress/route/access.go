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

// fault is why an annotation closes an Ingress.
type fault struct{ key, why string }

// readAccess reads the annotations by which an Ingress keeps clients out. What is not carried out or cannot be
// read keeps out everybody, unless its owner has said that it is to be served without.
func readAccess(i *networkingv1.Ingress) (a Access, closing []fault) {
	closing = slices.Concat(a.readAddresses(i), a.readUsers(i))
	if text, has := i.Annotations[annotationPrefix+"force-ssl-redirect"]; has && !isUnderstood("force-ssl-redirect", text) {
		closing = append(closing, fault{annotationPrefix + "force-ssl-redirect", "is neither true nor false"})
	}
	forcesHTTPS := readFlag(i, "force-ssl-redirect", false)
	for _, key := range listForeign(i) {
		if restrictsAccess(key, i.Annotations[key], forcesHTTPS) {
			closing = append(closing, fault{key, "is not carried out here"})
		}
	}
	waived := listWaived(i)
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
			faults = append(faults, fault{key, "is not understood: " + err.Error()})
		} else if has && len(ranges) == 0 { // as a template makes it of empty values
			faults = append(faults, fault{key, "has no address"})
		}
		*list.to = append(*list.to, ranges...)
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
	namespace, name, both := strings.Cut(secret, "/")
	if !both {
		namespace, name = i.Namespace, secret
	}
	switch {
	case !hasKind && !hasSecret:
		return nil
	case !hasKind:
		return []fault{{annotationPrefix + "auth-secret", "needs auth-type"}}
	case kind != "basic":
		return []fault{{annotationPrefix + "auth-type", "is not basic"}}
	case name == "":
		return []fault{{annotationPrefix + "auth-type", "needs auth-secret"}}
	case namespace != i.Namespace: // it is not even named: the data plane would get it
		return []fault{{annotationPrefix + "auth-secret", "is in another namespace"}}
	}
	a.Users = types.NamespacedName{Namespace: namespace, Name: name}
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
		out = append(out, p.Masked())
	}
	return out, nil
}

// isOpen reports whether everybody may send requests.
func (a Access) isOpen() bool {
	return a.Closed == "" && len(a.Allowed)+len(a.Denied) == 0 && a.Users.Name == ""
}

// LetsIn reports whether requests may come from an address.
func (a Access) LetsIn(from netip.Addr) bool {
	has := func(p netip.Prefix) bool { return p.Contains(from) }
	return !slices.ContainsFunc(a.Denied, has) && (len(a.Allowed) == 0 || slices.ContainsFunc(a.Allowed, has))
}

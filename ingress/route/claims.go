package route

import (
	"maps"
	"net/http"
	"regexp"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"
)

// headerSet has names in the form of [NormalizeHeader].
type headerSet map[string]bool

// NormalizeHeader returns one name for all that a pod may take for the same header. To programs behind WSGI and
// FastCGI, X_Real_Ip and X.Real.Ip are X-Real-Ip.
func NormalizeHeader(name string) string {
	return http.CanonicalHeaderKey(strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' {
			return r
		}
		return '-'
	}, name))
}

// Withholds reports whether a client's header, named as by [NormalizeHeader], is kept from a backend of the rule, whose
// pods could take it for the word of a proxy or a login server. The backend is nil for the server of an auth-url.
func (r *Rule) Withholds(b *Backend, name string) bool {
	switch {
	case name == "Forwarded", name == "X-Real-Ip", strings.HasPrefix(name, "X-Forwarded-"):
		return true
	case r.Owner.Kind != KindIngress:
		return false
	case name == "Proxy", name == "X-Scheme", strings.HasPrefix(name, "Ssl-Client-"): // Proxy sets HTTP_PROXY
		return true
	case b == nil:
		return false
	case r.Options.replaced[name]:
		return true
	case r.Match.Path.isForChallenge():
		return b.identity[name] || r.Options.identity[name]
	}
	a := &r.Options.Access
	isPublic := len(a.Allowed) == 0 && !a.hasLogin() && (a.Certificate == nil || a.Certificate.Verify != VerifyOn)
	return isPublic && b.identity[name] && name != "Authorization" && name != "Cookie" // pods check these themselves
}

// readIdentity returns the headers in which a login server names the user; it may be nil.
func readIdentity(a *AuthServer) headerSet {
	if a == nil {
		return nil
	}
	all := headerSet{}
	for _, name := range a.Passed {
		all[NormalizeHeader(name)] = true
	}
	return all
}

// spreadIdentity tells each backend in which headers its Service learns of users, by whichever Ingress.
func (t *Table) spreadIdentity() {
	byService := map[types.NamespacedName]headerSet{}
	for _, rules := range t.byHost {
		for _, r := range rules {
			for n := range r.Backends {
				b := &r.Backends[n]
				if byService[b.Service] == nil {
					byService[b.Service] = headerSet{}
				}
				b.identity = byService[b.Service]
				maps.Copy(b.identity, r.Options.identity)
			}
		}
	}
}

// readReplaced returns the headers that a configuration-snippet sets for the pod, unless it makes them of the client's.
// The snippet is not carried out, but the pod may rely on these not being the client's.
func readReplaced(i *networkingv1.Ingress) headerSet {
	text := readText(i, "configuration-snippet")
	if text == "" {
		return nil
	}
	all, used := headerSet{}, headerSet{"Connection": true, "Upgrade": true, "Content-Type": true}
	for _, name := range variable.FindAllString(text, -1) {
		if header, ok := strings.CutPrefix(strings.Trim(name, "${}"), "http_"); ok {
			used[NormalizeHeader(header)] = true
		}
	}
	tokens := regexp.MustCompile(nginxToken).FindAllString(text, -1)
	for n := 1; n < len(tokens); n++ {
		if name := NormalizeHeader(strings.Trim(tokens[n], `"'`)); tokens[n-1] == "proxy_set_header" && !used[name] {
			all[name] = true
		}
	}
	return all
}

package route

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// FuzzAnnotations gives two annotations any values: a request is routed without a panic, and an
// annotation that restricts access never leaves the Ingress open.
func FuzzAnnotations(f *testing.F) {
	names := knownAnnotations()
	number := func(name string) uint8 { return uint8(slices.Index(names, name)) }
	for _, seed := range [][4]string{
		{"rewrite-target", "/$2?a=${host}", "use-regex", "true"},
		{"auth-url", "https://sso.example:8/a?b=$request_uri", "auth-signin", "https://$host/in"},
		{"whitelist-source-range", "10.0.0.0/8, ::1", "proxy-body-size", "8m"},
		{"auth-type", "basic", "auth-secret", "ns/users"},
		{"auth-tls-secret", "ca", "auth-tls-match-cn", "CN=(a|b)"},
		{"permanent-redirect", "https://b.example$request_uri", "limit-rps", "5"},
		{"enable-cors", "true", "cors-allow-origin", "https://*.example"},
	} {
		f.Add(number(seed[0]), seed[1], number(seed[2]), seed[3])
	}
	f.Fuzz(func(t *testing.T, first uint8, one string, second uint8, other string) {
		i := &networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "a", Annotations: map[string]string{}}}
		i.Annotations[annotationPrefix+names[int(first)%len(names)]] = one
		i.Annotations[annotationPrefix+names[int(second)%len(names)]] = other
		backend := networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: "web", Port: networkingv1.ServiceBackendPort{Number: 80}}}
		i.Spec.Rules = []networkingv1.IngressRule{{Host: "a.example", IngressRuleValue: networkingv1.IngressRuleValue{HTTP: &networkingv1.HTTPIngressRuleValue{
			Paths: []networkingv1.HTTPIngressPath{
				{Path: "/", PathType: new(networkingv1.PathTypePrefix), Backend: backend},
				{Path: "/a(/|$)(.*)", PathType: new(networkingv1.PathTypeImplementationSpecific), Backend: backend},
			},
		}}}}
		_ = slices.Concat(ListUnknown(i), ListClosed(i), ListUnserved(i))
		r := httptest.NewRequest(http.MethodGet, "http://a.example/a/b%2Fc?d=e", nil)
		rule := NewTable([]*networkingv1.Ingress{i}).Find("a.example", r)
		if rule == nil { // a canary alone
			return
		}
		v := Visit{Request: r, Client: netip.IPv6Loopback(), Scheme: "http", Host: "a.example", Port: 80}
		rule.FindRedirect(v)
		rule.FindTarget(v, rule.ChooseBackend(r, func(int) int { return 0 }))
		if rule.Options.Access.Server != nil {
			rule.FindAuthTarget(v)
		}
		for _, guard := range []string{"whitelist-source-range", "allowlist-source-range", "auth-type", "auth-secret", "auth-url"} {
			if _, has := i.Annotations[annotationPrefix+guard]; has && rule.Options.Access.isOpen() {
				t.Fatalf("%q leaves the Ingress open", i.Annotations)
			}
		}
	})
}

package route_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/ingress/route"
)

type path struct {
	kind networkingv1.PathType
	path string
	to   string
}

const (
	exact    = networkingv1.PathTypeExact
	prefix   = networkingv1.PathTypePrefix
	specific = networkingv1.PathTypeImplementationSpecific
)

func newIngress(name, host string, paths ...path) *networkingv1.Ingress {
	i := &networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, Annotations: map[string]string{}}}
	r := networkingv1.IngressRule{Host: host}
	r.HTTP = &networkingv1.HTTPIngressRuleValue{}
	for _, p := range paths {
		r.HTTP.Paths = append(r.HTTP.Paths, networkingv1.HTTPIngressPath{Path: p.path, PathType: &p.kind, Backend: backend(p.to)})
	}
	i.Spec.Rules = []networkingv1.IngressRule{r}
	return i
}

func get(path string) *http.Request {
	return &http.Request{Method: http.MethodGet, URL: &url.URL{Path: path}, Header: http.Header{}}
}

func backend(service string) networkingv1.IngressBackend {
	return networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: service, Port: networkingv1.ServiceBackendPort{Number: 80}}}
}

func TestRequestsGoWhereTheClosestRuleSays(t *testing.T) {
	t.Parallel()
	fallback, bare, younger := newIngress("fallback", "shop.example", path{prefix, "/cart", "cart"}), &networkingv1.Ingress{}, newIngress("younger", "a.example", path{prefix, "/", "thief"})
	fallback.Spec.DefaultBackend = new(backend("rest"))
	bare.Namespace, bare.Spec.DefaultBackend = "ns", new(backend("everything"))
	younger.CreationTimestamp = metav1.NewTime(time.Unix(100, 0))
	regex := newIngress("regex", "regex.example", path{specific, "/api(/|$)(.*)", "api"})
	regex.Annotations["nginx.ingress.kubernetes.io/rewrite-target"] = "/$2"
	old := newIngress("old", "old.example", path{prefix, "/app(/|$)(.*)", "app"}, path{prefix, "/", "site"})
	old.Annotations = regex.Annotations
	short := newIngress("short", "short.example", path{specific, "/app", "app"}, path{specific, "/a(?!b)", "never"})
	short.Annotations["nginx.ingress.kubernetes.io/use-regex"], short.Annotations["nginx.ingress.kubernetes.io/rewrite-target"] = "true", "/new"
	if got := route.ListUnserved(short); len(got) != 1 || !strings.HasPrefix(got[0], "short.example/a(?!b) is not a valid Go regular expression") {
		t.Errorf("without effect are %q, want the path with a look ahead", got)
	}
	table := route.NewTable([]*networkingv1.Ingress{
		younger, fallback, bare, regex, old, short,
		newIngress("one", "a.example", path{prefix, "/", "root"}, path{prefix, "/foo", "foo"}, path{prefix, "/foo/bar/", "bar"}, path{exact, "/foo", "exactly"}, path{specific, "/reservation/*", "reservation"}),
		newIngress("wild", "*.example", path{prefix, "/", "wild"}),
	})
	for _, c := range []struct{ rule, host, path, want, rewritten string }{
		{"the longest prefix", "a.example", "/foo/bar/x", "bar", "/foo/bar/x"},
		{"a slash at the end of a prefix does not count", "a.example", "/foo/bar", "bar", "/foo/bar"},
		{"a prefix ends where a part does", "a.example", "/football", "root", "/football"},
		{"exact before an equal prefix", "a.example", "/foo", "exactly", "/foo"},
		{"exact does not take what is below", "a.example", "/foo/x", "foo", "/foo/x"},
		{"tutorials' star means all below", "a.example", "/reservation/7", "reservation", "/reservation/7"},
		{"hosts have no case", "A.Example", "/", "root", "/"},
		{"of two with one path the older", "a.example", "/x", "root", "/x"},
		{"a wildcard is one label", "b.example", "/", "wild", "/"},
		{"not two", "c.b.example", "/", "everything", "/"},
		{"the default backend of the host", "shop.example", "/else", "rest", "/else"},
		{"the one of an ingress without rules", "nobody.test", "/", "everything", "/"},
		{"groups of an expression", "regex.example", "/api/v1/x", "api", "/v1/x"},
		{"an expression that calls itself a prefix", "old.example", "/app/v1/x", "app", "/v1/x"},
		{"a path without groups has empty ones", "old.example", "/else", "site", "/"},
		{"all of the path is rewritten", "short.example", "/app/v1", "app", "/new"},
		{"nothing of the host matches, but of its wildcard", "regex.example", "/else", "wild", "/else"},
		{"no way out of what an ingress shows", "regex.example", "/api/../else", "", ""},
		{"nor into what another rule has", "a.example", "/x/../foo", "", ""},
		{"names may begin with dots", "a.example", "/foo/.well-known/..x", "foo", "/foo/.well-known/..x"},
		{"slashes in a row are one", "a.example", "//foo//bar", "bar", "//foo//bar"},
		{"for expressions, too", "regex.example", "//api/v1", "api", "/v1"},
	} {
		got, rewritten := "", ""
		if r := table.Find(c.host, get(c.path)); r != nil {
			got, rewritten = r.Backends[0].Service.Name, r.FindTarget(route.Visit{Request: get(c.path)}, &r.Backends[0]).Path
		}
		if got != c.want || rewritten != c.rewritten {
			t.Errorf("%s: %s%s goes to %q as %q, want %q as %q", c.rule, c.host, c.path, got, rewritten, c.want, c.rewritten)
		}
	}
}

func TestAnotherNamespaceWidensGuardsButNoWayAroundThem(t *testing.T) {
	t.Parallel()
	guarded, theirs := newIngress("guarded", "a.example", path{prefix, "/", "guarded"}, path{prefix, "/x/admin", "admin"}), newIngress("theirs", "a.example", path{prefix, "/x", "theirs"})
	guarded.Annotations["nginx.ingress.kubernetes.io/allowlist-source-range"] = "10.0.0.0/8"
	theirs.Namespace, theirs.Annotations["nginx.ingress.kubernetes.io/use-regex"] = "other", "true"
	table := route.NewTable([]*networkingv1.Ingress{guarded, theirs, newIngress("open", "a.example", path{prefix, "/pub", "open"})})
	for at, want := range map[string]string{"/pub/a": "open", "/publish": "guarded", "/x/admin": "admin", "/x/ADMIN": ""} {
		got := ""
		if r := table.Find("a.example", get(at)); r != nil {
			got = r.Backends[0].Service.Name
		}
		if got != want {
			t.Errorf("%s goes to %q, want %q", at, got, want)
		}
	}
}

func TestNoThirdNamespaceStandsInForALoginServer(t *testing.T) {
	t.Parallel()
	place := func(namespace, host, at string) *networkingv1.Ingress {
		i := newIngress(host+at, host, path{prefix, at, "web"})
		i.Namespace = namespace
		return i
	}
	shop := place("ns", "shop.test", "/")
	shop.Annotations["nginx.ingress.kubernetes.io/auth-url"] = "https://login.example/oauth2/auth"
	for _, c := range []struct {
		rule, want string
		two        *networkingv1.Ingress
		host, path string
	}{
		{"a longer path", "", place("other", "login.example", "/oauth2/auth"), "login.example", "/"},
		{"the same path", "", place("other", "login.example", "/oauth2"), "login.example", "/oauth2"},
		{"a closer host", "", place("other", "login.example", "/"), "*.example", "/oauth2"},
		{"another path", "sso", place("other", "login.example", "/else"), "login.example", "/"},
		{"a site for all hosts", "sso", place("other", "*.example", "/"), "login.example", "/"},
		{"the guarded namespace", "ns", place("ns", "login.example", "/oauth2"), "login.example", "/"},
	} {
		table, got := route.NewTable([]*networkingv1.Ingress{shop, place("sso", c.host, c.path), c.two}), ""
		r, stranger := table.FindAuthRule(table.Find("shop.test", get("/")), "login.example", get("/oauth2/auth"), []string{"sso"})
		if r != nil {
			got = r.Owner.Namespace
		}
		if got != c.want || stranger != (got == "") {
			t.Errorf("%s: namespace %q is asked, want %q; a stranger: %t", c.rule, got, c.want, stranger)
		}
	}
}

func TestARuleSeesTheParametersThatThePodGets(t *testing.T) {
	t.Parallel()
	table := route.NewListenerTable()
	table.Add("", &route.Rule{Match: route.Match{Query: []route.Field{{Name: "a", Value: "1;2"}}}})
	for query, want := range map[string]bool{"a=1;2": true, "b=%&%61=1%3B2": true, "a=%&a=1%3B2": false, "b=0;a=1;2": false} {
		r := get("/")
		r.URL.RawQuery = query
		if got := table.Find("a.example", r) != nil; got != want {
			t.Errorf("%s matches: %t", query, got)
		}
	}
}

func TestADefaultBackendHasWhatNoRuleMatches(t *testing.T) {
	t.Parallel()
	shop := newIngress("shop", "shop.example", path{prefix, "/cart", "cart"})
	shop.Spec.DefaultBackend = new(backend("rest"))
	table := route.NewTable([]*networkingv1.Ingress{shop, newIngress("a", "a.example", path{prefix, "/foo", "foo"}), newIngress("wild", "*.example", path{prefix, "/", "wild"})})
	for _, c := range []struct{ host, path, want string }{
		{"shop.example", "/else", "rest"}, {"nobody.test", "/", "rest"}, {"a.example", "/else", "wild"}, {"b.example", "/else", "wild"},
	} {
		if r := table.Find(c.host, get(c.path)); r == nil || r.Backends[0].Service.Name != c.want {
			t.Errorf("%s%s goes to %+v, want %s", c.host, c.path, r, c.want)
		}
	}
}

// cert-manager makes such an Ingress for a minute, to prove whose the host is.
func TestAHostWithOnePathOfItsOwnKeepsThoseOfItsWildcard(t *testing.T) {
	t.Parallel()
	solver := newIngress("solver", "shop.example", path{exact, "/.well-known/acme-challenge/token", "solver"})
	for _, host := range []string{"*.example", ""} {
		table := route.NewTable([]*networkingv1.Ingress{solver, newIngress("site", host, path{prefix, "/cart", "cart"}, path{prefix, "/", "site"})})
		for at, want := range map[string]string{"/.well-known/acme-challenge/token": "solver", "/cart": "cart", "/": "site"} {
			if r := table.Find("shop.example", get(at)); r == nil || r.Backends[0].Service.Name != want {
				t.Errorf("%s goes to %+v, want %s", at, r, want)
			}
		}
	}
}

func TestCertificatesAreFoundByHost(t *testing.T) {
	t.Parallel()
	i := newIngress("i", "a.example", path{prefix, "/", "a"})
	i.Spec.TLS = []networkingv1.IngressTLS{{Hosts: []string{"a.example"}, SecretName: "one"}, {Hosts: []string{"*.example"}, SecretName: "all"}}
	table := route.NewTable([]*networkingv1.Ingress{i})
	for host, want := range map[string]string{"a.example": "one", "b.example": "all", "example": "", "x.a.example": ""} {
		if got, ok := table.FindCertificate(host); got.Name != want || ok != (want != "") {
			t.Errorf("%s: %v, want %q", host, got, want)
		}
	}
	if r := table.Find("a.example", get("/")); !r.Options.PreferHTTPS || r.Owner.NamespacedName != (types.NamespacedName{Namespace: "ns", Name: "i"}) {
		t.Errorf("got %+v, want a redirect to HTTPS", r)
	}
	i.Annotations["nginx.ingress.kubernetes.io/ssl-redirect"] = "false"
	i.Annotations["nginx.ingress.kubernetes.io/proxy-body-size"] = "8m"
	i.Annotations["nginx.ingress.kubernetes.io/limit-rate"] = "5"
	if r := route.NewTable([]*networkingv1.Ingress{i}).Find("a.example", get("/")); r.Options.PreferHTTPS || r.Options.MaxBody != 8<<20 {
		t.Errorf("got %+v, want no redirect and 8 MiB", r.Options)
	}
	if got := route.ListUnknown(i); len(got) != 1 || got[0] != "nginx.ingress.kubernetes.io/limit-rate" {
		t.Errorf("without effect are %v", got)
	}
}

func TestATableNamesNoSecretOfAnotherNamespace(t *testing.T) {
	for secret, want := range map[string]int{"users": 1, "ns/users": 1, "kube-system/admin": 0} {
		i := newIngress("web", "web.example", path{prefix, "/", "web"})
		i.Annotations["nginx.ingress.kubernetes.io/auth-type"], i.Annotations["nginx.ingress.kubernetes.io/auth-secret"] = "basic", secret
		if got := route.NewTable([]*networkingv1.Ingress{i}).ListSecrets(); len(got) != want {
			t.Errorf("with auth-secret %s it names %v", secret, got)
		}
	}
}

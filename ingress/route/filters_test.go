package route_test

import (
	"net/http"
	"net/url"
	"slices"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/ingress/route"
)

func TestAPrefixIsReplacedAndTheRestStaysAsItWasSent(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ path, with, want string }{
		{"/foo/bar", "/xyz/", "/xyz/bar"},
		{"/foo/", "/xyz", "/xyz/"},
		{"/foo", "", "/"},
		{"/foo/a%2Fb?q=1", "/", "/a%2Fb?q=1"},
		{"//foo//bar", "/", "/bar"},
		{"/%66oo/a%20b", "/x", "/x/a%20b"},
	} {
		u, _ := url.ParseRequestURI(c.path)
		(&route.PathEdit{With: c.with, PrefixOnly: true}).Apply(u, route.Path{Text: "/foo"})
		if got := u.RequestURI(); got != c.want {
			t.Errorf("%s with %q: %s, want %s", c.path, c.with, got, c.want)
		}
	}
}

func TestARedirectNamesItsPortUnlessThatIsTheUsualOne(t *testing.T) {
	t.Parallel()
	for want, r := range map[string]route.Redirect{
		"http://[::1]:8080/a?b":   {},
		"https://[::1]/a?b":       {Scheme: "https"},
		"http://shop.example/c?b": {Host: "shop.example", Port: 80, Path: &route.PathEdit{With: "/c"}},
	} {
		if got := r.Locate(url.URL{Scheme: "http", Host: "::1", Path: "/a", RawQuery: "b"}, 8080, route.Path{}); got != want {
			t.Errorf("%+v: %s, want %s", r, got, want)
		}
	}
}

func TestACanaryTakesItsShareAndOpensNoDoor(t *testing.T) {
	t.Parallel()
	const nginx = "nginx.ingress.kubernetes.io/"
	main, canary := newIngress("main", "a.example", path{prefix, "/", "old"}), newIngress("canary", "a.example", path{prefix, "/", "new"}, path{prefix, "/lone", "new"})
	main.Annotations[nginx+"auth-url"] = "http://login"
	canary.Annotations = map[string]string{nginx + "canary": "true", nginx + "canary-weight": "20", nginx + "canary-by-header": "x-try", nginx + "canary-by-cookie": "try"}
	stranger := newIngress("a", "a.example", path{prefix, "/", "thief"})
	stranger.Namespace, stranger.Annotations = "another", canary.Annotations
	table := route.NewTable([]*networkingv1.Ingress{stranger, canary, main})
	for _, c := range []struct {
		header http.Header
		want   int
	}{
		{nil, 20},
		{http.Header{"X-Try": {"always"}}, 100},
		{http.Header{"X-Try": {"never"}, "Cookie": {"try=always"}}, 0},
		{http.Header{"X-Try": {"else"}, "Cookie": {"try=always"}}, 100},
	} {
		r, got := get("/lone"), 0
		r.Header = c.header
		rule := table.Find("a.example", r)
		for n := range 100 {
			if rule.ChooseBackend(r, func(int) int { return n }).Service.Name == "new" {
				got++
			}
		}
		if got != c.want || rule.Options.Access.Server == nil {
			t.Errorf("with %v the canary gets %d of 100, want %d; access %+v", c.header, got, c.want, rule.Options.Access)
		}
	}
	if got := table.ListLoneCanaries(types.NamespacedName{Namespace: "ns", Name: "canary"}); !slices.Equal(got, []string{"a.example/lone"}) {
		t.Errorf("without effect are %q", got)
	}
}

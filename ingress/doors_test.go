package ingress_test

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	networkingv1 "k8s.io/api/networking/v1"
)

const loginNamespaces = "mesh.skein.dev/login-namespaces"

// placeIngress returns an Ingress of a namespace for HOST.example, which leads a path to its Service "web".
func placeIngress(namespace, host, path string, annotations ...string) *networkingv1.Ingress {
	i := annotated(host, annotations...)
	i.Namespace, i.Name, i.Spec.Rules[0].HTTP.Paths[0].Path = namespace, host+path, path
	return i
}

// askByHTTP2 returns the status for an authority that package http would not send.
func askByHTTP2(t *testing.T, at, authority string) string {
	t.Helper()
	conn := dial(t, at)
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	var block bytes.Buffer
	encoder, frames := hpack.NewEncoder(&block), http2.NewFramer(conn, conn)
	for _, f := range [][2]string{{":method", "GET"}, {":scheme", "http"}, {":authority", authority}, {":path", "/admin"}, {"ticket", "200"}} {
		_ = encoder.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
	}
	frames.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	_, _ = io.WriteString(conn, http2.ClientPreface) // if a write fails, so does the read
	_ = frames.WriteSettings()
	_ = frames.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes(), EndStream: true, EndHeaders: true})
	for {
		frame, err := frames.ReadFrame()
		if err != nil {
			t.Fatal(err)
		}
		switch frame := frame.(type) {
		case *http2.MetaHeadersFrame:
			return frame.PseudoValue("status")
		case *http2.RSTStreamFrame:
			return "400"
		}
	}
}

// Servers such as Authelia decide by X-Original-URL, which begins with what the client calls the host.
func TestAClientCannotForgeTheURLThatAnAuthServerJudges(t *testing.T) {
	objects := append(newPods("web", startEcho(t, echoRequest)), newPods("sso", startEcho(t, judgeRequest))...)
	m := startMachine(t, append(objects, annotated("open"), annotated("shop", "auth-url", "http://sso.ns.svc/"))...)
	m.serves(t, "http://open.example/")
	for authority, want := range map[string]string{
		"shop.example": "200", "Shop.example.:8080": "200", "[::1]:80": "404", "[::1]": "404",
		"shop.example:80/public?": "400", "shop.example:.open.example": "400", "open.example/?.example": "400",
	} {
		if got := askByHTTP2(t, m.port(80), authority); got != want {
			t.Errorf("%s: got %s, want %s", authority, got, want)
		}
	}
}

func TestNoRequestGetsAroundAGuard(t *testing.T) {
	const allow, nobody, regex, auth = "allowlist-source-range", "203.0.113.0/24", "use-regex", "auth-url"
	pod, front := startEcho(t, echoRequest), placeIngress("ns", "front", "/", allow, nobody)
	front.Name, front.Spec.Rules[0].HTTP.Paths[0].PathType = "exact", new(networkingv1.PathTypeExact)
	rest := placeIngress("ns", "rest", "/a")
	rest.Spec.DefaultBackend = &rest.Spec.Rules[0].HTTP.Paths[0].Backend
	fair, own := placeIngress("ns", "fair", "/a", auth, "http://$host/oauth2/auth"), placeIngress("ns", "own", "/", auth, "http://$host/oauth2/auth")
	fair.Annotations[loginNamespaces], own.Annotations[loginNamespaces] = "sso", "sso"
	objects := append(newNamespace("ns", pod, nil), newNamespace("other", pod, nil)...)
	objects = append(objects, newNamespace("sso", startEcho(t, judgeRequest), nil)...)
	m := startMachine(t, append(objects, annotated("open"), front, placeIngress("ns", "front", "/"),
		placeIngress("ns", "dots", "/", allow, nobody), placeIngress("ns", "dots", "/pub"),
		placeIngress("ns", "wide", "/", allow, nobody), placeIngress("ns", "wide", "/pub", "limit-rps", "100"), placeIngress("other", "wide", "/x", regex, "true"),
		placeIngress("ns", "narrow", "/"), placeIngress("ns", "narrow", "/$batch", allow, nobody), placeIngress("other", "narrow", "/x", regex, "true"),
		placeIngress("ns", "perl", "/"), placeIngress("ns", "perl", "/admin/(?!login)", allow, nobody, regex, "true"),
		placeIngress("ns", "fair", "/"), fair, placeIngress("sso", "fair", "/oauth2"),
		own, placeIngress("sso", "own", "/oauth2"), placeIngress("other", "own", "/oauth2/auth"),
		placeIngress("ns", "both", "/", allow, nobody, "whitelist-source-range", "127.0.0.1"), placeIngress("ns", "mapped", "/", "denylist-source-range", "::ffff:127.0.0.0/104"),
		placeIngress("ns", "server", "/"), placeIngress("ns", "server", "/a", "server-snippet", "location /admin { deny all; }"), placeIngress("other", "server", "/theirs"),
		placeIngress("ns", "cleared", "/", "configuration-snippet", `more_clear_input_headers "X-Auth-*";`),
		rest, placeIngress("ns", "rest", "/admin", allow, nobody),
		annotated("steered", auth, "http://web.sso.svc/check/$http_app"),
		annotated("large", auth, "http://web.sso.svc/", "auth-snippet", strings.Repeat("proxy_set_header A "+strings.Repeat("$args", 16)+";", 2)),
	)...)
	m.serves(t, "http://open.example/")
	for _, c := range []struct{ rule, host, request, want string }{
		{"no path is the root", "front", "GET http://front.example", "403"},
		{"Tomcat drops parameters before it resolves dots", "dots", "GET /pub/..;x/admin", "404"},
		{"Windows has another slash", "dots", "GET /pub/..%5Cadmin", "404"},
		{"and drops final spaces", "dots", "GET /pub/..%20/admin", "404"},
		{"other dots pass", "dots", "GET /pub/a;../..b", "200 /pub/a;../..b"},
		{"another namespace does not widen a weak guard", "wide", "GET /publish", "404"},
		{"which keeps its own paths", "wide", "GET /pub/a", "200 /pub/a"},
		{"another namespace does not narrow a guard", "narrow", "GET /$batch", "403"},
		{"a guard whose expression is not Go's", "perl", "GET /admin/users", "404"},
		{"leaves other paths alone", "perl", "GET /shop", "200 /shop"},
		{"a login server of another namespace", "fair", "GET /a", "401"},
		{"a third one stands in for it", "own", "GET /a", "500"},
		{"whitelist is only the old name of allowlist", "both", "GET /", "403"},
		{"an address of IPv4 in the form of IPv6", "mapped", "GET /", "403"},
		{"a server-snippet guards the host", "server", "GET /admin", "503"},
		{"but closes no other namespace", "server", "GET /theirs", "200 /theirs"},
		{"a snippet that removes a client's headers", "cleared", "GET /", "503"},
		{"a default backend", "rest", "GET /b", "200 /b"},
		{"is not reached past its host's guards by another name", "unknown", "GET /admin", "404"},
		{"a client steers the path of the login server", "steered", "GET /a\nTicket: 200\nAnonymous: 1\nApp: ../health", "500"},
		{"an auth-snippet", "large", "GET /a?b", "401"},
		{"does not multiply a request", "large", "GET /a?" + strings.Repeat("b", 20_000), "500"},
	} {
		if got := sendRaw(dial(t, m.port(80)), c.host+".example", c.request); got != c.want {
			t.Errorf("%s: %s: got %q, want %q", c.host, c.rule, got, c.want)
		}
	}
}

func TestAGuardHoldsForAllThatAPodMayReadAsItsPath(t *testing.T) {
	const allow, nobody = "allowlist-source-range", "203.0.113.0/24"
	pod, metrics := startEcho(t, echoRequest), placeIngress("ns", "site", "/metrics", allow, nobody)
	metrics.Spec.Rules[0].HTTP.Paths[0].PathType = new(networkingv1.PathTypeExact)
	m := startMachine(t, append(append(newNamespace("ns", pod, nil), newNamespace("other", pod, nil)...), metrics,
		placeIngress("ns", "site", "/"), placeIngress("ns", "site", "/staff", allow, nobody), placeIngress("ns", "site", "/a/b", allow, nobody),
		placeIngress("ns", "site", "/near", allow, "127.0.0.1"), placeIngress("other", "site", "/theirs", allow, nobody),
		placeIngress("ns", "closed", "/", allow, nobody), placeIngress("ns", "closed", "/pub"), placeIngress("ns", "closed", `/.*\.css$`, "use-regex", "true"),
		placeIngress("ns", "two", "/", "limit-rps", "100"), placeIngress("ns", "two", "/staff", allow, nobody),
	)...)
	m.serves(t, "http://site.example/")
	for want, all := range map[string][]string{
		"403": {
			"site/staff;x", "site/staff;x/y", "site/;x/staff", "site/staff%3Bx", "site/a;%2Fx/b", "site/STAFF", "site/%C5%BFtaff", "site/staff%5Cx", `site/staff\x`,
			"site/staff.", "site/staff%20/x", "site/staff%0A", "site/staff%A0", "site/staff%00.png", "site/staff%3Fx", "site//host/staff",
			"site/metrics/", "site/metrics;x/y", "closed/admin;.css", "closed//pub/admin",
		},
		"404": {"two/staff;x", "site//near/staff"},
		"200": {"site/near;jsessionid=1", "site/staffing;x", "site/staff.css", "site/x/staff", "site/metrics/x", "site/theirs;x", "closed/pub/a;x", "closed/a.css", "two/a;x"},
	} {
		for _, target := range all {
			host, path, _ := strings.Cut(target, "/")
			if got := sendRaw(dial(t, m.port(80)), host+".example", "GET /"+path); got != want && got != want+" /"+path {
				t.Errorf("%s: got %q, want %s", target, got, want)
			}
		}
	}
}

func TestAGuardBehindAnOlderIngressWithItsPathIsTold(t *testing.T) {
	m := startMachine(t, append(newPods("web", startPod(t)), annotated("shop"), placeIngress("ns", "shop", "/", "allowlist-source-range", "203.0.113.0/24"))...)
	m.serves(t, "http://shop.example/")
	m.hasTold(t, "PathNotServed", "shop.example/", "ns/shop")
}

// hasTold checks the next event.
func (m *machine) hasTold(t *testing.T, words ...string) {
	t.Helper()
	select {
	case e := <-m.events.Events:
		if slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(e, w) }) {
			t.Errorf("the event is %q, want one with %q", e, words)
		}
	case <-time.After(20 * time.Second):
		t.Errorf("there is no event with %q", words)
	}
}

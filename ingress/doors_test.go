package ingress_test

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	networkingv1 "k8s.io/api/networking/v1"
)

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
	objects := append(newNamespace("ns", pod, nil), newNamespace("other", pod, nil)...)
	objects = append(objects, newNamespace("sso", startEcho(t, judgeRequest), nil)...)
	m := startMachine(t, append(objects, annotated("open"), front, placeIngress("ns", "front", "/"),
		placeIngress("ns", "dots", "/", allow, nobody), placeIngress("ns", "dots", "/pub"),
		placeIngress("ns", "wide", "/", allow, nobody), placeIngress("ns", "wide", "/pub", "limit-rps", "100"), placeIngress("other", "wide", "/x", regex, "true"),
		placeIngress("ns", "narrow", "/"), placeIngress("ns", "narrow", "/$batch", allow, nobody), placeIngress("other", "narrow", "/x", regex, "true"),
		placeIngress("ns", "perl", "/"), placeIngress("ns", "perl", "/admin/(?!login)", allow, nobody, regex, "true"),
		placeIngress("ns", "fair", "/"), placeIngress("ns", "fair", "/a", auth, "http://$host/oauth2/auth"), placeIngress("sso", "fair", "/oauth2"),
		placeIngress("ns", "own", "/", auth, "http://$host/oauth2/auth"), placeIngress("sso", "own", "/oauth2"), placeIngress("other", "own", "/oauth2/auth"),
		annotated("steered", auth, "http://web.sso.svc/check/$http_app"),
		annotated("large", auth, "http://web.sso.svc/", "auth-snippet", strings.Repeat("proxy_set_header A "+strings.Repeat("$args", 16)+";", 2)),
	)...)
	m.serves(t, "http://open.example/")
	for _, c := range []struct{ rule, host, request, want string }{
		{"no path is the root", "front", "GET http://front.example", "403"},
		{"Tomcat drops parameters before it resolves dots", "dots", "GET /pub/..;x/admin", "404"},
		{"Windows has another slash", "dots", "GET /pub/..%5Cadmin", "404"},
		{"other dots pass", "dots", "GET /pub/a;../..b", "200 /pub/a;../..b"},
		{"another namespace does not widen a weak guard", "wide", "GET /publish", "404"},
		{"which keeps its own paths", "wide", "GET /pub/a", "200 /pub/a"},
		{"another namespace does not narrow a guard", "narrow", "GET /$batch", "403"},
		{"a guard whose expression is not Go's", "perl", "GET /admin/users", "404"},
		{"leaves other paths alone", "perl", "GET /shop", "200 /shop"},
		{"a login server of another namespace", "fair", "GET /a", "401"},
		{"a third one stands in for it", "own", "GET /a", "500"},
		{"a client steers the path of the login server", "steered", "GET /a\nTicket: 200\nAnonymous: 1\nApp: ../health", "500"},
		{"an auth-snippet", "large", "GET /a?b", "401"},
		{"does not multiply a request", "large", "GET /a?" + strings.Repeat("b", 20_000), "500"},
	} {
		if got := sendRaw(dial(t, m.port(80)), c.host+".example", c.request); got != c.want {
			t.Errorf("%s: %s: got %q, want %q", c.host, c.rule, got, c.want)
		}
	}
}

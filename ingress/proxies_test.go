package ingress_test

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// startBehindProxy serves shop.example, and staff.example for 203.0.113.0/24. The pod tells who the client is.
func startBehindProxy(t *testing.T, className string, pairs ...string) *machine {
	t.Helper()
	class := &networkingv1.IngressClass{Spec: networkingv1.IngressClassSpec{Controller: "skein.dev/ingress"}}
	class.Name, class.Annotations = className, map[string]string{}
	for n := 0; n < len(pairs); n += 2 {
		class.Annotations["mesh.skein.dev/"+pairs[n]] = pairs[n+1]
	}
	pod := startEcho(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Seen", r.Header.Get("X-Forwarded-For")+" "+r.Header.Get("X-Forwarded-Proto"))
	})
	shop := annotated("shop")
	shop.Spec.IngressClassName = &className
	m := startMachine(t, append(newPods("web", pod), class, shop, annotated("staff", "allowlist-source-range", "203.0.113.0/24"), annotated("safe", "force-ssl-redirect", "true"))...)
	eventually(t, func() error {
		if m.port(443) == "" {
			return errors.New("the ports are not open")
		}
		return nil
	})
	return m
}

func TestOnlyATrustedProxyIsBelieved(t *testing.T) {
	const from = "GET /\nX-Forwarded-For: "
	behind, open := startBehindProxy(t, "skein", "trusted-proxies", "127.0.0.1, 10.0.0.0/8"), startBehindProxy(t, "skein", "trusted-proxies", "10.0.0.0/8")
	for _, c := range []struct{ rule, host, request, want, otherwise string }{
		{"the proxy itself", "shop", "GET /", "200 127.0.0.1 http", "200 127.0.0.1 http"},
		{"its client", "staff", from + "203.0.113.7", "200 203.0.113.7 http", "403"},
		{"a chain of proxies", "staff", from + "junk, 203.0.113.7:80\nX-Forwarded-For: 10.0.0.1", "200 203.0.113.7 http", "403"},
		{"a client that lies", "staff", from + "203.0.113.7, 198.51.100.1", "403", "403"},
		{"no address", "shop", from + "unknown", "400", "200 127.0.0.1 http"},
		{"the proxy has ended TLS", "safe", from + "2001:db8::1\nX-Forwarded-Proto: https", "200 2001:db8::1 https", "308 https://safe.example/"},
	} {
		for m, want := range map[*machine]string{behind: c.want, open: c.otherwise} {
			if got := sendRaw(dial(t, m.port(80)), c.host+".example", c.request); got != want {
				t.Errorf("%s, trusted: %t: got %q, want %q", c.rule, m == behind, got, want)
			}
		}
	}
}

func TestATrustedProxyBeginsWithThePROXYProtocol(t *testing.T) {
	const v1, v2, closed = "PROXY TCP4 203.0.113.7 198.51.100.1 999 80\r\n", "\r\n\r\n\x00\r\nQUIT\n", "closed"
	send := func(m *machine, port int, header string) string {
		conn := dial(t, m.port(port))
		if fmt.Fprint(conn, header); port == 443 {
			conn = tls.Client(conn, &tls.Config{InsecureSkipVerify: true})
		}
		got := sendRaw(conn, "shop.example", "GET /\nX-Forwarded-For: 127.0.0.9")
		if got[0] < '1' || got[0] > '5' {
			return closed
		}
		return got
	}
	m := startBehindProxy(t, "skein", "trusted-proxies", "127.0.0.1", "proxy-protocol", "true")
	for header, want := range map[string]string{
		v1: "200 203.0.113.7 http", "PROXY TCP6 2001:db8::1 ::1 999 443\r\n": "200 2001:db8::1 https",
		v2 + "\x21\x11\x00\x0f\xcb\x00\x71\x07\x0a\x00\x00\x01\x03\xe7\x00\x50\x04\x00\x00": "200 203.0.113.7 http",
		v2 + "\x21\x21\x00\x24\x20\x01" + strings.Repeat("\x00", 30) + "\x03\xe7\x00\x50":   "200 2001:: http",
		"PROXY UNKNOWN\r\n": "200 127.0.0.9 http", v2 + "\x20\x00\x00\x00": "200 127.0.0.9 http", // the proxy's own requests
		"": closed, "PROXY TCP4 a b 1 2\r\n": closed, "PROXY " + strings.Repeat("a", 200): closed, v2 + "\x21\x11\x00\x01": closed, v2 + "\x31\x00\x00\x00": closed,
	} {
		if got := send(m, 80, header); got != want {
			t.Errorf("%q: got %q, want %q", header, got, want)
		}
	}
	if got := send(m, 443, v1); got != "200 203.0.113.7 https" {
		t.Errorf("before TLS: %q", got)
	}
	m = startBehindProxy(t, "skein", "trusted-proxies", "10.0.0.0/8", "proxy-protocol", "true")
	if with, without := send(m, 80, v1), send(m, 80, ""); with != "400" && with != closed || without != "200 127.0.0.1 http" {
		t.Errorf("a stranger gets %q with a header, and %q without", with, without)
	}
}

func TestProxiesThatCannotBeUsedAreTold(t *testing.T) {
	for _, c := range []struct{ class, name, value, staff string }{
		{"skein", "trusted-proxies", "cloudflare", "503"}, {"skein", "proxy-protocol", "true", "503"}, {"nginx", "trusted-proxies", "127.0.0.1", "403"},
	} {
		m := startBehindProxy(t, c.class, c.name, c.value)
		m.serves(t, "http://shop.example/")
		if got, e := sendRaw(dial(t, m.port(80)), "staff.example", "GET /\nX-Forwarded-For: 203.0.113.7"), <-m.events.Events; got != c.staff || !strings.Contains(e, "ProxiesNotTrusted") {
			t.Errorf("%v: got %q, and the event %q", c, got, e)
		}
	}
}

func TestAGatewayNamesItsOwnProxies(t *testing.T) {
	t.Parallel()
	pod := startEcho(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Seen", r.Header.Get("X-Forwarded-For")+" "+r.Header.Get("X-Forwarded-Proto"))
	})
	m := newMesh(t, onePeer, `
Gateway ns/gw: {gatewayClassName: skein, listeners: [{name: http, port: 80, protocol: HTTP}, {name: tcp, port: 81, protocol: TCP}]}
HTTPRoute ns/r: {parentRefs: [{name: gw}], rules: [{backendRefs: [{name: web, port: 80}]}]}
TCPRoute ns/r: {parentRefs: [{name: gw}], rules: [{backendRefs: [{name: web, port: 80}]}]}`, newPods("web", pod)...)
	m.startPeer(t, "n1")
	web, stream := m.findPort(t, "ns/gw-skein", "tcp-80"), m.findPort(t, "ns/gw-skein", "tcp-81")
	annotate := func(trusted, protocol string) {
		patch := fmt.Appendf(nil, `{"metadata": {"annotations": {"mesh.skein.dev/trusted-proxies": %q, "mesh.skein.dev/proxy-protocol": %q}}}`, trusted, protocol)
		if _, err := m.dynamic.Resource(gatewayAPI.WithResource("gateways")).Namespace("ns").Patch(t.Context(), "gw", types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	becomes := func(at, header, want string) {
		t.Helper()
		eventually(t, func() error {
			conn := dial(t, at)
			fmt.Fprint(conn, header)
			if got := sendRaw(conn, "a.example", "GET /\nX-Forwarded-For: 203.0.113.7\nX-Forwarded-Proto: https"); got != want {
				return fmt.Errorf("got %q, want %q", got, want)
			}
			return nil
		})
	}
	const header = "PROXY TCP4 198.51.100.9 198.51.100.1 999 80\r\n"
	becomes(web, "", "200 127.0.0.1 http")
	annotate("127.0.0.1", "false")
	becomes(web, "", "200 203.0.113.7 https")
	annotate("127.0.0.1", "true")
	becomes(web, header, "200 198.51.100.9 http")
	becomes(stream, header, "200 203.0.113.7 https") // the pod gets all that follows the header
}

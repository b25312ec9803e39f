package ingress_test

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// echoLies is a pod that names the headers whose value is "lie".
func echoLies(w http.ResponseWriter, r *http.Request) {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(r.Header)), func(name string) bool { return !slices.Contains(r.Header[name], "lie") })
	w.Header().Set("Seen", strings.Join(names, " "))
}

func TestNoClientTellsAPodWhoItIs(t *testing.T) {
	const challenge, auth, passed, sso = "/.well-known/acme-challenge/t", "auth-url", "auth-response-headers", "http://sso.ns.svc/"
	pod := startEcho(t, echoLies)
	objects := slices.Concat(newPods("web", pod), newPods("solver", pod), newNamespace("other", pod, nil), newPods("sso", startEcho(t, judgeRequest)))
	edited := placeIngress("ns", "edited", challenge, auth, sso, passed, "X-User, Authorization")
	edited.Spec.Rules[0].HTTP.Paths[0].Backend.Service.Name = "solver"
	m := startMachine(t, append(objects, edited, annotated("shop", auth, sso, passed, "X-User, Authorization"),
		placeIngress("ns", "shop", challenge), placeIngress("ns", "shop", "/pub"), placeIngress("ns", "inner", "/", "allowlist-source-range", "127.0.0.1"),
		placeIngress("other", "open", "/"),
		placeIngress("other", "snippet", "/", "configuration-snippet", `proxy_set_header X-User ""; proxy_set_header Authorization $http_authorization;`),
	)...)
	m.serves(t, "http://open.example/")
	for _, c := range []struct{ rule, host, path, want string }{
		{"a guarded path", "shop", "/", "200"},
		{"a challenge in the guarded Ingress", "edited", challenge, "200"},
		{"a challenge in another one", "shop", challenge, "200"},
		{"an open path to the same Service keeps credentials", "shop", "/pub", "200 Authorization"},
		{"clients that the owner has chosen", "inner", "/", "200 Authorization X-User X.user X_user"},
		{"another Service", "open", "/", "200 Authorization X-User X.user X_user"},
		{"a snippet would have replaced it", "snippet", "/", "200 Authorization"},
	} {
		request := "GET " + c.path + "\nTicket: 200"
		for _, name := range []string{"X-User", "X_User", "X.User", "Authorization", "Ssl-Client-Verify", "ssl_client_cert", "X-Scheme", "X.Real.Ip"} {
			request += "\n" + name + ": lie"
		}
		if got := sendRaw(dial(t, m.port(80)), c.host+".example", request); got != c.want {
			t.Errorf("%s: got %q, want %q", c.rule, got, c.want)
		}
	}
}

func TestTheLoginServerAndThePodGetOneRequestID(t *testing.T) {
	sso := startEcho(t, func(w http.ResponseWriter, r *http.Request) { w.Header().Set("X-User", r.Header.Get("X-Request-Id")) })
	pod := startEcho(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Seen", fmt.Sprint(r.Header.Get("X-Request-Id"), " ", r.Header.Get("X-User") == r.Header.Get("X-Request-Id")))
	})
	m := startMachine(t, append(slices.Concat(newPods("web", pod), newPods("sso", sso)), annotated("shop", "auth-url", "http://sso.ns.svc/", "auth-response-headers", "X-User"))...)
	m.serves(t, "http://shop.example/")
	ask := func(request string) string { return sendRaw(dial(t, m.port(80)), "shop.example", request) }
	if first, second := ask("GET /"), ask("GET /"); first == second || !regexp.MustCompile(`^200 [0-9a-f]{32} true$`).MatchString(first) {
		t.Errorf("got %q and %q, want two random ones", first, second)
	}
	if got := ask("GET /\nX-Request-ID: mine"); got != "200 mine true" {
		t.Errorf("got %q, want the client's own", got)
	}
}

func TestHSTSIsSentWhereTheClassAsksForIt(t *testing.T) {
	ask := func(m *machine, port int, host string) string {
		conn := dial(t, m.port(port))
		if port == 443 {
			conn = tls.Client(conn, &tls.Config{InsecureSkipVerify: true})
		}
		defer conn.Close()
		fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s.example\r\n\r\n", host)
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			return err.Error()
		}
		defer resp.Body.Close()
		return strings.Join(resp.Header["Strict-Transport-Security"], "|")
	}
	for _, c := range []struct {
		class, value, want string
		told               bool
	}{
		{"skein", "True", "max-age=31536000; includeSubDomains", false},
		{"skein", "max-age=60", "max-age=60", false},
		{"skein", "false", "", false},
		{"skein", "a year", "", true},
		{"nginx", "true", "", true},
	} {
		m := startBehindProxy(t, c.class, "hsts", c.value)
		if served, refused, plain := ask(m, 443, "shop"), ask(m, 443, "staff"), ask(m, 80, "shop"); served != c.want || refused != c.want || plain != "" {
			t.Errorf("%v: got %q from the pod, %q with a refusal and %q without TLS", c, served, refused, plain)
		}
		if told := len(m.events.Events) > 0; told != c.told {
			t.Errorf("%v: there is an event: %t", c, told)
		}
	}
}

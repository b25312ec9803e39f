package ingress_test

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// site is a host with its Ingresses, and what ingress-nginx makes of them.
type site struct {
	name string
	// ingresses are like "Prefix /path annotation=value ...".
	ingresses []string
	// nginx has the locations. PASS stands for the directives that lead to the pod.
	nginx     string
	exchanges []exchange
}

// exchange is a request, and what the client gets. The pod answers with what it has received.
type exchange struct {
	// request is the method and the target, and then a line for each header.
	request, want string
	// nginx and traefik are set where that program is known to differ.
	nginx, traefik string
}

// echoedHeaders are those that the pod of a site tells of.
var echoedHeaders = []string{"Authorization", "Proxy", "Upgrade", "X-Forwarded-Prefix", "X-User", "X_User"}

func echoRequest(w http.ResponseWriter, r *http.Request) {
	if _, err := io.Copy(io.Discard, r.Body); err != nil {
		return
	}
	seen := []string{r.RequestURI}
	for _, name := range echoedHeaders {
		if value := r.Header.Get(name); value != "" {
			seen = append(seen, name+"="+value)
		}
	}
	if sum := r.Trailer.Get("Sum"); sum != "" {
		seen = append(seen, "trailer="+sum)
	}
	if strings.HasSuffix(r.Host, ".internal") {
		seen = append(seen, "host="+r.Host)
	}
	w.Header().Set("Seen", strings.Join(seen, " "))
	w.Header()["Content-Type"] = nil
	if to, _, _ := strings.Cut(r.Header.Get("Upgrade"), ","); to != "" {
		w.Header().Set("Connection", "Upgrade")
		w.Header().Set("Upgrade", to)
		w.WriteHeader(http.StatusSwitchingProtocols)
		return
	}
	if r.URL.Path == "/trailer" {
		w.Header().Set("Trailer", "Sum")
		defer w.Header().Set("Sum", "2")
	}
	if r.URL.Path == "/trailer" || r.URL.Path == "/untyped" {
		fmt.Fprint(w, "<html>")
	}
}

// judgeRequest is the server of an auth-url. It answers with the status that the header Ticket has, and
// names as the user what it was asked about.
func judgeRequest(w http.ResponseWriter, r *http.Request) {
	status, _ := strconv.Atoi(r.Header.Get("Ticket"))
	if r.Header.Get("Anonymous") == "" {
		w.Header().Set("X-User", r.Method+","+r.RequestURI+","+r.Header.Get("X-Original-Method")+","+r.Header.Get("X-Original-Url"))
	}
	if r.Header.Get("Renew") != "" {
		w.Header().Set("Set-Cookie", "session=new")
	}
	w.WriteHeader(cmp.Or(status, http.StatusUnauthorized))
}

func startEcho(t *testing.T, handler http.HandlerFunc) string {
	t.Helper()
	pod := httptest.NewServer(handler)
	t.Cleanup(pod.Close)
	return pod.Listener.Addr().String()
}

// describeSites returns the objects of all sites, with the addresses of their pod and of the server for auth-url.
func describeSites(pod, sso string) []runtime.Object {
	users := &corev1.Secret{Data: map[string][]byte{"auth": []byte(siteUsers)}}
	users.Namespace, users.Name = "ns", "users"
	objects := append(append(newPods("web", pod), newPods("sso", sso)...), users)
	for _, s := range listSites() {
		for n, text := range s.ingresses {
			words := strings.Fields(text)
			i := newIngress(fmt.Sprint(s.name, n), s.name+".example", words[1], "web")
			i.Spec.Rules[0].HTTP.Paths[0].PathType = new(networkingv1.PathType(words[0]))
			for _, word := range words[2:] {
				if name, value, _ := strings.Cut(word, "="); name == "tls" {
					i.Spec.TLS = []networkingv1.IngressTLS{{Hosts: []string{s.name + ".example"}, SecretName: value}}
				} else {
					i.Annotations["nginx.ingress.kubernetes.io/"+name] = value
				}
			}
			objects = append(objects, i)
		}
	}
	return objects
}

// sendRaw writes a request as it is, and sums up the answer. A request that announces a trailer gets a body.
func sendRaw(conn net.Conn, host, request string) string {
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	lines, body := strings.Split(request, "\n"), ""
	lines[0] += " HTTP/1.1\r\nHost: " + host
	if strings.Contains(request, "\nTrailer: ") {
		lines, body = append(lines, "Transfer-Encoding: chunked"), "1\r\nx\r\n0\r\nSum: 1\r\n\r\n"
	}
	fmt.Fprint(conn, strings.Join(lines, "\r\n"), "\r\n\r\n", body)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body) // the trailer follows it
	out := []string{strconv.Itoa(resp.StatusCode), resp.Header.Get("Seen"), strings.TrimPrefix(resp.Header.Get("Location"), "http://"+host), resp.Trailer.Get("Sum"), resp.Header.Get("Set-Cookie")}
	if resp.StatusCode == http.StatusOK {
		out = append(out, resp.Header.Get("Content-Type"))
	}
	return strings.Join(strings.Fields(strings.Join(out, " ")), " ")
}

func dial(t *testing.T, at string) net.Conn {
	t.Helper()
	conn, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", at)
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// checkSites sends all requests to a proxy. differs returns what it is known to answer otherwise.
func checkSites(t *testing.T, at string, differs func(exchange) string) {
	t.Helper()
	for _, s := range listSites() {
		for _, e := range s.exchanges {
			if got, want := sendRaw(dial(t, at), s.name+".example", e.request), cmp.Or(differs(e), e.want); got != want {
				t.Errorf("%s: %q: got %q, want %q", s.name, e.request, got, want)
			}
		}
	}
}

func TestRequestsFareAsWithIngressNginx(t *testing.T) {
	m := startMachine(t, describeSites(startEcho(t, echoRequest), startEcho(t, judgeRequest))...)
	m.serves(t, "http://plain.example/")
	checkSites(t, m.port(80), func(exchange) string { return "" })
}

func TestAnUpgradeReachesAPodThatAlsoSpeaksHTTP2(t *testing.T) {
	pod := httptest.NewUnstartedServer(http.HandlerFunc(echoRequest))
	pod.EnableHTTP2 = true
	pod.StartTLS()
	t.Cleanup(pod.Close)
	m := startMachine(t, append(newPods("web", pod.Listener.Addr().String()), annotated("vpn", "backend-protocol", "HTTPS"))...)
	m.serves(t, "http://vpn.example/")
	if got := sendRaw(dial(t, m.port(80)), "vpn.example", "GET /\nConnection: Upgrade\nUpgrade: DERP"); got != "101 / Upgrade=DERP" {
		t.Errorf("got %q", got)
	}
}

func TestAnExternalNameHasThePortsOfItsService(t *testing.T) {
	alias := &corev1.Service{Spec: corev1.ServiceSpec{
		Type: corev1.ServiceTypeExternalName, ExternalName: "web.ns.svc.cluster.local",
		Ports: []corev1.ServicePort{{Name: "ui", Port: 80}, {Name: "mapped", Port: 81, TargetPort: intstr.FromInt32(80)}},
	}}
	alias.Namespace, alias.Name = "ns", "alias"
	objects := append(newPods("web", startPod(t)), alias)
	ports := map[string]networkingv1.ServiceBackendPort{"name": {Name: "ui"}, "target": {Number: 81}, "theirs": {Name: "web"}}
	for name, port := range ports {
		i := newIngress(name, name+".example", "/", "alias")
		i.Spec.Rules[0].HTTP.Paths[0].Backend.Service.Port = port
		objects = append(objects, i)
	}
	m := startMachine(t, objects...)
	for name := range ports {
		m.serves(t, "http://"+name+".example/")
	}
}

package ingress_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/cert"
)

// annotated returns an ingress of a host with annotations for ingress-nginx.
func annotated(name string, pairs ...string) *networkingv1.Ingress {
	i := newIngress(name, name+".example", "/", "web")
	for n := 0; n < len(pairs); n += 2 {
		i.Annotations["nginx.ingress.kubernetes.io/"+pairs[n]] = pairs[n+1]
	}
	return i
}

func TestAClassMayNameThePeersAsItsController(t *testing.T) {
	class := func(name, controller string) *networkingv1.IngressClass {
		return &networkingv1.IngressClass{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: networkingv1.IngressClassSpec{Controller: controller}}
	}
	old, older, other, lost := annotated("old"), annotated("older"), annotated("other"), annotated("lost")
	old.Spec.IngressClassName, other.Spec.IngressClassName, lost.Spec.IngressClassName = new("nginx"), new("traefik"), new("missing")
	older.Annotations["kubernetes.io/ingress.class"] = "nginx"
	m := startMachine(t, append(newPods("web", startPod(t)), old, older, other, lost, class("nginx", "skein.dev/ingress"), class("traefik", "traefik.io/ingress-controller"))...)
	m.becomes(t, "http://old.example/", 200, "old.example/ body for 127.0.0.1 upgrade=")
	for host, want := range map[string]int{"older": 200, "other": 404, "lost": 404} {
		if code, text := m.ask(t, "http://"+host+".example/", nil); code != want {
			t.Errorf("%s: %d %s, want %d", host, code, text, want)
		}
	}
	select {
	case e := <-m.events.Events:
		if !strings.Contains(e, "IngressClassNotFound") || !strings.Contains(e, "missing") {
			t.Errorf("the event is %q, want one about the class that is missing", e)
		}
	default:
		t.Error("nobody tells that a class is missing")
	}
	if err := m.client.NetworkingV1().IngressClasses().Delete(t.Context(), "nginx", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	m.closes(t, "http://old.example/")
}

func TestWhoTakesThePortsFromIngressesIsNamed(t *testing.T) {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}, Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.1"}}}}
	balanced := func(name, at string, port int32) *corev1.Service {
		return &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name},
			Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Ports: []corev1.ServicePort{{Port: port, Protocol: corev1.ProtocolTCP}}},
			Status:     corev1.ServiceStatus{LoadBalancer: corev1.LoadBalancerStatus{Ingress: []corev1.LoadBalancerIngress{{IP: at}}}},
		}
	}
	m := startMachine(t, append(newPods("web", startPod(t)), node, annotated("shop"), balanced("elsewhere", "203.0.113.1", 80), balanced("ssh", "192.0.2.1", 22))...)
	m.becomes(t, "http://shop.example/", 200, "shop.example/ body for 127.0.0.1 upgrade=")
	if _, err := m.client.CoreV1().Services("ns").Create(t.Context(), balanced("thief", "192.0.2.1", 80), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	select {
	case e := <-m.events.Events:
		if !strings.Contains(e, "PortTaken") || !strings.Contains(e, "port 80 by service ns/thief") {
			t.Errorf("the event is %q, want one that names the service", e)
		}
	case <-time.After(10 * time.Second):
		t.Error("nobody tells that a service has taken the port")
	}
}

func TestIngressesGiveWayToAPodOnTheMachinesNetwork(t *testing.T) {
	m := startMachine(t, append(newPods("web", startPod(t)), annotated("shop"))...)
	m.becomes(t, "http://shop.example/", 200, "shop.example/ body for 127.0.0.1 upgrade=")
	if _, err := m.client.CoreV1().Pods("ns").Create(t.Context(), &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "traefik"},
		Spec:       corev1.PodSpec{NodeName: "n1", HostNetwork: true, Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{ContainerPort: 443, HostPort: 443, Protocol: corev1.ProtocolTCP}}}}},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	m.closes(t, "http://shop.example/")
	if e := <-m.events.Events; !strings.Contains(e, "PortTaken") || !strings.Contains(e, "port 443 by pod ns/traefik") {
		t.Errorf("the event is %q, want one that names the pod", e)
	}
	if err := m.client.CoreV1().Pods("ns").Delete(t.Context(), "traefik", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	m.becomes(t, "http://shop.example/", 200, "shop.example/ body for 127.0.0.1 upgrade=")
}

func TestAPortThatAProgramOfTheMachineHasIsTold(t *testing.T) {
	m := startMachine(t, append(newPods("web", startPod(t)), annotated("shop"))...)
	m.becomes(t, "http://shop.example/", 200, "shop.example/ body for 127.0.0.1 upgrade=")
	if err := m.client.NetworkingV1().Ingresses("ns").Delete(t.Context(), "shop", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	m.closes(t, "http://shop.example/")
	m.refuses.Store(true)
	if _, err := m.client.NetworkingV1().Ingresses("ns").Create(t.Context(), annotated("later"), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	if e := <-m.events.Events; !strings.Contains(e, "PortTaken") || !strings.Contains(e, "n1") || !strings.Contains(e, "address already in use") {
		t.Errorf("the event is %q, want one that says what n1 lacks", e)
	}
}

func TestAPodThatAPolicyKeepsFromTheMachineIsTold(t *testing.T) {
	silent := listenSilently(t)
	m := startMachine(t, append(newPods("web", silent), annotated("shop"), &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "deny"}})...)
	m.becomes(t, "http://shop.example/", http.StatusBadGateway, "Bad Gateway")
	if e := <-m.events.Events; !strings.Contains(e, "PodNotReached") || !strings.Contains(e, silent) || !strings.Contains(e, "NetworkPolicy") {
		t.Errorf("the event is %q, want one that names the pod and policies", e)
	}
}

// listenSilently returns an address whose queue of connections is full: as behind a packet filter,
// no one more is answered.
func listenSilently(t *testing.T) string {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Close(fd) })
	if err := errors.Join(syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}), syscall.Listen(fd, 0)); err != nil {
		t.Fatal(err)
	}
	name, err := syscall.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	at := fmt.Sprintf("127.0.0.1:%d", name.(*syscall.SockaddrInet4).Port)
	for {
		c, err := (&net.Dialer{Timeout: 100 * time.Millisecond}).DialContext(t.Context(), "tcp", at)
		if err != nil {
			return at
		}
		t.Cleanup(func() { _ = c.Close() })
	}
}

func TestAnIngressLetsInOnlyWhomItWants(t *testing.T) {
	users := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "users"}, Data: map[string][]byte{
		"auth": []byte("ann:$apr1$x1$uhX2KgV9yqWOmMPdsf3lT1\nbob:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\n"), // both "password"
	}}
	costly := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "costly"}, Data: map[string][]byte{
		"auth": []byte("ann:$2y$15x" + strings.Repeat("a", 53) + "\n"), // each step doubles the time, up to days; bcrypt skips the x
	}}
	m := startMachine(t, append(newPods("web", startPod(t)), users,
		annotated("open"),
		annotated("near", "whitelist-source-range", "127.0.0.0/8, ::1"),
		annotated("far", "allowlist-source-range", "192.0.2.0/24"),
		annotated("odd", "whitelist-source-range", "everybody"),
		annotated("not", "denylist-source-range", "127.0.0.1"),
		annotated("password", "auth-type", "basic", "auth-secret", "users", "auth-realm", "Staff"),
		annotated("costly", "auth-type", "basic", "auth-secret", "costly"), costly,
		annotated("nobody", "auth-type", "basic", "auth-secret", "missing"),
		annotated("foreign", "auth-type", "basic", "auth-secret", "other/users"),
		annotated("outside", "auth-url", "ftp://sso"),
		annotated("mutual", "auth-tls-secret", "ns/ca"),
	)...)
	m.becomes(t, "http://open.example/", 200, "open.example/ body for 127.0.0.1 upgrade=")
	for host, want := range map[string]int{
		"near": 200, "far": 403, "odd": 503, "not": 403, "password": 401, "nobody": 503, "foreign": 503, "outside": 503, "mutual": 503,
	} {
		if code, text := m.ask(t, "http://"+host+".example/", nil); code != want {
			t.Errorf("%s: %d %s, want %d", host, code, text, want)
		}
	}
	for who, want := range map[string]int{"ann:password": 200, "bob:password": 200, "ann:wrong": 401, "eve:password": 401, "ann:": 401} {
		name, password, _ := strings.Cut(who, ":")
		if code, text := m.ask(t, "http://password.example/", func(r *http.Request) { r.SetBasicAuth(name, password) }); code != want {
			t.Errorf("%s: %d %s, want %d", who, code, text, want)
		}
	}
	if code, text := m.ask(t, "http://costly.example/", func(r *http.Request) { r.SetBasicAuth("ann", "x") }); code != http.StatusServiceUnavailable {
		t.Errorf("a hash that would keep all other passwords waiting: %d %s, want 503", code, text)
	}
	// It has no path by which a rule could be chosen, and the pod would find one in it.
	if code, text := m.ask(t, "http://open.example/", func(r *http.Request) { r.URL.Opaque = "x:http://password.example/admin" }); code != http.StatusBadRequest {
		t.Errorf("a target that is no path: %d %s, want 400", code, text)
	}
}

func TestOnlyAPodThatIsSilentForLongIsGivenUp(t *testing.T) {
	pod := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			return
		}
		if r.URL.Path == "/silent" {
			<-r.Context().Done()
			return
		}
		for range 8 {
			fmt.Fprint(w, ".")
			if http.NewResponseController(w).Flush() != nil {
				return
			}
			<-time.After(200 * time.Millisecond)
		}
	}))
	t.Cleanup(pod.Close)
	m := startMachine(t, append(newPods("web", pod.Listener.Addr().String()), annotated("slow", "proxy-read-timeout", "1"))...)
	m.becomes(t, "http://slow.example/", 200, "........")
	if code, text := m.ask(t, "http://slow.example/silent", nil); code != http.StatusGatewayTimeout {
		t.Errorf("a pod that says nothing: %d %s, want 504", code, text)
	}
}

func TestACertificateNeedsNoListOfHosts(t *testing.T) {
	short, long := newIngress("short", "short.example", "/", "web"), newIngress("long", "listed.example", "/", "web")
	short.Spec.TLS = []networkingv1.IngressTLS{{SecretName: "short"}}
	long.Spec.TLS = []networkingv1.IngressTLS{{Hosts: []string{"listed.example"}, SecretName: "listed"}}
	long.Spec.Rules = append(long.Spec.Rules, newIngress("", "plain.example", "/", "web").Spec.Rules...)
	objects := append(newPods("web", startPod(t)), short, long)
	for _, name := range []string{"short", "listed"} {
		certificate, key, err := cert.GenerateSelfSignedCertKey(name+".example", nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		objects = append(objects, &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name}, Data: map[string][]byte{corev1.TLSCertKey: certificate, corev1.TLSPrivateKeyKey: key},
		})
	}
	m := startMachine(t, objects...)
	m.becomes(t, "http://short.example/a", 308, "https://short.example/a")
	for url, want := range map[string]string{
		"https://short.example/": "by short.example@", "https://listed.example/": "by listed.example@",
		"http://listed.example/": "https://listed.example/",
		"http://plain.example/":  "plain.example/ body", // the ingress has no certificate for it
	} {
		if _, text := m.ask(t, url, nil); !strings.Contains(text, want) {
			t.Errorf("%s: %q, want %q", url, text, want)
		}
	}
}

func TestAServiceSaysWhichProtocolItsPodsSpeak(t *testing.T) {
	answer := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Proto, " ", r.TLS != nil) })
	plain, secure := httptest.NewUnstartedServer(answer), httptest.NewTLSServer(answer)
	plain.Config.Protocols = &http.Protocols{}
	plain.Config.Protocols.SetUnencryptedHTTP2(true)
	plain.Start()
	t.Cleanup(plain.Close)
	t.Cleanup(secure.Close)
	grpc, https := newPods("grpc", plain.Listener.Addr().String()), newPods("https", secure.Listener.Addr().String())
	grpc[0].(*corev1.Service).Spec.Ports[0].AppProtocol = new("kubernetes.io/h2c")
	https[0].(*corev1.Service).Spec.Ports[0].AppProtocol = new("https")
	m := startMachine(t, append(append(grpc, https...), newIngress("grpc", "grpc.example", "/", "grpc"), newIngress("https", "https.example", "/", "https"))...)
	m.becomes(t, "http://grpc.example/", 200, "HTTP/2.0 false")
	m.becomes(t, "http://https.example/", 200, "HTTP/1.1 true")
}

func TestPodsLearnHowTheClientCame(t *testing.T) {
	pod := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for _, name := range []string{"Host", "Proto", "Port", "Scheme", "Prefix", "Ssl", "Server"} {
			fmt.Fprint(w, r.Header.Get("X-Forwarded-"+name), " ")
		}
	}))
	t.Cleanup(pod.Close)
	m := startMachine(t, append(newPods("web", pod.Listener.Addr().String()), newIngress("web", "", "/", "web"))...)
	m.becomes(t, "http://a.example/", 200, "a.example http 80 http")
	lie := func(r *http.Request) {
		for _, name := range []string{"Port", "Scheme", "Prefix", "Ssl", "Server"} {
			r.Header.Set("X-Forwarded-"+name, "lie")
		}
	}
	if _, text := m.ask(t, "https://a.example/", lie); !strings.HasPrefix(text, "a.example https 443 https") || strings.Contains(text, "lie") {
		t.Errorf("the pod is told %q", text)
	}
}

func TestClientsWithACookieStayWithTheirPod(t *testing.T) {
	var pods []string
	for n := range 4 {
		pod := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, n) }))
		t.Cleanup(pod.Close)
		pods = append(pods, pod.Listener.Addr().String())
	}
	m := startMachine(t, append(newPods("web", pods...), annotated("chat", "affinity", "cookie", "session-cookie-name", "route", "session-cookie-max-age", "60"))...)
	m.serves(t, "http://chat.example/")
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+m.port(80), nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Host = "chat.example"
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	first, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	cookies := resp.Cookies()
	if len(cookies) != 1 || cookies[0].Name != "route" || cookies[0].MaxAge != 60 || !cookies[0].HttpOnly {
		t.Fatalf("the cookies are %v, want one named route for 60 s", cookies)
	}
	for range 20 {
		if _, text := m.ask(t, "http://chat.example/", func(r *http.Request) { r.AddCookie(cookies[0]) }); text != string(first) {
			t.Fatalf("pod %s answers a client of pod %s", text, first)
		}
	}
}

func TestAnIngressSendsRequestsElsewhere(t *testing.T) {
	m := startMachine(t, append(newPods("web", startPod(t)),
		annotated("moved", "permanent-redirect", "https://new.example/x"),
		annotated("away", "temporal-redirect", "https://new.example", "temporal-redirect-code", "307"),
		annotated("root", "app-root", "/app"),
		annotated("alias", "upstream-vhost", "real.example"),
	)...)
	m.becomes(t, "http://moved.example/a", 301, "https://new.example/x")
	m.becomes(t, "http://away.example/a", 307, "https://new.example")
	m.becomes(t, "http://root.example/", 302, "/app")
	m.becomes(t, "http://alias.example/", 200, "real.example/ body for 127.0.0.1 upgrade=")
	m.becomes(t, "http://root.example/a", 200, "root.example/a body for 127.0.0.1 upgrade=")
}

func TestPagesOfOtherSitesMayCallABackend(t *testing.T) {
	m := startMachine(t, append(newPods("web", startPod(t)), annotated("any", "enable-cors", "true"),
		annotated("some", "enable-cors", "true", "cors-allow-origin", "https://*.shop.example, https://a.example", "auth-type", "basic", "auth-secret", "missing"))...)
	m.becomes(t, "http://any.example/", 200, "any.example/ body for 127.0.0.1 upgrade=")
	for _, c := range []struct {
		host, method, origin string
		code                 int
		want                 string
	}{
		{"any", http.MethodOptions, "https://x.example", 204, "*"},
		{"any", http.MethodPost, "https://x.example", 200, "*"},
		{"some", http.MethodOptions, "https://b.shop.example", 204, "https://b.shop.example"}, // browsers ask without a password
		{"some", http.MethodOptions, "https://a.example", 204, "https://a.example"},
		{"some", http.MethodOptions, "https://b.c.shop.example", 204, ""},
		{"some", http.MethodOptions, "https://evil.example", 204, ""},
	} {
		r, err := http.NewRequestWithContext(t.Context(), c.method, "http://"+m.port(80), nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Host = c.host + ".example"
		r.Header.Set("Origin", c.origin)
		r.Header.Set("Access-Control-Request-Method", http.MethodPut)
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if got := resp.Header.Get("Access-Control-Allow-Origin"); resp.StatusCode != c.code || got != c.want {
			t.Errorf("%s to %s from %s: %d, allowed is %q; want %d, %q", c.method, c.host, c.origin, resp.StatusCode, got, c.code, c.want)
		}
	}
}

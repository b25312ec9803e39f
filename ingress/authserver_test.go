package ingress_test

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

func TestAnAuthURLReachesNothingThatABackendCouldNot(t *testing.T) {
	var asked atomic.Int32
	at := startEcho(t, func(http.ResponseWriter, *http.Request) { asked.Add(1) }) // it lets all in
	_, port, _ := net.SplitHostPort(at)
	objects := append(newPods("web", startPod(t)), newPolicy("isolated", "web", networkingv1.PolicyTypeIngress))
	objects = append(objects, newNamespace("open", at, nil)...)
	objects = append(objects, newNamespace("isolated", at, nil)...)
	objects = append(objects, newNamespace("machine", at, func(p *corev1.Pod) { p.Spec.HostNetwork = true })...)
	refused := map[string]string{
		"number": at, "name": "localhost:" + port, "isolated": "web.isolated.svc.cluster.local", "machine": "web.machine.svc.cluster.local", "pod": "web-0.web.open.svc.cluster.local",
	}
	for name, host := range refused {
		objects = append(objects, annotated(name, "auth-url", "http://"+host+"/"))
	}
	m := startMachine(t, objects...)
	for name := range refused {
		m.becomes(t, "http://"+name+".example/", 500, "the Ingress denies all requests: its auth-url cannot be reached")
		if e := <-m.events.Events; !strings.Contains(e, "AuthURLRefused") {
			t.Errorf("%s: event %q", name, e)
		}
	}
	if n := asked.Load(); n != 0 {
		t.Errorf("the server was asked %d times", n)
	}
}

func TestAnAuthURLFollowsThePoliciesOfItsServer(t *testing.T) {
	objects := append(newNamespace("sso", startPod(t), nil), newNamespace("ns", startPod(t), nil)...)
	m := startMachine(t, append(objects, annotated("shop", "auth-url", "http://web.sso.svc/"))...)
	m.serves(t, "http://shop.example/")
	if _, err := m.client.NetworkingV1().NetworkPolicies("sso").Create(t.Context(), newPolicy("sso", "web", networkingv1.PolicyTypeIngress), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	m.becomes(t, "http://shop.example/", 500, "the Ingress denies all requests: its auth-url cannot be reached")
}

// oauth2-proxy's manual has https://$host/oauth2/auth, and others a name that DNS leads to the cluster's own ports.
func TestAnAuthURLMayBeServedByAnotherIngress(t *testing.T) {
	objects := append(newPods("web", startEcho(t, echoRequest)), newPods("sso", startEcho(t, judgeRequest))...)
	guard := func(name, url string) *networkingv1.Ingress {
		return annotated(name, "auth-url", url, "auth-response-headers", "X-User")
	}
	alone, claimed := guard("alone", "https://$host/oauth2/auth"), guard("claimed", "http://none.ns.svc/")
	alone.Spec.Rules[0].HTTP.Paths[0].Path = "/admin"
	m := startMachine(t, append(objects,
		guard("own", "https://$host/oauth2/auth"), newIngress("oauth2", "own.example", "/oauth2", "sso"),
		guard("named", "https://localhost/check"), newIngress("login", "localhost", "/", "sso"),
		guard("loop", "https://$host/oauth2/auth"), alone, newIngress("all", "", "/", "web"),
		claimed, newIngress("thief", "none.ns.svc", "/", "web"),
	)...)
	m.serves(t, "http://any.example/")
	for _, c := range []struct{ rule, host, request, want string }{
		{"a stranger", "own", "GET /a", "401"},
		{"a user", "own", "POST /a\nTicket: 200\nRenew: 1", "200 /a X-User=GET,/oauth2/auth,POST,http://own.example/a session=new"},
		{"a stranger", "named", "GET /a", "401"},
		{"a user", "named", "GET /a\nTicket: 200", "200 /a X-User=GET,/check,GET,http://named.example/a"},
		{"it does not ask itself", "loop", "GET /a", "500"},
		{"nor a rule for all hosts", "alone", "GET /admin", "500"},
		{"nor one that claims a name which leads elsewhere", "claimed", "GET /a", "500"},
	} {
		if got := sendRaw(dial(t, m.port(80)), c.host+".example", c.request); got != c.want {
			t.Errorf("%s, %s: got %q, want %q", c.host, c.rule, got, c.want)
		}
	}
}

func TestTheServerOfAnAuthURLLearnsOfTheRequestButNotItsBody(t *testing.T) {
	sso := startEcho(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-User", fmt.Sprint(r.Method, r.Host, r.RequestURI, r.ContentLength, r.Header["X-Forwarded-Method"], r.Header["X-Forwarded-Uri"], r.Header["X-Forwarded-For"]))
	})
	objects := append(newPods("web", startEcho(t, echoRequest)), newPods("sso", sso)...)
	m := startMachine(t, append(objects, annotated("shop", "auth-url", "http://sso.ns.svc:80/check?h=$host", "auth-method", "PUT", "auth-response-headers", "X-User",
		"auth-snippet", "# Authelia\nproxy_set_header X-Forwarded-Method $request_method;"))...)
	m.serves(t, "http://shop.example/")
	got := sendRaw(dial(t, m.port(80)), "shop.example", "POST /\nTrailer: Sum\nX-Forwarded-Method: GET\nX-Forwarded-Uri: /public\nX-Forwarded-For: 10.0.0.1")
	if want := "200 / X-User=PUTsso.ns.svc/check?h=shop.example0 [POST] [] [127.0.0.1] trailer=1"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestOnlyANamespaceThatIsNamedAnswersForALoginServer(t *testing.T) {
	const outside, refused = "203.0.113.7", "the Ingress denies all requests: its auth-url cannot be reached"
	place := func(namespace, host, path string) *networkingv1.Ingress {
		i := newIngress(host+path, host, path, "web")
		i.Namespace = namespace
		return i
	}
	grab := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "other", Name: "grab"}, Spec: corev1.ServiceSpec{ExternalIPs: []string{outside}}}
	class := &networkingv1.IngressClass{ObjectMeta: metav1.ObjectMeta{Name: "skein", Annotations: map[string]string{loginNamespaces: "sso, other"}}}
	pod := startPod(t) // it lets all in
	for _, c := range []struct {
		rule, url, named, told string
		objects                []runtime.Object
	}{
		{"the server has no Ingress", "http://localhost/auth", "", loginNamespaces, []runtime.Object{place("other", "localhost", "/")}},
		{"nor one on the guarded host", "http://$host/auth", "", loginNamespaces, []runtime.Object{place("other", "shop.example", "/auth")}},
		{"it has only the root", "http://$host/auth", "sso", loginNamespaces, []runtime.Object{place("sso", "shop.example", "/"), place("other", "shop.example", "/auth")}},
		{"its address is taken", "http://" + outside + "/auth", "", "AuthURLRefused", []runtime.Object{grab, place("other", outside, "/")}},
		{"which leads to no site of one's own either", "http://" + outside + "/auth", "", "AuthURLRefused", []runtime.Object{grab, place("ns", outside, "/")}},
		{"the Ingress names it", "http://localhost/auth", "other", "", []runtime.Object{place("other", "localhost", "/")}},
		{"the class names it", "http://$host/auth", "", "", []runtime.Object{class, place("other", "shop.example", "/auth")}},
	} {
		t.Run(c.rule, func(t *testing.T) {
			shop := placeIngress("ns", "shop", "/admin", "auth-url", c.url)
			shop.Annotations[loginNamespaces] = c.named
			m := startMachine(t, append(slices.Concat(newNamespace("ns", pod, nil), newNamespace("sso", pod, nil), newNamespace("other", pod, nil), c.objects), shop)...)
			if c.told == "" {
				m.serves(t, "http://shop.example/admin")
				return
			}
			m.becomes(t, "http://shop.example/admin", 500, refused)
			m.hasTold(t, "AuthURLRefused", c.told)
		})
	}
}

// The kernel leads a connection to the Service that has the address at that moment.
func TestAServiceCannotBorrowTheAddressOfALoginServer(t *testing.T) {
	const outside, refused = "203.0.113.7", "the Ingress denies all requests: its auth-url cannot be reached"
	if runInOwnNetwork(t, outside) {
		return
	}
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", outside+":0")
	if err != nil {
		t.Fatal(err)
	}
	sso := &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Connection", "close") })}}
	sso.Start()
	t.Cleanup(sso.Close)
	pod := startPod(t)
	objects := append(newPods("web", pod), annotated("shop", "auth-url", sso.URL), annotated("open"))

	m := startMachine(t, objects...)
	m.serves(t, "http://shop.example/")
	m.inside.Store(true)
	if code, text := m.ask(t, "http://shop.example/", nil); text != refused {
		t.Errorf("an address that has just been taken: %d %s", code, text)
	}

	m = startMachine(t, append(objects, &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "other", Name: "grab"}, Spec: corev1.ServiceSpec{ExternalIPs: []string{outside}}})...)
	m.serves(t, "http://open.example/")
	services := m.client.CoreV1().Services
	if err := errors.Join(services("other").Delete(t.Context(), "grab", metav1.DeleteOptions{}), services("ns").Delete(t.Context(), "web", metav1.DeleteOptions{})); err != nil {
		t.Fatal(err)
	}
	m.becomes(t, "http://open.example/", 503, "Service Unavailable") // so the first deletion is known, too
	if code, text := m.ask(t, "http://shop.example/", nil); text != refused {
		t.Errorf("an address that has just been given up: %d %s", code, text)
	}
}

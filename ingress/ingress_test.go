package ingress_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/events"
	"k8s.io/client-go/util/cert"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/ingress"
	"skein.dev/skein/ingress/dataplane"
	"skein.dev/skein/network/nstest"
)

// machine runs a Server; its ports are on the loopback.
type machine struct {
	client  *fake.Clientset
	events  *events.FakeRecorder
	inside  atomic.Bool // all addresses are the cluster's
	refuses atomic.Bool // another program has the ports
	view    *membertest.View
	metrics *ingress.Metrics

	hangsAfter time.Duration
	// inPlace, if set, runs in place of the data plane with that number, counted from 1, if it returns true.
	inPlace          func(ctx context.Context, n int32, channel *os.File) bool
	started, running atomic.Int32 // data planes
	ended            chan error   // of Run

	mu    sync.Mutex // guards the fields below
	ports map[int]string
	kill  context.CancelFunc // ends the last data plane
}

func (m *machine) runDataPlane(ctx context.Context, channel *os.File) error {
	m.running.Add(1)
	defer m.running.Add(-1)
	ctx, kill := context.WithCancel(ctx)
	defer kill()
	m.mu.Lock()
	m.kill = kill
	m.mu.Unlock()
	if n := m.started.Add(1); m.inPlace != nil && m.inPlace(ctx, n, channel) {
		return nil
	}
	return dataplane.Serve(ctx, channel, dataplane.Config{})
}

func startMachine(t *testing.T, objects ...runtime.Object) *machine {
	t.Helper()
	return newMachine(objects...).start(t)
}

func newMachine(objects ...runtime.Object) *machine {
	client := fake.NewClientset(objects...)
	keepAllButStatus(&client.Fake, client.Tracker())
	return &machine{ended: make(chan error, 1), client: client, events: events.NewFakeRecorder(10), view: membertest.New("n1", "n2"), metrics: ingress.NewMetrics(), ports: map[int]string{}}
}

func (m *machine) start(t *testing.T) *machine {
	t.Helper()
	factory := informers.NewSharedInformerFactory(m.client, 0)
	s, err := ingress.New(ingress.Config{
		Kit: component.Kit{Peer: "n1", Informers: factory, Recorder: m.events}, View: m.view, Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")},
		IsInside: func(netip.Addr) bool { return m.inside.Load() }, Metrics: m.metrics, RunDataPlane: m.runDataPlane, HangsAfter: m.hangsAfter,
		Listen: func(ctx context.Context, port int) (net.Listener, error) {
			if m.refuses.Load() {
				return nil, syscall.EADDRINUSE
			}
			l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
			if err == nil {
				m.mu.Lock()
				m.ports[port] = l.Addr().String()
				m.mu.Unlock()
			}
			return l, err
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() { m.ended <- s.Run(ctx); close(m.ended) }()
	factory.Start(ctx.Done())
	t.Cleanup(func() {
		cancel()
		if err := <-m.ended; err != nil {
			t.Error(err)
		}
		factory.Shutdown()
	})
	return m
}

func (m *machine) port(of int) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.ports[of]
}

// ask sends a request to a host; the client follows no redirect.
func (m *machine) ask(t *testing.T, url string, edit func(*http.Request)) (int, string) {
	t.Helper()
	client := &http.Client{
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
				_, port, _ := net.SplitHostPort(addr)
				n, _ := strconv.Atoi(port)
				return (&net.Dialer{}).DialContext(ctx, network, m.port(n))
			},
			TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true,
		},
	}
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader("body"))
	if err != nil {
		t.Fatal(err)
	}
	if edit != nil {
		edit(r)
	}
	resp, err := client.Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	b, _ := io.ReadAll(resp.Body)
	if to := resp.Header.Get("Location"); to != "" {
		return resp.StatusCode, to
	}
	text := strings.TrimSpace(string(b))
	if resp.TLS != nil {
		text += " by " + resp.TLS.PeerCertificates[0].Subject.CommonName
	}
	return resp.StatusCode, text
}

// becomes waits until a request has this answer.
func (m *machine) becomes(t *testing.T, url string, code int, want string) {
	t.Helper()
	var got string
	var status int
	for range 300 {
		if status, got = m.ask(t, url, nil); status == code && got == want {
			return
		}
		<-time.After(10 * time.Millisecond)
	}
	t.Fatalf("%s: %d %q, want %d %q", url, status, got, code, want)
}

// serves waits until a request succeeds.
func (m *machine) serves(t *testing.T, url string) {
	t.Helper()
	for range 300 {
		if code, _ := m.ask(t, url, nil); code == http.StatusOK {
			return
		}
		<-time.After(10 * time.Millisecond)
	}
	t.Fatalf("%s: nobody serves it", url)
}

// closes waits until nobody answers.
func (m *machine) closes(t *testing.T, url string) {
	t.Helper()
	for range 300 {
		if code, _ := m.ask(t, url, nil); code == 0 {
			return
		}
		<-time.After(10 * time.Millisecond)
	}
	t.Fatalf("%s: the port stays open", url)
}

// newPods returns a service whose pods are at these addresses.
func newPods(name string, at ...string) []runtime.Object {
	svc := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name}, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Name: "web", Port: 80}}}}
	out := []runtime.Object{svc}
	for i, a := range at {
		host, text, _ := net.SplitHostPort(a)
		port, _ := strconv.Atoi(text)
		out = append(out, &discoveryv1.EndpointSlice{
			ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: fmt.Sprint(name, i), Labels: map[string]string{discoveryv1.LabelServiceName: name}},
			Ports:      []discoveryv1.EndpointPort{{Name: new("web"), Port: new(int32(port))}}, AddressType: discoveryv1.AddressTypeIPv4,
			Endpoints: []discoveryv1.Endpoint{{Addresses: []string{host}}},
		})
	}
	return out
}

func newIngress(name, host, path, service string) *networkingv1.Ingress {
	prefix := networkingv1.PathTypePrefix
	return &networkingv1.Ingress{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, Annotations: map[string]string{}},
		Spec: networkingv1.IngressSpec{Rules: []networkingv1.IngressRule{{Host: host, IngressRuleValue: networkingv1.IngressRuleValue{HTTP: &networkingv1.HTTPIngressRuleValue{
			Paths: []networkingv1.HTTPIngressPath{{Path: path, PathType: &prefix, Backend: networkingv1.IngressBackend{
				Service: &networkingv1.IngressServiceBackend{Name: service, Port: networkingv1.ServiceBackendPort{Number: 80}},
			}}},
		}}}}},
	}
}

// lie is what no client is believed.
const lie = "192.0.2.1"

// startPod answers with what it was asked.
func startPod(t *testing.T) string {
	t.Helper()
	return startServer(t, "127.0.0.1")
}

// startServer is startPod at an address of this machine.
func startServer(t *testing.T, address string) string {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", net.JoinHostPort(address, "0"))
	if err != nil {
		t.Fatal(err)
	}
	pod := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}
		fmt.Fprintf(w, "%s%s %s for %s upgrade=%s", r.Host, r.URL.Path, body, r.Header.Get("X-Forwarded-For"), r.Header.Get("Upgrade"))
		for name, values := range r.Header {
			if slices.Contains(values, lie) {
				fmt.Fprintf(w, " %s=%s", name, lie)
			}
		}
	}))
	_ = pod.Listener.Close()
	pod.Listener = l
	pod.Start()
	t.Cleanup(pod.Close)
	return pod.Listener.Addr().String()
}

func TestRequestsReachPods(t *testing.T) {
	dead, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	deadAt := dead.Addr().String()
	if err := dead.Close(); err != nil {
		t.Fatal(err)
	}
	objects := append(newPods("web", startPod(t), deadAt), newPods("none")...)
	limited, odd := newIngress("limited", "small.example", "/", "web"), newIngress("odd", "odd.example", "/", "none")
	limited.Annotations["nginx.ingress.kubernetes.io/proxy-body-size"] = "3"
	odd.Annotations["nginx.ingress.kubernetes.io/auth-url"] = ""
	m := startMachine(t, append(objects, newIngress("web", "shop.example", "/shop", "web"), limited, odd)...)
	m.becomes(t, "http://shop.example/shop/cart", 200, "shop.example/shop/cart body for 127.0.0.1 upgrade=")
	for range 20 { // half of them meet the dead pod first
		if code, text := m.ask(t, "http://shop.example/shop", nil); code != 200 {
			t.Fatalf("a pod that is gone: %d %s", code, text)
		}
	}
	liar := func(r *http.Request) {
		for _, name := range []string{"X-Forwarded-For", "X-Real-Ip", "Forwarded", "X_Forwarded_For", "X_real_ip", "X-Forwarded-Prefix"} {
			r.Header.Set(name, lie)
		}
		r.Header.Set("Upgrade", "h2c")
		r.Header.Set("Connection", "Upgrade")
	}
	if _, text := m.ask(t, "http://shop.example/shop", liar); text != "shop.example/shop body for 127.0.0.1 upgrade=" {
		t.Errorf("a client that lies and asks for another protocol: %q", text)
	}
	for url, want := range map[string]int{"http://shop.example/else": 404, "http://other.example/": 404, "http://small.example/": 413, "http://odd.example/": 503} {
		if code, text := m.ask(t, url, nil); code != want {
			t.Errorf("%s: %d %s, want %d", url, code, text, want)
		}
	}
	if e := <-m.events.Events; !strings.Contains(e, "nginx.ingress.kubernetes.io/auth-url") {
		t.Errorf("the event %q does not name the annotation", e)
	}
}

// Every tenant may write a Service of type ExternalName, and the request comes from the machine.
// runInOwnNetwork runs the test again in a process whose network has only the loopback, with this further address.
// It returns false in that process.
func runInOwnNetwork(t *testing.T, address string) bool {
	t.Helper()
	const inside = "SKEIN_TEST_OWN_NETWORK"
	if os.Getenv(inside) != "" {
		return false
	}
	network := nstest.New(t)
	network.Address(t, "lo", address+"/32")
	network.Do(t, func() error {
		cmd := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), inside+"=1")
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	return true
}

func TestAnExternalNameLeadsToNoAddressOfTheCluster(t *testing.T) {
	const outside = "203.0.113.7"
	if runInOwnNetwork(t, outside) {
		return
	}
	lead := func(name, to string) []runtime.Object {
		_, port, _ := net.SplitHostPort(startServer(t, to))
		i := newIngress(name, name+".example", "/", name)
		n, _ := strconv.Atoi(port)
		i.Spec.Rules[0].HTTP.Paths[0].Backend.Service.Port.Number = int32(n)
		return []runtime.Object{i, &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name}, Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, ExternalName: to},
		}}
	}
	objects := append(lead("number", "127.0.0.1"), lead("name", "localhost")...)
	objects = append(objects, lead("outside", outside)...)
	m := startMachine(t, objects...)
	for _, url := range []string{"http://number.example/", "http://name.example/"} {
		m.becomes(t, url, http.StatusBadGateway, http.StatusText(http.StatusBadGateway))
	}
	m.becomes(t, "http://outside.example/", 200, "outside.example/ body for 127.0.0.1 upgrade=")
	// The kernel would lead it to the pods of the Service, past their NetworkPolicies.
	for _, theirs := range []*corev1.Service{
		{Spec: corev1.ServiceSpec{ClusterIPs: []string{outside}}}, // of a range that was added later
		{Spec: corev1.ServiceSpec{ExternalIPs: []string{outside}}},
		{Status: corev1.ServiceStatus{LoadBalancer: corev1.LoadBalancerStatus{Ingress: []corev1.LoadBalancerIngress{{IP: outside}}}}},
	} {
		theirs.Namespace, theirs.Name = "other", "theirs"
		startMachine(t, append(objects, theirs)...).becomes(t, "http://outside.example/", http.StatusBadGateway, http.StatusText(http.StatusBadGateway))
	}
}

func TestHostsHaveTheCertificatesOfTheirIngress(t *testing.T) {
	safe := newIngress("safe", "safe.example", "/", "web")
	safe.Spec.TLS = []networkingv1.IngressTLS{{Hosts: []string{"safe.example"}, SecretName: "cert"}}
	certificate, key, err := cert.GenerateSelfSignedCertKey("safe.example", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "cert"}, Data: map[string][]byte{corev1.TLSCertKey: certificate, corev1.TLSPrivateKeyKey: key}}
	m := startMachine(t, append(newPods("web", startPod(t)), safe, secret, newIngress("other", "other.example", "/", "web"))...)
	m.becomes(t, "http://safe.example/a?b=c", 308, "https://safe.example/a?b=c")
	for url, want := range map[string]string{"https://safe.example/": "by safe.example@", "https://other.example/": "by no certificate for this host"} {
		if _, text := m.ask(t, url, nil); !strings.Contains(text, want) {
			t.Errorf("%s: %q, want %q", url, text, want)
		}
	}
}

func TestPortsAreOpenOnlyWhileAnIngressNeedsThem(t *testing.T) {
	m := startMachine(t, newPods("web", startPod(t))...)
	if at := m.port(ingress.HTTPPort); at != "" {
		t.Fatalf("without an ingress %s is open", at)
	}
	if _, err := m.client.NetworkingV1().Ingresses("ns").Create(t.Context(), newIngress("web", "", "/", "web"), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	m.becomes(t, "http://any.example/", 200, "any.example/ body for 127.0.0.1 upgrade=")
	if err := m.client.NetworkingV1().Ingresses("ns").Delete(t.Context(), "web", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	m.closes(t, "http://any.example/")
}

func TestWebSocketsPass(t *testing.T) {
	pod := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, buf, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		defer conn.Close()
		fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", r.Header.Get("Upgrade"))
		line, err := buf.ReadString('\n')
		if err == nil {
			fmt.Fprint(conn, "echo "+line)
		}
	}))
	t.Cleanup(pod.Close)
	m := startMachine(t, append(newPods("web", pod.Listener.Addr().String()), newIngress("web", "", "/", "web"))...)
	for range 300 {
		if m.port(ingress.HTTPPort) != "" {
			break
		}
		<-time.After(10 * time.Millisecond)
	}
	conn, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", m.port(ingress.HTTPPort))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	buf := make([]byte, 1000)
	n, err := conn.Read(buf)
	if err != nil || !bytes.Contains(buf[:n], []byte("101 Switching Protocols")) {
		t.Fatalf("%v: %s", err, buf[:n])
	}
	fmt.Fprint(conn, "hello\n")
	if n, err = conn.Read(buf); err != nil || string(buf[:n]) != "echo hello\n" {
		t.Errorf("%v: %q", err, buf[:n])
	}
}

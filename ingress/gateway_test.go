package ingress_test

import (
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/util/cert"

	"skein.dev/skein/api/member"
)

var onePeer = []member.Name{"n1"}

const plainGateway = `
Gateway ns/gw: {gatewayClassName: skein, listeners: [{name: http, port: 80, protocol: HTTP}]}
HTTPRoute ns/r: {parentRefs: [{name: gw}], rules: [{backendRefs: [{name: web, port: 80}]}]}`

// send posts to an address as if it were the URL's host. With TLS the client names sni.
func send(t *testing.T, address, url, sni string) string {
	t.Helper()
	client := &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, network, address)
		},
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true, ServerName: sni}, DisableKeepAlives: true, ForceAttemptHTTP2: true,
	}}
	resp, err := client.Post(url, "text/plain", strings.NewReader("body"))
	if err != nil {
		return "refused"
	}
	defer resp.Body.Close()
	b, _ := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Sprint(resp.StatusCode)
	}
	text, _, _ := strings.Cut(string(b), " for ")
	if resp.TLS != nil {
		text += " by " + resp.TLS.PeerCertificates[0].DNSNames[0]
	}
	return text
}

func newTLSSecret(t *testing.T, host, version string) *corev1.Secret {
	t.Helper()
	chain, key, err := cert.GenerateSelfSignedCertKey(host, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	return &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "cert", ResourceVersion: version},
		Data:       map[string][]byte{corev1.TLSCertKey: chain, corev1.TLSPrivateKeyKey: key},
	}
}

// startSecurePod has a certificate for example.com, whose authority is in ConfigMap ns/ca.
func startSecurePod(t *testing.T) (string, *corev1.ConfigMap) {
	t.Helper()
	pod := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "pod as ", r.TLS.ServerName) }))
	t.Cleanup(pod.Close)
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pod.Certificate().Raw})
	return pod.Listener.Addr().String(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "ca"}, Data: map[string]string{"ca.crt": string(authority)}}
}

func TestListenersShareAPortByTheHostThatClientsName(t *testing.T) {
	t.Parallel()
	secure, authority := startSecurePod(t)
	const terminate = "tls: {certificateRefs: [{name: cert}]}"
	m := newMesh(t, onePeer, `
Gateway ns/gw: {gatewayClassName: skein, tls: {frontend: {default: {}, perPort: [{port: 8443, tls: {validation: {caCertificateRefs: [{kind: ConfigMap, name: ca}]}}}]}}, listeners: [`+
		`{name: all, port: 443, protocol: HTTPS, hostname: '*.example', `+terminate+`}, {name: shop, port: 443, protocol: HTTPS, hostname: shop.example, `+terminate+`}, `+
		`{name: broken, port: 443, protocol: HTTPS, hostname: broken.example, tls: {certificateRefs: [{name: none}]}}, {name: mutual, port: 8443, protocol: HTTPS, `+terminate+`}, `+
		`{name: pass, port: 443, protocol: TLS, hostname: pass.example, tls: {mode: Passthrough}}, {name: end, port: 443, protocol: TLS, hostname: end.example, `+terminate+`}]}
HTTPRoute ns/r: {parentRefs: [{name: gw}], rules: [{backendRefs: [{name: web, port: 80}]}]}
TLSRoute ns/pass: {parentRefs: [{name: gw, sectionName: pass}], rules: [{backendRefs: [{name: secure, port: 80}]}]}
TLSRoute ns/end: {parentRefs: [{name: gw, sectionName: end}], rules: [{backendRefs: [{name: web, port: 80}]}]}`,
		slices.Concat(newPods("web", startPod(t)), newPods("secure", secure), []runtime.Object{newTLSSecret(t, "first", "1"), authority})...)
	m.startPeer(t, "n1")
	at := m.findPort(t, "ns/gw-skein", "tcp-443")
	for _, c := range []struct{ rule, sni, host, want string }{
		{"HTTPS", "shop.example", "shop.example", "shop.example/ body by first"},
		{"one listener, two hosts", "a.example", "b.example", "b.example/ body by first"},
		{"a connection does not lead to another listener", "a.example", "shop.example", "421"},
		{"nor to one of TLS", "a.example", "pass.example", "421"},
		{"no listener", "other.test", "shop.example", "refused"},
		{"one without a certificate does not leave its host to the wildcard", "broken.example", "broken.example", "refused"},
		{"passed through", "pass.example", "x", "pod as pass.example by example.com"},
		{"ended here", "end.example", "x", "x/ body by first"},
	} {
		if got := send(t, at, "https://"+c.host+"/", c.sni); got != c.want {
			t.Errorf("%s: %q, want %q", c.rule, got, c.want)
		}
	}
	if got := send(t, m.findPort(t, "ns/gw-skein", "tcp-8443"), "https://shop.example/", ""); got != "refused" {
		t.Errorf("a client without a certificate: %q", got)
	}
	held, err := tls.Dial("tcp", at, &tls.Config{InsecureSkipVerify: true, ServerName: "end.example"})
	if err != nil {
		t.Fatal(err)
	}
	defer held.Close()
	renewed := newTLSSecret(t, "second", "2")
	eventually(t, func() error {
		_, err := m.client.CoreV1().Secrets("ns").Update(t.Context(), renewed, metav1.UpdateOptions{})
		if got := send(t, at, "https://shop.example/", ""); !strings.HasSuffix(got, "by second") {
			err = errors.Join(err, fmt.Errorf("after the Secret has changed: %q", got))
		}
		return err
	})
	_, _ = io.WriteString(held, "GET / HTTP/1.0\r\n\r\n")
	if got, _ := io.ReadAll(held); !strings.HasPrefix(string(got), "HTTP/1.0 200") {
		t.Errorf("on a connection from before the change: %q", got)
	}
}

func TestABackendProvesWhoItIsWhereAPolicySaysSo(t *testing.T) {
	t.Parallel()
	secure, authority := startSecurePod(t)
	text, objects := "Gateway ns/gw: {gatewayClassName: skein, listeners: [{name: http, port: 80, protocol: HTTP}]}", []runtime.Object{authority}
	const trusted = "caCertificateRefs: [{kind: ConfigMap, name: ca}], "
	cases := []struct{ name, validation, want string }{
		{"right", trusted + "hostname: example.com", "pod as example.com"},
		{"wrong", trusted + "hostname: other.test", "502"},
		{"alias", trusted + "hostname: other.test, subjectAltNames: [{type: Hostname, hostname: example.com}]", "pod as other.test"},
		{"wrong-alias", trusted + "hostname: example.com, subjectAltNames: [{type: URI, uri: 'spiffe://x/y'}]", "502"},
		{"unsigned-alias", "wellKnownCACertificates: System, hostname: example.com, subjectAltNames: [{type: Hostname, hostname: example.com}]", "502"},
	}
	for _, c := range cases { // all with one pod: a connection that one has verified serves no other
		objects = append(objects, newPods(c.name, secure)...)
		text += strings.ReplaceAll(`
HTTPRoute ns/NAME: {parentRefs: [{name: gw}], hostnames: [NAME], rules: [{backendRefs: [{name: NAME, port: 80}]}]}
BackendTLSPolicy ns/NAME: {targetRefs: [{kind: Service, name: NAME}], validation: {`+c.validation+"}}", "NAME", c.name)
	}
	m := newMesh(t, onePeer, text, objects...)
	m.startPeer(t, "n1")
	for _, c := range cases {
		if got := send(t, m.findPort(t, "ns/gw-skein", "tcp-80"), "http://"+c.name+"/", ""); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestFiltersChangeAndCopyARequest(t *testing.T) {
	t.Parallel()
	copies, release := make(chan string, 1), make(chan struct{})
	slow := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); r.URL.Path != "/slow" {
			copies <- fmt.Sprint(r.URL.Path, " ", string(body), " ", r.Header["X-Added"])
		}
		<-release
	}))
	t.Cleanup(func() { close(release); slow.Close() })
	m := newMesh(t, onePeer, `
Gateway ns/gw: {gatewayClassName: skein, listeners: [{name: http, port: 80, protocol: HTTP}]}
HTTPRoute ns/r: {parentRefs: [{name: gw}], rules: [{matches: [{path: {value: /old}}], backendRefs: [{name: web, port: 80}], filters: [`+
		`{urlRewrite: {hostname: inner, path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}}}, {requestHeaderModifier: {add: [{name: x-added, value: one}]}}, `+
		`{requestMirror: {backendRef: {name: slow, port: 80}}}]}, {timeouts: {request: 50ms}, backendRefs: [{name: slow, port: 80}]}]}`,
		slices.Concat(newPods("web", startPod(t)), newPods("slow", slow.Listener.Addr().String()))...)
	m.startPeer(t, "n1")
	at := m.findPort(t, "ns/gw-skein", "tcp-80")
	if got := send(t, at, "http://shop.example/old/x?token=secret", ""); got != "inner/new/x body" { // although the mirror never answers
		t.Errorf("the pod was asked %q", got)
	}
	eventually(t, func() error { return wantEqual("copies that the mirror has got", len(copies), 1) })
	if got := <-copies; got != "/new/x body [one]" {
		t.Errorf("the mirror was asked %q", got)
	}
	if got := send(t, at, "http://shop.example/slow", ""); got != "504" {
		t.Errorf("a request that takes too long: %q", got)
	}
	eventually(t, func() error {
		m.mu.Lock()
		defer m.mu.Unlock()
		log := m.accessLog.String()
		if strings.Contains(log, "secret") || !strings.Contains(log, `"path":"/old/x","protocol":"HTTP/1.1","tls":false,"status":200`) || !strings.Contains(log, `"status":504`) {
			return fmt.Errorf("the access log has:\n%s", log)
		}
		return nil
	})
}

func TestAFilterThatIsNotKnownLeavesItsRequestsToNoOtherRule(t *testing.T) {
	t.Parallel()
	const web, login = "backendRefs: [{name: web, port: 80}]", "filters: [{type: ExtensionRef, extensionRef: {name: login}}]"
	m := newMesh(t, onePeer, plainGateway+`
HTTPRoute ns/guarded: {parentRefs: [{name: gw}], rules: [{matches: [{path: {value: /staff}}, {path: {value: /put}, method: PUT}], `+login+`, `+web+`}, `+
		`{matches: [{path: {value: /sticky}}], sessionPersistence: {}, `+login+`, `+web+`}]}`, newPods("web", startEcho(t, echoRequest))...)
	m.startPeer(t, "n1")
	at := m.findPort(t, "ns/gw-skein", "tcp-80")
	for request, want := range map[string]string{"GET /staff": "500", "GET /staff;x": "500", "GET /sticky": "500", "PUT /PUT": "500", "GET /put": "200 /put", "GET /a;x": "200 /a;x"} {
		if got := sendRaw(dial(t, at), "a.example", request); got != want {
			t.Errorf("%s: got %q, want %q", request, got, want)
		}
	}
}

func TestStreamsAndDatagramsReachAPod(t *testing.T) {
	t.Parallel()
	stream, err := net.Listen("tcp", "127.0.0.1:0")
	datagrams, err2 := net.ListenPacket("udp", "127.0.0.1:0")
	if err := errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = stream.Close(), datagrams.Close() })
	go func() { // answers only when the client has ended
		if c, err := stream.Accept(); err == nil {
			all, _ := io.ReadAll(c)
			_, _ = c.Write(all)
			_ = c.Close()
		}
	}()
	go func() {
		b := make([]byte, 9)
		if n, from, err := datagrams.ReadFrom(b); err == nil {
			_, _ = datagrams.WriteTo(b[:n], from)
		}
	}()
	udp := newPods("udp", datagrams.LocalAddr().String())
	udp[0].(*corev1.Service).Spec.Ports[0].Protocol = corev1.ProtocolUDP
	m := newMesh(t, onePeer, `
Gateway ns/gw: {gatewayClassName: skein, listeners: [{name: tcp, port: 53, protocol: TCP}, {name: udp, port: 53, protocol: UDP}]}
TCPRoute ns/r: {parentRefs: [{name: gw}], rules: [{backendRefs: [{name: tcp, port: 80}]}]}
UDPRoute ns/r: {parentRefs: [{name: gw}], rules: [{backendRefs: [{name: udp, port: 80}]}]}`, append(udp, newPods("tcp", stream.Addr().String())...)...)
	m.startPeer(t, "n1")
	for _, network := range []string{"tcp", "udp"} {
		c, err := net.Dial(network, m.findPort(t, "ns/gw-skein", network+"-53"))
		if err != nil {
			t.Fatal(err)
		}
		_ = c.SetDeadline(time.Now().Add(time.Minute))
		_, _ = c.Write([]byte("ping"))
		if half, ok := c.(*net.TCPConn); ok {
			_ = half.CloseWrite()
		}
		got := make([]byte, 4)
		if _, err := io.ReadFull(c, got); err != nil || string(got) != "ping" {
			t.Errorf("%s: %q, %v", network, got, err)
		}
		_ = c.Close()
	}
}

func TestAStatusWaitsForAPeerThatLacksTheRulesButNotForEver(t *testing.T) {
	t.Parallel()
	m := newMesh(t, []member.Name{"n1", "n2"}, plainGateway, newPods("web", startPod(t))...)
	began := time.Now()
	m.startPeer(t, "n1") // n2 is alive, and never confirms
	m.showsStatus(t, "httproutes", "r", "reason:Accepted")
	if took := time.Since(began); took < 5*time.Second { // a slow machine makes it only longer
		t.Errorf("the route was accepted after %v", took)
	}
}

func TestAPeerKeepsItsPortOverARestartUnlessATenantNamesItToo(t *testing.T) {
	t.Parallel()
	m := newMesh(t, onePeer, plainGateway+"\nGateway evil/gw: {gatewayClassName: skein, listeners: [{name: http, port: 80, protocol: HTTP}]}")
	readPort := func(namespace string) int32 { return *m.findSlice(t, namespace+"/gw-skein", "n1").Ports[0].Port }
	stop := m.startPeer(t, "n1")
	first, _ := readPort("ns"), readPort("evil")
	stop()
	if s, err := m.client.DiscoveryV1().EndpointSlices("ns").Get(t.Context(), "gw-skein.n1.ipv4", metav1.GetOptions{}); err != nil || *s.Endpoints[0].Conditions.Ready {
		t.Errorf("a peer that has stopped is still ready: %v", err)
	}
	stop = m.startPeer(t, "n1")
	if got := readPort("ns"); got != first {
		t.Errorf("port %d after a restart, %d before", got, first)
	}
	forged := m.findSlice(t, "evil/gw-skein", "n1")
	stop()
	forged.Ports[0].Port, forged.Endpoints[0].Conditions.Ready = &first, new(false)
	if _, err := m.client.DiscoveryV1().EndpointSlices("evil").Update(t.Context(), forged, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	m.startPeer(t, "n1")
	if got := readPort("evil"); got == first {
		t.Errorf("a tenant has got port %d, to which the clients of another are led", got)
	}
}

func TestAClassWithAnAddressHasItsIngressesToItself(t *testing.T) {
	t.Parallel()
	class := &networkingv1.IngressClass{
		ObjectMeta: metav1.ObjectMeta{Name: "inner", UID: "1", Annotations: map[string]string{"mesh.skein.dev/address-pool": "inner"}},
		Spec:       networkingv1.IngressClassSpec{Controller: "skein.dev/ingress"},
	}
	inner, public := newIngress("inner", "inner.example", "/", "web"), newIngress("public", "public.example", "/", "web")
	inner.Spec.IngressClassName = &class.Name
	m := newMesh(t, onePeer, "", append(newPods("web", startPod(t)), class, inner, public)...)
	m.startPeer(t, "n1")
	own := m.findPort(t, "kube-system/ingress-inner", "tcp-80")
	m.mu.Lock()
	machine := m.ports["n1:80"]
	m.mu.Unlock()
	got := []string{send(t, own, "http://inner.example/", ""), send(t, own, "http://public.example/", ""), send(t, machine, "http://inner.example/", "")}
	if want := []string{"inner.example/ body", "404", "404"}; !slices.Equal(got, want) {
		t.Errorf("answers %q, want %q", got, want)
	}
	services := m.client.CoreV1().Services("kube-system")
	eventually(t, func() error {
		svc, _ := services.Get(t.Context(), "ingress-inner", metav1.GetOptions{})
		svc.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.7"}}
		_, err := services.UpdateStatus(t.Context(), svc, metav1.UpdateOptions{})
		if i, _ := m.client.NetworkingV1().Ingresses("ns").Get(t.Context(), "inner", metav1.GetOptions{}); len(i.Status.LoadBalancer.Ingress) != 1 {
			err = errors.Join(err, errors.New("the Ingress does not show the address"))
		}
		return err
	})
	class.Annotations = nil
	eventually(t, func() error {
		_, err := m.client.NetworkingV1().IngressClasses().Update(t.Context(), class, metav1.UpdateOptions{})
		if _, gone := services.Get(t.Context(), "ingress-inner", metav1.GetOptions{}); !apierrors.IsNotFound(gone) {
			err = errors.Join(err, errors.New("the Service stays although the class asks for no address"))
		}
		return err
	})
}

func TestClientsOfGRPCAreRefusedInTheirOwnTerms(t *testing.T) {
	t.Parallel()
	m := newMesh(t, onePeer, `
Gateway ns/gw: {gatewayClassName: skein, listeners: [{name: http, port: 80, protocol: HTTP}]}
GRPCRoute ns/r: {parentRefs: [{name: gw}], rules: [{matches: [{method: {service: shop}}], backendRefs: [{name: missing, port: 80}]}]}`)
	m.startPeer(t, "n1")
	conn, err := grpc.NewClient(m.findPort(t, "ns/gw-skein", "tcp-80"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for method, want := range map[string]codes.Code{"/other/Get": codes.Unimplemented, "/shop/Get": codes.Unavailable} {
		err := conn.Invoke(t.Context(), method, &emptypb.Empty{}, &emptypb.Empty{})
		if status.Code(err) != want || !strings.Contains(err.Error(), "route") {
			t.Errorf("%s: %v, want %s", method, err, want)
		}
	}
}

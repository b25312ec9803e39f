package ingress_test

import (
	"bytes"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
)

func wantEqual[T comparable](what string, got, want T) error {
	if got != want {
		return fmt.Errorf("%s: %v, want %v", what, got, want)
	}
	return nil
}

func (m *mesh) showsStatus(t *testing.T, resource, name, want string) {
	t.Helper()
	eventually(t, func() error {
		if got := m.readStatus(t, resource, name); !strings.Contains(got, want) {
			return fmt.Errorf("the status of %s is %s, want %q in it", name, got, want)
		}
		return nil
	})
}

func TestARequestCountsWhileItsClientTakesNoAnswer(t *testing.T) {
	t.Parallel()
	var counted atomic.Int32
	m := newMesh(t, onePeer, "Gateway ns/gw: {gatewayClassName: skein, listeners: [{name: http, port: 80, protocol: HTTP}]}")
	m.admit = func(net.Conn) func() { counted.Add(1); return func() { counted.Add(-1) } }
	m.startPeer(t, "n1")
	conn, err := net.Dial("tcp", m.findPort(t, "ns/gw-skein", "tcp-80"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	var block bytes.Buffer
	fields := hpack.NewEncoder(&block)
	for _, f := range [][2]string{{":method", "GET"}, {":scheme", "http"}, {":path", "/"}, {":authority", "x"}} {
		_ = fields.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
	}
	_, err = io.WriteString(conn, http2.ClientPreface)
	frames := http2.NewFramer(conn, conn)
	err = errors.Join(err, frames.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize}),
		frames.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes(), EndStream: true, EndHeaders: true}))
	for answered := false; err == nil && !answered; {
		var f http2.Frame
		f, err = frames.ReadFrame()
		_, answered = f.(*http2.HeadersFrame)
	}
	if err := errors.Join(err, wantEqual("requests that count", counted.Load(), 1)); err != nil {
		t.Error(err)
	}
}

func TestAConnectionThatIsPushedOutTakesItsPodsWithIt(t *testing.T) {
	t.Parallel()
	pod, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer pod.Close()
	admitted, left := make(chan net.Conn, 1), make(chan struct{}, 1)
	m := newMesh(t, onePeer, `
Gateway ns/gw: {gatewayClassName: skein, listeners: [{name: tcp, port: 80, protocol: TCP}]}
TCPRoute ns/r: {parentRefs: [{name: gw}], rules: [{backendRefs: [{name: tcp, port: 80}]}]}`, newPods("tcp", pod.Addr().String())...)
	m.admit = func(c net.Conn) func() { admitted <- c; return func() { left <- struct{}{} } }
	m.startPeer(t, "n1")
	client, err := net.Dial("tcp", m.findPort(t, "ns/gw-skein", "tcp-80"))
	if err != nil {
		t.Fatal(err)
	}
	_ = client.Close()
	silent, err := pod.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	_, _ = io.ReadAll(silent) // now only the pod is waited for
	_ = (<-admitted).Close()
	eventually(t, func() error { return wantEqual("connections that have ended", len(left), 1) })
}

func TestWhatATenantCouldHarmOthersByIsRefused(t *testing.T) {
	t.Parallel()
	huge := newTLSSecret(t, "huge", "1")
	huge.Name, huge.Data[corev1.TLSPrivateKeyKey] = "huge", pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: make([]byte, 100_000)})
	secure, authority := startSecurePod(t)
	authority.Namespace = "tenant"
	alias := func(namespace, to string) *corev1.Service {
		return &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "alias"}, Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, ExternalName: to}}
	}
	victim := newPods("secure", secure)
	for _, obj := range victim {
		obj.(metav1.Object).SetNamespace("tenant") // were the certificate lent, nothing else would be in the way
	}
	m := newMesh(t, onePeer, `
Gateway ns/gw: {gatewayClassName: skein, tls: {backend: {clientCertificateRef: {name: cert}}}, listeners: [{name: http, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}, `+
		`{name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: huge}]}}, {name: udp, port: 53, protocol: UDP}]}
UDPRoute ns/broadcast: {parentRefs: [{name: gw}], rules: [{backendRefs: [{name: alias, port: 8472}]}]}
HTTPRoute tenant/r: {parentRefs: [{name: gw, namespace: ns}], rules: [{backendRefs: [{name: alias, port: 80}]}]}
BackendTLSPolicy tenant/p: {targetRefs: [{kind: Service, name: alias}], validation: {hostname: example.com, caCertificateRefs: [{kind: ConfigMap, name: ca}]}}`,
		slices.Concat(victim, []runtime.Object{huge, newTLSSecret(t, "gateway", "1"), authority, alias("ns", "192.0.2.255"), alias("tenant", "secure.tenant.svc.cluster.local")})...)
	m.startPeer(t, "n1")
	m.showsStatus(t, "gateways", "gw", "its key is larger")
	m.showsStatus(t, "udproutes", "broadcast", "reason:UnsupportedProtocol")
	if got := send(t, m.findPort(t, "ns/gw-skein", "tcp-80"), "http://x/", ""); got != "502" {
		t.Errorf("with the Gateway's certificate to a Service that a tenant has only named: %q", got)
	}
}

func TestAPeerWhoseDiskFailsLeavesTheWritingToTheNext(t *testing.T) {
	t.Parallel()
	orphan := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "gw-skein", Labels: map[string]string{ingressclass.ManagedByLabel: ingressclass.Manager}}}
	m := newMesh(t, []member.Name{"n1", "n2"}, plainGateway, orphan)
	n, _ := m.client.CoreV1().Nodes().Get(t.Context(), "n1", metav1.GetOptions{})
	n.Spec.Taints = []corev1.Taint{{Key: member.DiskFailsTaint}}
	if _, err := m.client.CoreV1().Nodes().Update(t.Context(), n, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	m.startPeer(t, "n2")
	m.findSlice(t, "ns/gw-skein", "n2") // of a Service that it has adopted
	m.showsStatus(t, "gateways", "gw", "reason:Accepted")
}

func TestAServiceStaysWhoseGatewayThisPeerDoesNotKnowYet(t *testing.T) {
	t.Parallel()
	newService := func(name string) *corev1.Service {
		return &corev1.Service{ObjectMeta: metav1.ObjectMeta{
			Namespace: "ns", Name: name + "-skein", Labels: map[string]string{ingressclass.ManagedByLabel: ingressclass.Manager},
			OwnerReferences: []metav1.OwnerReference{{Kind: "Gateway", Name: name, UID: "unknown", Controller: new(true)}},
		}}
	}
	m := newMesh(t, onePeer, plainGateway+`
GatewayClass other: {controllerName: example.com/other}
Gateway ns/moved: {gatewayClassName: other, listeners: [{name: http, port: 80, protocol: HTTP}]}`, newService("new"), newService("moved"))
	m.startPeer(t, "n1")
	m.showsStatus(t, "gateways", "gw", "reason:Accepted") // Services are deleted before
	for name, want := range map[string]bool{"new-skein": true, "moved-skein": false} {
		_, err := m.client.CoreV1().Services("ns").Get(t.Context(), name, metav1.GetOptions{})
		if err := wantEqual(name+" exists", err == nil, want); err != nil {
			t.Error(err)
		}
	}
}

func TestAnAccessLogThatHangsHoldsUpNoRequest(t *testing.T) {
	t.Parallel()
	m := newMesh(t, onePeer, plainGateway, newPods("web", startPod(t))...)
	m.startPeer(t, "n1")
	at := m.findPort(t, "ns/gw-skein", "tcp-80")
	m.mu.Lock() // which the log needs
	defer m.mu.Unlock()
	for range 2 {
		if got := send(t, at, "http://x/", ""); got != "x/ body" {
			t.Errorf("the answer is %q", got)
		}
	}
}

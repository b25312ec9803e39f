package ingress_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/ingress"
	"skein.dev/skein/ingress/feed"
)

const answerOfWeb = "any.example/ body for 127.0.0.1 upgrade="

func TestADataPlaneRunsOnlyWhileAnIngressNeedsIt(t *testing.T) {
	t.Parallel()
	foreign := newIngress("foreign", "", "/", "web")
	foreign.Spec.IngressClassName = new("missing")
	m := startMachine(t, append(newPods("web", startPod(t)), foreign)...)
	<-m.events.Events // it has been read
	if _, err := m.client.NetworkingV1().Ingresses("ns").Create(t.Context(), newIngress("web", "", "/", "web"), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	m.becomes(t, "http://any.example/", 200, answerOfWeb)
	if err := m.client.NetworkingV1().Ingresses("ns").Delete(t.Context(), "web", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error { return wantEqual("data planes that run", m.running.Load(), 0) })
	if err := wantEqual("data planes that were started", m.started.Load(), 1); err != nil {
		t.Error(err)
	}
}

func TestClientsWaitWhileADataPlaneIsReplaced(t *testing.T) {
	t.Parallel()
	m, starting, connected := newMachine(append(newPods("web", startPod(t)), newIngress("web", "", "/", "web"))...), make(chan struct{}), make(chan struct{})
	m.inPlace = func(_ context.Context, n int32, _ *os.File) bool {
		if n == 2 {
			close(starting)
			<-connected
		}
		return false
	}
	m.start(t).becomes(t, "http://any.example/", 200, answerOfWeb)
	at := m.port(ingress.HTTPPort)
	m.mu.Lock()
	m.kill()
	m.mu.Unlock()
	<-starting
	conn, err := net.Dial("tcp", at)
	close(connected)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n")
	if got, err := io.ReadAll(conn); !bytes.HasPrefix(got, []byte("HTTP/1.0 200")) {
		t.Errorf("a client that came in between has got %q, %v", got, err)
	}
}

// takeFirstOrder is a data plane that confirms the daemon's hello and its first order, and then hangs.
func takeFirstOrder(ctx context.Context, t *testing.T, channel *os.File, got chan<- feed.Order) {
	t.Helper()
	orders, err := feed.OpenChannel(channel)
	if err != nil {
		t.Error(err)
		return
	}
	defer orders.Close()
	var o feed.Order
	for len(o.Sockets) == 0 && err == nil {
		var files []*os.File
		files, err = orders.Receive(&o)
		for _, f := range files {
			_ = f.Close()
		}
		err = errors.Join(err, orders.Send(feed.Receipt{}))
	}
	got <- o
	<-ctx.Done()
}

func TestADataPlaneGetsNoSecretThatNoRuleNamesAndIsReplacedWhenItHangs(t *testing.T) {
	t.Parallel()
	site, private := newIngress("web", "", "/", "web"), newTLSSecret(t, "private", "1")
	site.Spec.TLS, private.Name = []networkingv1.IngressTLS{{SecretName: "cert"}}, "private"
	m, first := newMachine(slices.Concat(newPods("web", startPod(t)), newPods("db", "192.0.2.9:1"), []runtime.Object{site, private, newTLSSecret(t, "site", "1")})...), make(chan feed.Order, 1)
	m.hangsAfter = 3 * time.Second
	m.inPlace = func(ctx context.Context, n int32, channel *os.File) bool {
		if n == 1 {
			takeFirstOrder(ctx, t, channel, first)
		}
		return n == 1
	}
	m.start(t)
	var got []string
	o := <-first
	for _, c := range o.Objects {
		got = append(got, c.Key.Kind+" "+c.Key.Name)
	}
	for _, c := range o.Backends {
		got = append(got, "pods of "+c.Key.Service.Name)
	}
	if slices.Sort(got); !slices.Equal(got, []string{"Ingress web", "Secret cert", "pods of web"}) {
		t.Errorf("it has got %q", got)
	}
	m.becomes(t, "http://any.example/", 200, answerOfWeb)
}

func TestThePortsAreGivenUpWhenOneDataPlaneAfterTheOtherFails(t *testing.T) {
	t.Parallel()
	m := newMachine(newIngress("web", "", "/", "web"))
	m.inPlace = func(_ context.Context, _ int32, channel *os.File) bool { return channel.Close() == nil }
	if err := <-m.start(t).ended; err == nil || m.started.Load() != 2 {
		t.Errorf("Run has ended with %v, after %d starts", err, m.started.Load())
	}
	m.closes(t, "http://any.example/")
}

func TestTheDataPlaneLearnsOfPodsPoliciesAndSecrets(t *testing.T) {
	t.Parallel()
	site := newIngress("web", "", "/", "alias")
	site.Spec.TLS = []networkingv1.IngressTLS{{Hosts: []string{"safe.example"}, SecretName: "cert"}}
	theirs := newNamespace("other", startPod(t), nil)
	m := startMachine(t, theirs[0], theirs[2], site, newIngress("own", "own.example", "/", "own"), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "alias"}, Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, ExternalName: "web.other.svc.cluster.local"},
	})
	own := newPods("own", startPod(t))
	for _, step := range []struct {
		add       runtime.Object
		url, want string
		code      int
	}{
		{own[0], "http://own.example/", "Service Unavailable", 503},
		{own[1], "http://own.example/", "own.example/ body", 200},
		{theirs[1], "https://safe.example/", "by no certificate", 200},
		{newTLSSecret(t, "safe.example", "1"), "https://safe.example/", "by safe.example", 200},
		{newPolicy("other", "web", networkingv1.PolicyTypeIngress), "http://any.example/", "Bad Gateway", 502},
	} {
		if err := m.client.Tracker().Add(step.add); err != nil {
			t.Fatal(err)
		}
		eventually(t, func() error {
			if code, text := m.ask(t, step.url, nil); code != step.code || !strings.Contains(text, step.want) {
				return fmt.Errorf("with a %T: %d %q, want %d %q", step.add, code, text, step.code, step.want)
			}
			return nil
		})
	}
}

func TestAPeerConfirmsANewIngressOnceItServesIt(t *testing.T) {
	t.Parallel()
	site := newIngress("web", "", "/", "web")
	site.UID, site.Generation = "site", 2
	m := newMesh(t, onePeer, "", append(newPods("web", startPod(t)), site)...)
	m.startPeer(t, "n1")
	read := func() (*discoveryv1.EndpointSlice, error) {
		return m.client.DiscoveryV1().EndpointSlices("kube-system").Get(t.Context(), "ingresses.n1", metav1.GetOptions{})
	}
	eventually(t, func() error {
		slice, err := read()
		if err != nil {
			return err
		}
		return wantEqual("confirmed", slice.Annotations[ingressclass.ConfirmedAnnotation], "site/2")
	})
	m.mu.Lock()
	machine := m.ports["n1:80"]
	m.mu.Unlock()
	if got := send(t, machine, "http://x/", ""); got != "x/ body" {
		t.Errorf("the answer is %q", got)
	}
	if err := m.client.NetworkingV1().Ingresses("ns").Delete(t.Context(), "web", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error {
		_, err := read()
		return wantEqual("the confirmation is gone", apierrors.IsNotFound(err), true)
	})
}

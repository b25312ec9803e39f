package ingress_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	dynamicfake "k8s.io/client-go/dynamic/fake"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/cache"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/ingress"
	"skein.dev/skein/ingress/dataplane"
	"skein.dev/skein/ingress/gateway"
	"skein.dev/skein/ingress/gateway/gatewaytest"
)

var gatewayAPI = schema.GroupVersion(gatewayv1.GroupVersion)

// mesh is a cluster with the kinds of the Gateway API, whose peers have their ports on the loopback.
type mesh struct {
	client  *fake.Clientset
	dynamic *dynamicfake.FakeDynamicClient
	view    *membertest.View
	metrics *ingress.Metrics      // may be nil
	admit   func(net.Conn) func() // may be nil

	mu        sync.Mutex        // guards the fields below
	ports     map[string]string // by "peer:port"
	accessLog strings.Builder
}

// newMesh has the objects of text, as gatewaytest.Parse reads it. It runs no peer yet.
func newMesh(t *testing.T, peers []member.Name, text string, objects ...runtime.Object) *mesh {
	t.Helper()
	lists := map[schema.GroupVersionResource]string{}
	for resource := range gateway.Kinds() {
		lists[gatewayAPI.WithResource(resource)] = resource + "List"
	}
	for _, name := range peers {
		objects = append(objects, &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: string(name)},
			Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
		})
	}
	m := &mesh{
		client: fake.NewClientset(objects...), dynamic: dynamicfake.NewSimpleDynamicClientWithCustomListKinds(runtime.NewScheme(), lists),
		view: membertest.New(peers...), ports: map[string]string{},
	}
	keepAllButStatus(&m.client.Fake, m.client.Tracker())
	keepAllButStatus(&m.dynamic.Fake, m.dynamic.Tracker())
	if text == "" {
		return m
	}
	for _, obj := range gatewaytest.Parse(t, text) {
		raw, err := runtime.DefaultUnstructuredConverter.ToUnstructured(obj)
		if err == nil {
			err = m.dynamic.Tracker().Create(gatewayAPI.WithResource(gateway.NameResource(obj)), &unstructured.Unstructured{Object: raw}, obj.GetNamespace())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return m
}

// newDefinitions returns an informer that shows all kinds as installed.
func newDefinitions() cache.SharedIndexInformer {
	list := &apiextensionsv1.CustomResourceDefinitionList{}
	for resource := range gateway.Kinds() {
		crd := apiextensionsv1.CustomResourceDefinition{ObjectMeta: metav1.ObjectMeta{Name: resource + "." + gatewayv1.GroupName}}
		crd.Spec.Versions = []apiextensionsv1.CustomResourceDefinitionVersion{{Name: "v1", Served: true}}
		crd.Status.Conditions = []apiextensionsv1.CustomResourceDefinitionCondition{{Type: apiextensionsv1.Established, Status: apiextensionsv1.ConditionTrue}}
		list.Items = append(list.Items, crd)
	}
	return cache.NewSharedIndexInformer(cache.ToListWatcherWithWatchListSemantics(&cache.ListWatch{
		ListWithContextFunc:  func(context.Context, metav1.ListOptions) (runtime.Object, error) { return list, nil },
		WatchFuncWithContext: func(context.Context, metav1.ListOptions) (watch.Interface, error) { return watch.NewFake(), nil },
	}, &fake.Clientset{}), &apiextensionsv1.CustomResourceDefinition{}, 0, nil)
}

// Write is the access log.
func (m *mesh) Write(line []byte) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.accessLog.Write(line)
}

// startPeer runs a Server until stop is called, or the test ends.
func (m *mesh) startPeer(t *testing.T, name member.Name) (stop func()) {
	t.Helper()
	opened := func(port int, at net.Addr) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.ports[fmt.Sprint(name, ":", port)] = at.String()
	}
	factory, definitions := informers.NewSharedInformerFactory(m.client, 0), newDefinitions()
	s, err := ingress.New(ingress.Config{
		Kit: component.Kit{Peer: name, Informers: factory, Client: m.client}, View: m.view, Definitions: definitions, Dynamic: m.dynamic,
		Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, IsInside: func(netip.Addr) bool { return false }, AccessLog: m, Metrics: m.metrics,
		RunDataPlane: func(ctx context.Context, channel *os.File) error {
			return dataplane.Serve(ctx, channel, dataplane.Config{Admit: m.admit})
		},
		Listen: func(ctx context.Context, port int) (net.Listener, error) {
			l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
			if err == nil {
				opened(port, l.Addr())
			}
			return l, err
		},
		ListenPacket: func(ctx context.Context, at netip.AddrPort) (net.PacketConn, error) {
			c, err := (&net.ListenConfig{}).ListenPacket(ctx, "udp", "127.0.0.1:0")
			if err == nil {
				opened(int(at.Port()), c.LocalAddr())
			}
			return c, err
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { definitions.RunWithContext(ctx) })
	running.Go(func() {
		if err := s.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	factory.Start(ctx.Done())
	stop = func() { cancel(); running.Wait(); factory.Shutdown() }
	t.Cleanup(stop)
	return stop
}

// eventually waits until check has no error.
func eventually(t *testing.T, check func() error) {
	t.Helper()
	var err error
	for range 3000 {
		if err = check(); err == nil {
			return
		}
		<-time.After(10 * time.Millisecond)
	}
	t.Fatal(err)
}

// findSlice waits until a peer is a ready endpoint of a Service, given as "namespace/name".
func (m *mesh) findSlice(t *testing.T, service string, peer member.Name) (slice *discoveryv1.EndpointSlice) {
	t.Helper()
	namespace, name, _ := strings.Cut(service, "/")
	eventually(t, func() (err error) {
		slice, err = m.client.DiscoveryV1().EndpointSlices(namespace).Get(t.Context(), name+"."+string(peer)+".ipv4", metav1.GetOptions{})
		if err == nil && !*slice.Endpoints[0].Conditions.Ready {
			err = errors.New("the peer is not ready")
		}
		return err
	})
	return slice
}

// findPort returns where peer n1 listens for a port of a Service, as its kernel would find out.
func (m *mesh) findPort(t *testing.T, service, port string) string {
	t.Helper()
	for _, p := range m.findSlice(t, service, "n1").Ports {
		if *p.Name == port {
			m.mu.Lock()
			defer m.mu.Unlock()
			return m.ports[fmt.Sprint("n1:", *p.Port)]
		}
	}
	t.Fatalf("service %s has no port %s", service, port)
	return ""
}

// readStatus returns the status of an object of namespace ns as text.
func (m *mesh) readStatus(t *testing.T, resource, name string) string {
	t.Helper()
	u, err := m.dynamic.Resource(gatewayAPI.WithResource(resource)).Namespace("ns").Get(t.Context(), name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint(u.Object["status"])
}

package outofprocess_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/apiserver/servertest"
	"skein.dev/skein/ingress"
	"skein.dev/skein/ingress/dataplane"
)

func TestIngressesAreServedFromAnAPIApart(t *testing.T) {
	api := servertest.Start(t)
	kit := informed(api.Kit(t, "n1", "ingress", "system:skein-ingress"))
	var at atomic.Pointer[string]
	s, err := ingress.New(ingress.Config{
		Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")},
		Kit:       kit, IsInside: func(netip.Addr) bool { return true },
		RunDataPlane: func(ctx context.Context, channel *os.File) error {
			return dataplane.Serve(ctx, channel, dataplane.Config{})
		},
		Listen: func(ctx context.Context, port int) (net.Listener, error) {
			l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
			if err == nil && port == ingress.HTTPPort {
				at.Store(new(l.Addr().String()))
			}
			return l, err
		},
	})
	check(t, err)
	run(t, kit.Informers, s.Run)
	service(t, api.Admin, "web", nil)
	_, err = api.Admin.NetworkingV1().Ingresses("default").Create(t.Context(), &networkingv1.Ingress{
		ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec: networkingv1.IngressSpec{DefaultBackend: &networkingv1.IngressBackend{
			Service: &networkingv1.IngressServiceBackend{Name: "web", Port: networkingv1.ServiceBackendPort{Number: 80}},
		}},
	}, metav1.CreateOptions{})
	check(t, err)
	servertest.Eventually(t, "a service without pods is unavailable", func() bool {
		if at.Load() == nil {
			return false
		}
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+*at.Load(), nil)
		check(t, err)
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		return err == nil && resp.StatusCode == http.StatusServiceUnavailable && strings.Contains(string(text), "Unavailable")
	})
	forGateways := append(reading("/configmaps", "/namespaces", "gateway.networking.k8s.io/*"),
		"create /services", "patch /services", "delete /services",
		"create discovery.k8s.io/endpointslices", "update discovery.k8s.io/endpointslices", "delete discovery.k8s.io/endpointslices",
		"update networking.k8s.io/ingresses/status", "update gateway.networking.k8s.io/*/status", "create gateway.networking.k8s.io/gatewayclasses")
	only(t, kit.Client, slices.Concat(reading("/services", "/nodes", "/secrets", "/pods", "discovery.k8s.io/endpointslices", "networking.k8s.io/ingresses", "networking.k8s.io/ingressclasses", "networking.k8s.io/networkpolicies"), recording(), forGateways)...)
}

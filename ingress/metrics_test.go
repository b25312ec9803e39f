package ingress_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"skein.dev/skein/ingress"
)

// listMetrics returns the values of the metrics whose names begin so, with their labels.
func listMetrics(t *testing.T, of *ingress.Metrics, prefix string) (out []string) {
	t.Helper()
	r := prometheus.NewPedanticRegistry()
	r.MustRegister(of)
	all, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range all {
		if !strings.HasPrefix(family.GetName(), prefix) {
			continue
		}
		for _, figure := range family.Metric {
			line := fmt.Sprint(figure.GetCounter().GetValue() + figure.GetGauge().GetValue() + float64(figure.GetHistogram().GetSampleCount()))
			for _, l := range figure.Label {
				line += " " + l.GetValue()
			}
			out = append(out, line)
		}
	}
	return out
}

func TestRequestsAreCountedByIngress(t *testing.T) {
	m := startMachine(t, append(append(newPods("web", startPod(t)), newPods("none")...), newIngress("site", "site.example", "/", "web"), newIngress("empty", "empty.example", "/", "none"))...)
	m.becomes(t, "http://site.example/", 200, "site.example/ body for 127.0.0.1 upgrade=")
	m.ask(t, "http://site.example/", nil)
	m.ask(t, "http://empty.example/", nil)
	m.ask(t, "http://unknown.example/", nil)
	becomes := func(want ...string) {
		t.Helper()
		var got []string
		for range 300 {
			if got = listMetrics(t, m.metrics, "nginx_"); slices.Equal(got, want) {
				return
			}
			<-time.After(10 * time.Millisecond)
		}
		t.Fatalf("counted are %q, want %q", got, want)
	}
	becomes("1 empty ns none", "2 site ns web", "1 empty ns none 5xx", "2 site ns web 2xx")
	if err := m.client.NetworkingV1().Ingresses("ns").Delete(t.Context(), "empty", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	becomes("2 site ns web", "2 site ns web 2xx")
}

func TestANamespaceHasAShareOfTheSeries(t *testing.T) {
	t.Parallel()
	wide, other := newIngress("wide", "wide.example", "/", "missing"), newIngress("web", "web.example", "/", "web")
	other.Namespace = "other"
	objects, paths := append(newNamespace("other", startPod(t), nil), wide, other), &wide.Spec.Rules[0].HTTP.Paths
	for n := range 510 {
		name := fmt.Sprint("s", n)
		objects, *paths = append(objects, newPods(name)...), append(*paths, newIngress("", "", "/"+name, name).Spec.Rules[0].HTTP.Paths...)
	}
	m := startMachine(t, objects...)
	eventually(t, func() error {
		code, _ := m.ask(t, "http://web.example/", nil)
		return wantEqual("status", code, http.StatusOK)
	})
	for n := range 510 {
		m.ask(t, fmt.Sprint("http://wide.example/s", n), nil)
	}
	for _, name := range []string{"skein_ingress_backend_active_requests", "nginx_ingress_controller_request_duration_seconds"} {
		eventually(t, func() error {
			got := listMetrics(t, m.metrics, name)
			if all := strings.Join(got, ","); strings.Contains(all, "missing") || !strings.Contains(all, "other web") {
				return fmt.Errorf("%s: want series of the other namespace, and none of a Service that is missing", name)
			}
			return wantEqual(name, len(got), 500+1)
		})
	}
}

func TestEachServiceShowsItsLoadFromTheStart(t *testing.T) {
	t.Parallel()
	begun, release := make(chan struct{}), make(chan struct{})
	slow := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { begun <- struct{}{}; <-release }))
	t.Cleanup(slow.Close)
	m := newMesh(t, onePeer, `
Gateway ns/gw: {gatewayClassName: skein, listeners: [{name: http, port: 80, protocol: HTTP}, {name: tcp, port: 81, protocol: TCP}]}
HTTPRoute ns/r: {parentRefs: [{name: gw}], rules: [{backendRefs: [{name: web, port: 80}]}]}
TCPRoute ns/r: {parentRefs: [{name: gw}], rules: [{backendRefs: [{name: web, port: 80}]}]}`,
		slices.Concat(newPods("web", slow.Listener.Addr().String()), newPods("none"), []runtime.Object{newIngress("web", "web", "/", "web"), newIngress("none", "none", "/", "none")})...)
	m.metrics = ingress.NewMetrics()
	m.startPeer(t, "n1")
	becomes := func(name, want string) {
		t.Helper()
		eventually(t, func() error {
			return wantEqual(name, strings.Join(listMetrics(t, m.metrics, "skein_ingress_backend_"+name), ", "), want)
		})
	}
	becomes("requests_total", "0 ns none, 0 ns web")
	becomes("active_requests", "0 ns none, 0 ns web")
	ways := []string{m.findPort(t, "ns/gw-skein", "tcp-80"), m.findPort(t, "ns/gw-skein", "tcp-81")}
	m.mu.Lock()
	machine := m.ports["n1:80"]
	m.mu.Unlock()
	send(t, machine, "http://none/", "")
	var asking sync.WaitGroup
	defer asking.Wait()
	answer := sync.OnceFunc(func() { close(release) })
	defer answer()
	for _, at := range append(ways, machine) {
		asking.Go(func() { send(t, at, "http://web/", "") })
		<-begun
	}
	becomes("active_requests", "0 ns none, 3 ns web")
	answer()
	becomes("active_requests", "0 ns none, 0 ns web")
	becomes("requests_total", "1 ns none, 3 ns web")
	if err := m.client.NetworkingV1().Ingresses("ns").Delete(t.Context(), "none", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	becomes("requests_total", "3 ns web")
}

package probe_test

import (
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/internal/noproxy/noproxytest"
	"skein.dev/skein/kubelet/probe"
)

func TestAGRPCProbeDoesNotUseTheProxy(t *testing.T) {
	noproxytest.Run(t, "", func(proxy *noproxytest.Proxy) {
		l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "10.244.0.9:9000")
		if err != nil {
			t.Fatal(err)
		}
		server := grpc.NewServer()
		healthpb.RegisterHealthServer(server, health.NewServer())
		go func() { _ = server.Serve(l) }() // until it is stopped
		defer server.Stop()
		if err := probe.GRPC(t.Context(), "10.244.0.9", &corev1.GRPCAction{Port: 9000}, time.Minute); err != nil || len(proxy.Hosts()) > 0 {
			t.Errorf("got %v; the proxy was asked for %q", err, proxy.Hosts())
		}
	})
}

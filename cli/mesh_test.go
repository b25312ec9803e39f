package cli_test

import (
	"context"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"skein.dev/skein/daemon"
	"skein.dev/skein/identity"
)

// startPeer runs a peer in this process that is only an API server, until the
// test ends, and returns what scripts need to know of it.
func startPeer(t *testing.T) map[string]string {
	t.Helper()
	dir := t.TempDir()
	c := daemon.DefaultConfig()
	c.Name, c.DataDir, c.StateDir, c.Kubeconfig = "solo", filepath.Join(dir, "data"), filepath.Join(dir, "run"), filepath.Join(dir, "kubeconfig.yaml")
	c.Addresses = []netip.Addr{netip.MustParseAddr("127.0.0.1")}
	c.Port, c.NodePort, c.GuardPort = freePort(t), freePort(t), freePort(t)
	c.Engine, c.Scheduler = daemon.NoEngine, false
	if err := c.Complete(); err != nil {
		t.Fatal(err)
	}
	if err := daemon.Create(t.Context(), c, time.Now()); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(c.StateDir, 0o700); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() { ended <- daemon.Run(ctx, c.DataDir, "v1.37.2+skein.test", io.Discard) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("peer: %v", err)
		}
	})
	cfg, err := clientcmd.BuildConfigFromFlags("", c.Kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	client, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		t.Fatal(err)
	}
	for {
		if _, err = client.Discovery().RESTClient().Get().AbsPath("/readyz").DoRaw(t.Context()); err == nil {
			break
		}
		select {
		case err := <-ended:
			t.Fatalf("peer: %v", err)
		case <-t.Context().Done():
			t.Fatalf("peer is not ready: %v", err)
		case <-time.After(50 * time.Millisecond):
		}
	}
	return map[string]string{
		"PEER_KUBECONFIG": c.Kubeconfig, "PEER_PORT": strconv.Itoa(c.Port), "CLUSTER": identity.ClusterID(cfg.CAData),
	}
}

// freePort returns a port below those that the kernel gives to connections, which
// would take it before the peer does.
func freePort(t *testing.T) int {
	t.Helper()
	for range 100 {
		port := 20000 + rand.IntN(10000)
		if l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", ":"+strconv.Itoa(port)); err == nil && l.Close() == nil {
			return port
		}
	}
	t.Fatal("no port is free")
	return 0
}

// Package servertest runs an API server for tests: over TLS, on a store in memory, with
// every authorizer and admission rule that a mesh has. The tests of the server and its
// packages use it, and those of its clients.
//
// Its invariant: each server has a store and an authority of its own, so tests can
// run beside each other, and a client gets exactly the rights of the user that its
// certificate names.
package servertest

import (
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"sync"
	"testing"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/trust"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/kinds"
	"skein.dev/skein/apiserver/storage/memstore"
)

// KubeletUser is the user name of the API server in its requests to kubelets.
const KubeletUser = "system:apiserver-kubelet-client"

// Server is a running server with what its clients need.
type Server struct {
	*apiserver.Server

	Admin *kubernetes.Clientset // of the group that may do everything
	Store *memstore.Store
	Addr  string
	CA    *Authority        // signs the certificates of the server and its clients
	Key   *ecdsa.PrivateKey // signs service account tokens at first
	Stop  context.CancelFunc

	mu      sync.Mutex // guards the field below
	refused []string
}

// Start runs a server until the test ends and returns when it is ready. The
// functions change its configuration before.
func Start(tb testing.TB, change ...func(*apiserver.Config)) *Server {
	tb.Helper()
	return startSigned(tb, NewAuthority(tb), change...)
}

// StartWithKubelets is [Start] for a server that asks the kubelets of its nodes at a
// port, as [KubeletUser].
func StartWithKubelets(tb testing.TB, port int32) *Server {
	tb.Helper()
	ca := NewAuthority(tb)
	own := ca.Certificate(tb, KubeletUser)
	return startSigned(tb, ca, func(c *apiserver.Config) {
		c.Kubelet = apiserver.Kubelet{Port: port, TLS: &tls.Config{Certificates: []tls.Certificate{own}, RootCAs: ca.Pool()}}
	})
}

func startSigned(tb testing.TB, ca *Authority, change ...func(*apiserver.Config)) *Server {
	tb.Helper()
	s := &Server{Store: memstore.New(), CA: ca, Key: NewKey(tb)}
	ln, err := (&net.ListenConfig{}).Listen(tb.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	s.Addr = ln.Addr().String()
	cfg := apiserver.Config{
		Peer: "a", Store: s.Store, Kinds: kinds.All(), Listener: ln,
		TLS: &tls.Config{Certificates: []tls.Certificate{ca.Certificate(tb, "")}}, ClientCA: trust.New(s.CA.PEM),
		ServiceAccountKey: s.Key,
		Sealing:           []apiserver.SealingKey{{ID: "k1", Key: make([]byte, 32)}},
		ServiceCIDRs:      []netip.Prefix{netip.MustParsePrefix("10.96.0.0/24")},
		Endpoints:         func() []netip.AddrPort { return []netip.AddrPort{netip.MustParseAddrPort("192.0.2.1:6443")} },
		Log:               slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
	}
	for _, c := range change {
		c(&cfg)
	}
	if s.Server, err = apiserver.New(cfg); err != nil {
		tb.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(tb.Context()))
	s.Stop = cancel
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	tb.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			tb.Errorf("Run: %v", err)
		}
	})
	s.waitReady(tb)
	return s
}

func (s *Server) waitReady(tb testing.TB) {
	tb.Helper()
	s.Admin = s.Client(tb, s.AdminConfig(tb))
	Eventually(tb, "the server is ready", func() bool {
		return s.Admin.RESTClient().Get().AbsPath("/readyz").Do(tb.Context()).Error() == nil
	})
}

// User returns how a user with a certificate reaches the server.
func (s *Server) User(tb testing.TB, name string, groups ...string) *rest.Config {
	tb.Helper()
	certPEM, keyPEM := s.CA.Issue(tb, name, groups...)
	return &rest.Config{
		Host: "https://" + s.Addr, QPS: -1,
		TLSClientConfig: rest.TLSClientConfig{CAData: s.CA.PEM, CertData: certPEM, KeyData: keyPEM},
	}
}

// AdminConfig returns how an administrator reaches the server.
func (s *Server) AdminConfig(tb testing.TB) *rest.Config {
	tb.Helper()
	return s.User(tb, "kubernetes-admin", "system:masters")
}

// Client returns a client that cfg configures.
func (s *Server) Client(tb testing.TB, cfg *rest.Config) *kubernetes.Clientset {
	tb.Helper()
	c, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		tb.Fatal(err)
	}
	return c
}

// Bearer returns how the holder of a token reaches the server.
func (s *Server) Bearer(token string) *rest.Config {
	return &rest.Config{Host: "https://" + s.Addr, BearerToken: token, QPS: -1, TLSClientConfig: rest.TLSClientConfig{CAData: s.CA.PEM}}
}

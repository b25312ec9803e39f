package apiserver

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	crdlisters "k8s.io/apiextensions-apiserver/pkg/client/listers/apiextensions/v1"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/store"
	"skein.dev/skein/api/trust"
	"skein.dev/skein/apiserver/access"
	"skein.dev/skein/apiserver/audit"
	"skein.dev/skein/apiserver/fairness"
	"skein.dev/skein/apiserver/objects"
	"skein.dev/skein/apiserver/publish"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/apiserver/reload"
	"skein.dev/skein/apiserver/replica"
	"skein.dev/skein/apiserver/sealing"
	"skein.dev/skein/apiserver/services"
	"skein.dev/skein/apiserver/systemobjects"
	"skein.dev/skein/apiserver/tokens"
)

const (
	// shutdownGrace is how long the library's hooks may take to have begun.
	shutdownGrace = 2 * time.Second
	// drainGrace is how long requests under way may take when the server stops.
	drainGrace = 10 * time.Second
	// headerTimeout bounds a TLS handshake and, again, a request's header.
	headerTimeout = 10 * time.Second
	// maxStreams is how many requests a connection may have at a time. Clients
	// with more of them open another connection; a stranger cannot make much
	// of one.
	maxStreams = 100
	// maxHeader bounds a request's URL and header. Split into short fields they take up to 40 times
	// their size in memory. maxFrame is the least that HTTP/2 allows: nine bytes have a frame's room made.
	maxHeader, maxFrame = 256 << 10, 16 << 10
)

// Server is one peer's API server.
type Server struct {
	cfg            Config
	scheme         *registry.Scheme
	resources      map[string]*registry.Resource // by "group/resource"
	objects        *objects.Reader               // of the resources, in the replica
	hub            *replica.Hub                  // reads the store for all informers
	storageOptions *registry.Options             // how and where objects are stored
	crds           crdlisters.CustomResourceDefinitionLister
	crdInformer    cache.SharedIndexInformer
	generic        *genericapiserver.GenericAPIServer
	handler        http.Handler // the whole chain
	fastPath       fastPath
	remoteOpenAPI  http.Handler // describes the APIs of other servers
	publisher      *publish.Publisher
	system         *systemobjects.Keeper
	services       *services.Allocator
	access         *access.Access
	tokens         *tokens.Issuer // nil: there are no service account tokens
	sealing        *sealing.Sealing
	files          *reload.Files // the configuration files that may change
	audit          *audit.Auditor
	fairness       *fairness.Filter
	stopping       atomic.Bool // readiness fails, nothing else does yet
	rbacReadyOnce  sync.Once
	milestones     milestones

	// requestContext is the parent of in-process requests, streamContext that of
	// watches and streams. Both end with Run, streamContext first.
	requestContext, streamContext context.Context //nolint:containedctx // the lives of requests, which Run ends
	cancelRequests, cancelStreams context.CancelFunc
}

// New builds the server. Nothing runs and nothing is written before Run.
func New(cfg Config) (*Server, error) {
	if err := cfg.validateAndDefault(); err != nil {
		return nil, err
	}
	if err := enableNativeHistograms(); err != nil {
		return nil, err
	}
	s := &Server{cfg: cfg, resources: map[string]*registry.Resource{}, files: reload.New(cfg.Log), milestones: newMilestones()}
	s.hub = replica.NewHub(cfg.Store, registry.Root+"/", cfg.Log)
	s.requestContext, s.cancelRequests = context.WithCancel(rootContext())
	s.streamContext, s.cancelStreams = context.WithCancel(s.requestContext)
	s.objects = objects.New(s.requestContext, cfg.Store, s.resources, cfg.Log)
	if err := s.buildServers(); err != nil {
		s.cancelRequests()
		return nil, fmt.Errorf("build api server: %w", err)
	}
	return s, nil
}

// rootContext is the parent of in-process requests: like requests from a network
// they do not end with the function that built the server.
func rootContext() context.Context {
	return context.Background() //nolint:forbidigo // the root of requests, ended by Run
}

// Run serves until ctx ends. It returns when all requests have ended.
func (s *Server) Run(ctx context.Context) error {
	defer s.generic.Destroy()
	defer s.publisher.Close()
	defer s.cancelRequests()
	defer s.cancelStreams()
	stopAuditing, err := s.audit.Start()
	if err != nil {
		return err
	}
	defer stopAuditing()
	hooks, stopHooks := context.WithCancel(context.WithoutCancel(ctx))
	defer stopHooks()
	s.generic.RunPostStartHooks(hooks)

	g, gctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.maintainObjects(gctx) })
	g.Go(func() error { return s.fairness.Run(gctx) })
	if s.cfg.Listener != nil {
		g.Go(func() error { return s.serveListener(gctx) })
	}
	g.Go(func() error {
		<-gctx.Done()
		s.stopping.Store(true)
		s.delayShutdown()
		s.waitForPostStartHooks(hooks)
		stopHooks() // first the library's controllers, which are clients of ours
		s.cancelStreams()
		return nil
	})
	return g.Wait()
}

// delayShutdown goes on serving while clients and load balancers find out that
// this server is no longer ready.
func (s *Server) delayShutdown() {
	if s.cfg.ShutdownDelay > 0 {
		<-time.After(s.cfg.ShutdownDelay)
	}
}

// waitForPostStartHooks waits until the informer of custom resources has synced: a
// hook of the library that is stopped while it waits for that exits the process.
func (s *Server) waitForPostStartHooks(ctx context.Context) {
	client := http.Client{Transport: s.ClientConfig(selfUser).Transport, Timeout: shutdownGrace}
	for end := time.Now().Add(shutdownGrace); time.Now().Before(end); {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, inProcessHost+"/readyz/poststarthook/crd-informer-synced", nil)
		if err != nil {
			return
		}
		resp, err := client.Do(r)
		if err == nil {
			_ = resp.Body.Close()
			if resp.StatusCode == http.StatusOK {
				return
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// serveListener answers on the listener.
func (s *Server) serveListener(ctx context.Context) error {
	srv := &http.Server{
		Handler:           s.handler,
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       90 * time.Second,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          newHTTPErrorLog(s.cfg.Log),
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: maxStreams, MaxReadFrameSize: maxFrame, WriteByteTimeout: s.cfg.RequestTimeout},
		TLSConfig:         s.newTLSConfig(),
	}
	if s.cfg.WrapListener != nil {
		srv.Handler = s.cfg.WrapListener(s.handler)
	}
	srv.Protocols = new(http.Protocols)
	srv.Protocols.SetHTTP1(true)
	srv.Protocols.SetHTTP2(true)
	var wg sync.WaitGroup
	defer wg.Wait()
	stopped := make(chan struct{})
	wg.Go(func() {
		defer close(stopped)
		<-ctx.Done()
		s.delayShutdown()
		grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainGrace)
		defer cancel()
		if srv.Shutdown(grace) != nil {
			_ = srv.Close()
		}
	})
	err := srv.ServeTLS(fairness.PaceConnections(s.cfg.Listener), "", "")
	if ctx.Err() == nil {
		return fmt.Errorf("serve api: %w", err)
	}
	<-stopped
	return nil
}

func (s *Server) newTLSConfig() *tls.Config {
	c := s.cfg.TLS.Clone()
	c.NextProtos = []string{"h2", "http/1.1"}
	c.MinVersion = max(c.MinVersion, tls.VersionTLS12)
	if s.cfg.ClientCA == nil && s.cfg.FrontProxy.CA == nil {
		return c
	}
	// Verification is the authenticator's: a certificate that does not
	// verify must be told so as 401, not break the handshake.
	c.ClientAuth = tls.RequestClientCert
	ask := &clientCertRequest{base: c, client: s.cfg.ClientCA, proxy: s.cfg.FrontProxy.CA}
	first := c.Clone()
	first.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return ask.currentConfig(), nil }
	return first
}

// clientCertRequest names the authorities of clients in the TLS handshake: clients show
// only a certificate that is asked for.
type clientCertRequest struct {
	base          *tls.Config
	client, proxy *trust.Bundle

	mu                    sync.Mutex // guards the fields below
	clientPool, proxyPool *x509.CertPool
	config                *tls.Config
}

// currentConfig returns the same configuration until the authorities change.
func (r *clientCertRequest) currentConfig() *tls.Config {
	r.mu.Lock()
	defer r.mu.Unlock()
	client, proxy := r.client.Pool(), r.proxy.Pool()
	if r.config == nil || client != r.clientPool || proxy != r.proxyPool {
		r.clientPool, r.proxyPool, r.config = client, proxy, r.base.Clone()
		r.config.ClientCAs = x509.NewCertPool()
		r.config.ClientCAs.AppendCertsFromPEM(r.client.PEM())
		r.config.ClientCAs.AppendCertsFromPEM(r.proxy.PEM())
	}
	return r.config
}

// Handler returns the whole server as one handler, for callers with a listener of
// their own.
func (s *Server) Handler() http.Handler { return s.handler }

// withUnauthenticatedHandlers serves the open paths and hands on the rest.
func (s *Server) withUnauthenticatedHandlers(chain http.Handler) http.Handler {
	open := http.NewServeMux()
	any := false
	for _, h := range s.cfg.Handlers {
		if h.Open {
			open.Handle(h.Path, s.audit.WithAudit(h.Handler))
			any = true
		}
	}
	if !any {
		return chain
	}
	open.Handle("/", chain)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// The mux would redirect unclean paths; the API answers them itself.
		for _, h := range s.cfg.Handlers {
			if h.Open && strings.HasPrefix(r.URL.Path, h.Path) {
				open.ServeHTTP(w, r)
				return
			}
		}
		chain.ServeHTTP(w, r)
	})
}

// checkBootstrapped fails until the objects exist that every cluster has.
func (s *Server) checkBootstrapped(*http.Request) error {
	select {
	case <-s.milestones.bootstrapped:
		return nil
	default:
		return errors.New("the cluster's bootstrap objects have not been created yet")
	}
}

// checkNotStopping fails once the server is about to stop.
func (s *Server) checkNotStopping(*http.Request) error {
	if s.stopping.Load() {
		return errors.New("process is shutting down")
	}
	return nil
}

// checkQuorum fails while the store cannot be read linearizably.
func (s *Server) checkQuorum(r *http.Request) error {
	ctx, cancel := context.WithTimeout(r.Context(), time.Second)
	defer cancel()
	_, err := s.cfg.Store.Current(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		return store.ErrNoQuorum
	}
	return err
}

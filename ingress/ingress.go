// Package ingress serves the cluster's Ingresses on every peer: it takes HTTP and HTTPS requests
// on the machine's own addresses and passes them to pods.
//
// Its invariant: the ports are open only while an Ingress asks for them, so that a machine without
// one can serve something else there.
package ingress

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	corelisters "k8s.io/client-go/listers/core/v1"
	networkinglisters "k8s.io/client-go/listers/networking/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
)

// The ports of HTTP and HTTPS.
const (
	HTTPPort  = ingressclass.HTTPPort
	HTTPSPort = ingressclass.HTTPSPort
)

// Config configures a Server; Kit and IsInside are required.
type Config struct {
	Kit component.Kit
	// View has the other peers, of which one tells users about their Ingresses. Requests to pods of
	// one that dies end. nil: there are none.
	View member.View
	// IsInside reports whether an address is a pod's, a Service's or a machine's. No Service of
	// type ExternalName leads there, unless it names another Service.
	IsInside func(netip.Addr) bool
	// Domain is the cluster's; default cluster.local.
	Domain string
	// Metrics count requests; nil: nobody reads them.
	Metrics *Metrics
	// Limit bounds the connections that are accepted; nil means no bound.
	Limit func(net.Listener) net.Listener
	// Listen opens a port, by default on all addresses of the machine.
	Listen func(ctx context.Context, port int) (net.Listener, error)
}

// Server serves Ingresses.
type Server struct {
	serviceSource

	cfg       Config
	log       *slog.Logger
	ingresses networkinglisters.IngressLister
	classes   networkinglisters.IngressClassLister
	secrets   corelisters.SecretLister
	speaker   component.Speaker
	handler   *handler
	machines  *deadMachines
	certs     certificates
	fallback  *tls.Certificate
	synced    []cache.InformerSynced
	changed   chan struct{}     // holds at most one
	open      atomic.Bool       // both ports are, or are about to be
	refused   string            // why they cannot be opened
	told      map[string]string // by reason and Ingress: what the last event listed
	notes     notes
}

// serviceSource finds the pods of services.
type serviceSource struct {
	services corelisters.ServiceLister
	slices   cache.Indexer
	pods     corelisters.PodLister
	policies networkinglisters.NetworkPolicyLister
	domain   string
}

const (
	retryAfter    = 10 * time.Second
	shutdownGrace = 5 * time.Second
	headerTimeout = 10 * time.Second
)

// New takes its informers from the kit. It opens nothing yet.
func New(c Config) (*Server, error) {
	if c.IsInside == nil || c.Kit.Informers == nil {
		return nil, errors.New("ingress: Kit and IsInside are needed")
	}
	if c.Listen == nil {
		c.Listen = func(ctx context.Context, port int) (net.Listener, error) {
			return (&net.ListenConfig{}).Listen(ctx, "tcp", fmt.Sprintf(":%d", port))
		}
	}
	if c.Metrics == nil {
		c.Metrics = NewMetrics()
	}
	if c.Kit.Log == nil {
		c.Kit.Log = slog.New(slog.DiscardHandler)
	}
	core, networking := c.Kit.Informers.Core().V1(), c.Kit.Informers.Networking().V1()
	slices := c.Kit.Informers.Discovery().V1().EndpointSlices().Informer()
	if err := component.IndexSlices(slices); err != nil {
		return nil, err
	}
	fallback, err := newFallback()
	if err != nil {
		return nil, err
	}
	machines := &deadMachines{}
	s := &Server{
		fallback: fallback, machines: machines, cfg: c, log: c.Kit.Log, secrets: core.Secrets().Lister(),
		ingresses: networking.Ingresses().Lister(), classes: networking.IngressClasses().Lister(),
		serviceSource: serviceSource{
			services: core.Services().Lister(), slices: slices.GetIndexer(), pods: core.Pods().Lister(), policies: networking.NetworkPolicies().Lister(),
			domain: strings.ToLower(cmp.Or(c.Domain, "cluster.local")),
		},
		speaker: component.Speaker{Self: c.Kit.Peer, View: c.View, Nodes: core.Nodes().Lister()},
		changed: make(chan struct{}, 1), told: map[string]string{},
	}
	s.handler = newHandler(newBackends(s.serviceSource, machines, c.IsInside, s.tellOfRequest), core.Secrets().Lister(), c.Metrics, c.Kit.Log)
	s.handler.hasCertificate = s.hasCertificate
	for _, i := range []cache.SharedIndexInformer{
		slices, core.Secrets().Informer(), core.Nodes().Informer(), networking.NetworkPolicies().Informer(),
	} {
		s.synced = append(s.synced, i.HasSynced)
	}
	note := func(any) {
		select {
		case s.changed <- struct{}{}:
		default:
		}
	}
	noteAll := cache.ResourceEventHandlerFuncs{AddFunc: note, UpdateFunc: func(_, o any) { note(o) }, DeleteFunc: note}
	forget := cache.ResourceEventHandlerFuncs{DeleteFunc: func(o any) { c.Metrics.forgetIngress(component.ObjectKey(o)) }}
	if _, err := networking.Ingresses().Informer().AddEventHandler(forget); err != nil {
		return nil, fmt.Errorf("watch ingresses: %w", err)
	}
	for informer, handler := range map[cache.SharedIndexInformer]cache.ResourceEventHandler{
		networking.Ingresses().Informer(): noteAll, networking.IngressClasses().Informer(): noteAll,
		core.Services().Informer(): cache.FilteringResourceEventHandler{FilterFunc: ingressclass.TakesPorts, Handler: noteAll},
		core.Pods().Informer():     cache.FilteringResourceEventHandler{FilterFunc: ingressclass.TakesPorts, Handler: noteAll},
	} {
		reg, err := informer.AddEventHandler(handler)
		if err != nil {
			return nil, fmt.Errorf("watch ingresses: %w", err)
		}
		s.synced = append(s.synced, reg.HasSynced)
	}
	return s, nil
}

// OpenPorts returns the ports on which the server listens now.
func (s *Server) OpenPorts() []uint16 {
	if !s.open.Load() {
		return nil
	}
	return []uint16{HTTPPort, HTTPSPort}
}

// Run serves until ctx ends. Requests that have begun then have a moment to finish.
func (s *Server) Run(ctx context.Context) error {
	if !cache.WaitForCacheSync(ctx.Done(), s.synced...) {
		return nil
	}
	following, unfollow := context.WithCancel(ctx)
	var follower sync.WaitGroup
	defer follower.Wait()
	defer unfollow()
	if s.cfg.View != nil {
		follower.Go(func() { s.machines.followMembers(following, s.cfg.View) })
	}
	var servers []*http.Server
	var running sync.WaitGroup
	defer func() { stopServers(ctx, servers, &running); s.open.Store(false) }()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.changed:
		case <-timer.C:
		}
		table := s.readTable()
		s.handler.table.Store(table)
		switch {
		case table.IsEmpty() || s.givesWay():
			stopServers(ctx, servers, &running)
			s.open.Store(false)
			servers, s.refused = nil, ""
		case servers == nil:
			var err error
			if servers, err = s.startServers(ctx, &running); err != nil {
				s.log.WarnContext(ctx, "cannot serve ingresses", "err", err, "retryAfter", retryAfter)
				timer.Reset(retryAfter)
				s.refused = err.Error()
				s.readTable() // tells
			} else {
				s.refused = ""
			}
		}
	}
}

// startServers opens both ports, or none.
func (s *Server) startServers(ctx context.Context, running *sync.WaitGroup) (_ []*http.Server, err error) {
	s.open.Store(true) // first: nobody is to take them for another program's
	defer func() { s.open.Store(err == nil) }()
	plain, err := s.cfg.Listen(ctx, HTTPPort)
	if err != nil {
		return nil, fmt.Errorf("listen for HTTP: %w", err)
	}
	secure, err := s.cfg.Listen(ctx, HTTPSPort)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("listen for HTTPS: %w", err), plain.Close())
	}
	var out []*http.Server
	if s.cfg.Limit != nil {
		plain, secure = s.cfg.Limit(plain), s.cfg.Limit(secure)
	}
	for _, l := range []net.Listener{plain, secure} {
		srv := &http.Server{Handler: s.handler, ReadHeaderTimeout: headerTimeout, IdleTimeout: idleTimeout, ErrorLog: slog.NewLogLogger(s.log.Handler(), slog.LevelDebug)}
		serve := srv.Serve
		if l == secure {
			srv.TLSConfig = &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: s.presentCertificate}
			serve = func(l net.Listener) error { return srv.ServeTLS(l, "", "") }
		}
		running.Go(func() {
			if err := serve(l); !errors.Is(err, http.ErrServerClosed) {
				s.log.WarnContext(ctx, "serving ingresses ended", "err", err)
			}
		})
		out = append(out, srv)
	}
	return out, nil
}

func stopServers(ctx context.Context, servers []*http.Server, running *sync.WaitGroup) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownGrace)
	defer cancel()
	var all sync.WaitGroup
	for _, srv := range servers {
		all.Go(func() {
			if srv.Shutdown(ctx) != nil {
				_ = srv.Close() // connections that are still busy
			}
		})
	}
	all.Wait()
	running.Wait()
}

// presentCertificate returns the certificate for the host that a client names.
func (s *Server) presentCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if cert := s.findCertificate(hello.ServerName); cert != nil {
		return cert, nil
	}
	return s.fallback, nil
}

// findCertificate returns the certificate that an Ingress lists for the host, else one that is
// good for it; nil: there is none.
func (s *Server) findCertificate(host string) *tls.Certificate {
	table := s.handler.table.Load()
	if name, listed := table.FindCertificate(host); listed {
		if cert := s.readCertificate(name); cert != nil {
			return cert
		}
	}
	for _, name := range table.ListCertificates(host) {
		if cert := s.readCertificate(name); cert != nil && cert.Leaf.VerifyHostname(host) == nil {
			return cert
		}
	}
	return nil
}

// hasCertificate reports whether a host is to be asked by HTTPS: an Ingress lists it for a
// certificate, be that there yet or not, or has one that is good for it.
func (s *Server) hasCertificate(host string) bool {
	_, listed := s.handler.table.Load().FindCertificate(host)
	return listed || s.findCertificate(host) != nil
}

// readCertificate returns the certificate in a Secret; nil: it has none that can be used.
func (s *Server) readCertificate(name types.NamespacedName) *tls.Certificate {
	secret, err := s.secrets.Secrets(name.Namespace).Get(name.Name)
	if err == nil {
		var cert *tls.Certificate
		if cert, err = s.certs.parseSecret(secret); err == nil {
			return cert
		}
	}
	s.log.Debug("certificate of a host cannot be used", "secret", name, "err", err)
	return nil
}

// certificates keeps parsed Secrets until they change.
type certificates struct {
	mu    sync.Mutex // guards the field below
	known map[string]parsedSecret
}

type parsedSecret struct {
	version string
	cert    *tls.Certificate
}

func (c *certificates) parseSecret(secret *corev1.Secret) (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	key := secret.Namespace + "/" + secret.Name
	if p, ok := c.known[key]; ok && p.version == secret.ResourceVersion {
		return p.cert, nil
	}
	cert, err := tls.X509KeyPair(secret.Data[corev1.TLSCertKey], secret.Data[corev1.TLSPrivateKeyKey])
	if err != nil {
		return nil, fmt.Errorf("read certificate: %w", err)
	}
	if c.known == nil {
		c.known = map[string]parsedSecret{}
	}
	c.known[key] = parsedSecret{secret.ResourceVersion, &cert}
	return &cert, nil
}

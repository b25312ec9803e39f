// Package ingress serves the cluster's Ingresses and Gateways on every full peer: it takes requests
// and connections from outside, and passes them to pods.
//
// Its invariant: a port is open only while an object asks for it, so that a machine without one
// can serve something else there.
package ingress

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	corelisters "k8s.io/client-go/listers/core/v1"
	networkinglisters "k8s.io/client-go/listers/networking/v1"
	"k8s.io/client-go/tools/cache"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
	"skein.dev/skein/ingress/route"
)

// The ports of HTTP and HTTPS.
const (
	HTTPPort  = ingressclass.HTTPPort
	HTTPSPort = ingressclass.HTTPSPort
)

// Config configures a Server; Kit, Addresses and IsInside are required.
type Config struct {
	Kit component.Kit
	// Addresses are the machine's, at most one of each family. The Services of Gateways lead there.
	Addresses []netip.Addr
	// Definitions is an informer of CustomResourceDefinitions that others run, and Dynamic reaches
	// their kinds. Without them the Gateway API is not served.
	Definitions cache.SharedIndexInformer
	Dynamic     dynamic.Interface
	// View has the other peers, of which one tells users about their objects. Requests to pods of
	// one that dies end. nil: there are none.
	View member.View
	// IsInside reports whether an address is a pod's, a Service's or a machine's. No Service of
	// type ExternalName leads there, unless it names another Service.
	IsInside func(netip.Addr) bool
	// Domain is the cluster's; default cluster.local.
	Domain string
	// Metrics count requests; nil: nobody reads them.
	Metrics *Metrics
	// AccessLog gets a line of JSON for each request; nil: there is no such log.
	AccessLog io.Writer
	// Limit bounds the connections that are accepted; nil means no bound.
	Limit func(net.Listener) net.Listener
	// Admit bounds, together, requests of HTTP/2 and connections that are passed on. To make room it
	// closes the connection of one that has not left yet. nil means no bound.
	// AdmitFlow does the same for the clients of all UDP ports.
	Admit, AdmitFlow func(net.Conn) (leave func())
	// Listen opens a TCP port, by default on all addresses of the machine, and ListenPacket a UDP port.
	Listen       func(ctx context.Context, port int) (net.Listener, error)
	ListenPacket func(ctx context.Context, at netip.AddrPort) (net.PacketConn, error)
}

// Server serves Ingresses and Gateways.
type Server struct {
	serviceSource

	cfg        Config
	log        *slog.Logger
	ingresses  networkinglisters.IngressLister
	classes    networkinglisters.IngressClassLister
	speaker    component.Speaker
	handler    *handler
	backends   *backends
	certs      *certificates
	references *references
	synced     []cache.InformerSynced
	notes      notes

	unread      *component.Dirty[source]
	unpublished *component.Dirty[struct{}]
	served      atomic.Pointer[served]
	open        atomic.Bool // the machine's ports for Ingresses are, or are about to be

	// The fields below are Run's.
	running      sync.WaitGroup
	machinePorts []*socket
	sockets      map[portKey]*socket
	refused      string            // why machinePorts cannot be opened
	told         map[string]string // by reason and Ingress: what the last event listed
}

// serviceSource finds the pods of services.
type serviceSource struct {
	services corelisters.ServiceLister
	slices   cache.Indexer
	pods     corelisters.PodLister
	policies networkinglisters.NetworkPolicyLister
	domain   string
}

func (c *Config) setDefaults() {
	if c.Listen == nil {
		c.Listen = func(ctx context.Context, port int) (net.Listener, error) {
			return (&net.ListenConfig{}).Listen(ctx, "tcp", fmt.Sprintf(":%d", port))
		}
	}
	if c.ListenPacket == nil {
		c.ListenPacket = func(ctx context.Context, at netip.AddrPort) (net.PacketConn, error) {
			return (&net.ListenConfig{}).ListenPacket(ctx, "udp", at.String())
		}
	}
	if c.Admit == nil {
		c.Admit = func(net.Conn) func() { return func() {} }
	}
	if c.AdmitFlow == nil {
		c.AdmitFlow = func(net.Conn) func() { return func() {} }
	}
	if c.Metrics == nil {
		c.Metrics = NewMetrics()
	}
	if c.Kit.Log == nil {
		c.Kit.Log = slog.New(slog.DiscardHandler)
	}
}

// New takes its informers from the kit. It opens nothing yet.
func New(c Config) (*Server, error) {
	if c.IsInside == nil || c.Kit.Informers == nil || len(c.Addresses) == 0 {
		return nil, errors.New("ingress: Kit, Addresses and IsInside are needed")
	}
	c.setDefaults()
	core, networking := c.Kit.Informers.Core().V1(), c.Kit.Informers.Networking().V1()
	slices := c.Kit.Informers.Discovery().V1().EndpointSlices().Informer()
	if err := component.IndexSlices(slices); err != nil {
		return nil, err
	}
	fallback, err := newFallback()
	if err != nil {
		return nil, err
	}
	s := &Server{
		cfg: c, log: c.Kit.Log, ingresses: networking.Ingresses().Lister(), classes: networking.IngressClasses().Lister(),
		serviceSource: serviceSource{
			services: core.Services().Lister(), slices: slices.GetIndexer(), pods: core.Pods().Lister(), policies: networking.NetworkPolicies().Lister(),
			domain: strings.ToLower(cmp.Or(c.Domain, "cluster.local")),
		},
		speaker: component.Speaker{Self: c.Kit.Peer, View: c.View, Nodes: core.Nodes().Lister()},
		certs:   &certificates{secrets: core.Secrets().Lister(), fallback: fallback, log: c.Kit.Log, known: map[types.NamespacedName]parsedSecret{}},
		unread:  component.NewDirty[source](), unpublished: component.NewDirty[struct{}](),
		sockets: map[portKey]*socket{}, told: map[string]string{},
	}
	s.backends = newBackends(s.serviceSource, c.IsInside, s.tellOfRequest)
	s.handler = newHandler(s.backends, s.certs, c)
	s.synced = []cache.InformerSynced{core.Secrets().Informer().HasSynced, networking.NetworkPolicies().Informer().HasSynced}
	if c.Definitions != nil {
		s.references = &references{core: core, certs: s.certs}
		for _, i := range s.references.listInformers() {
			s.synced = append(s.synced, i.HasSynced)
		}
	}
	return s, s.addHandlers()
}

// addHandlers has the changes of objects wake the server.
func (s *Server) addHandlers() error {
	core, networking := s.cfg.Kit.Informers.Core().V1(), s.cfg.Kit.Informers.Networking().V1()
	reread := onAnyEvent(func(any) { s.unread.Add(ingressSource) })
	republish := func(any) { s.unpublished.Add(struct{}{}) }
	forget := func(obj any) {
		namespace, name, _ := strings.Cut(component.ObjectKey(obj), "/")
		s.cfg.Metrics.forgetOwner(route.Owner{Kind: route.KindIngress, NamespacedName: types.NamespacedName{Namespace: namespace, Name: name}})
	}
	for _, h := range []struct {
		cache.SharedIndexInformer
		cache.ResourceEventHandler
	}{
		{networking.Ingresses().Informer(), reread},
		{networking.Ingresses().Informer(), cache.ResourceEventHandlerFuncs{DeleteFunc: forget}},
		{networking.IngressClasses().Informer(), reread},
		{core.Services().Informer(), cache.FilteringResourceEventHandler{FilterFunc: func(o any) bool { return ingressclass.TakesPorts(o) || isManaged(o) }, Handler: reread}},
		{core.Pods().Informer(), cache.FilteringResourceEventHandler{FilterFunc: ingressclass.TakesPorts, Handler: reread}},
		{core.Nodes().Informer(), cache.ResourceEventHandlerFuncs{AddFunc: republish, DeleteFunc: republish, UpdateFunc: func(before, after any) {
			if a, ok := before.(*corev1.Node); ok {
				if b, ok := after.(*corev1.Node); ok && (component.IsReady(a) != component.IsReady(b) || hasFailingDisk(a) != hasFailingDisk(b)) {
					republish(b)
				}
			}
		}}},
		{s.cfg.Kit.Informers.Discovery().V1().EndpointSlices().Informer(), cache.FilteringResourceEventHandler{FilterFunc: isManaged, Handler: onAnyEvent(republish)}},
	} {
		reg, err := h.AddEventHandler(h.ResourceEventHandler)
		if err != nil {
			return fmt.Errorf("watch ingresses: %w", err)
		}
		s.synced = append(s.synced, reg.HasSynced)
	}
	if s.cfg.Definitions == nil {
		return nil
	}
	if _, err := s.cfg.Definitions.AddEventHandler(onAnyEvent(func(obj any) {
		if strings.HasSuffix(component.ObjectKey(obj), "."+gatewayv1.GroupName) {
			s.unread.Add(gatewaySource)
		}
	})); err != nil {
		return fmt.Errorf("watch custom resource definitions: %w", err)
	}
	return nil
}

// isManaged reports whether an object of an informer, or its tombstone, was made for a Gateway.
func isManaged(obj any) bool {
	if gone, ok := obj.(cache.DeletedFinalStateUnknown); ok {
		obj = gone.Obj
	}
	o, ok := obj.(metav1.Object)
	return ok && ingressclass.IsManaged(o)
}

// OpenPorts returns the ports of the machine on which Ingresses are served now.
func (s *Server) OpenPorts() []uint16 {
	if !s.open.Load() {
		return nil
	}
	return []uint16{HTTPPort, HTTPSPort}
}

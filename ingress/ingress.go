// Package ingress serves the cluster's Ingresses and Gateways on every full peer: it reads the objects,
// opens the ports and writes the statuses. Requests and connections are taken by package dataplane, in
// a process that it starts and feeds.
//
// Its invariant: a port is open only while an object asks for it, so that a machine without one
// can serve something else there; and a data plane runs only while a port is open.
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
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	networkinglisters "k8s.io/client-go/listers/networking/v1"
	"k8s.io/client-go/tools/cache"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
	"skein.dev/skein/ingress/feed"
)

// The ports of HTTP and HTTPS.
const (
	HTTPPort  = ingressclass.HTTPPort
	HTTPSPort = ingressclass.HTTPSPort
)

// PartName is the name of a Server among the parts of its daemon, by which other peers learn that it fails.
const PartName = "ingress"

// Config configures a Server; Kit, RunDataPlane, Addresses and IsInside are required.
type Config struct {
	Kit component.Kit
	// RunDataPlane runs dataplane.Serve with a channel, whose file it closes, and returns when that has ended. It
	// ends it by force when ctx ends, and then returns within seconds.
	RunDataPlane func(ctx context.Context, channel *os.File) error
	// HangsAfter is for how long a data plane may leave the daemon without an answer; default 15 s.
	HangsAfter time.Duration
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
	// Metrics show those of the data plane; nil: nobody reads them.
	Metrics *Metrics
	// AccessLog gets whole lines, one of JSON for each request; nil: there is no such log.
	AccessLog io.Writer
	// Listen opens a TCP port, by default on all addresses of the machine, and ListenPacket a UDP port.
	// What they return implements syscall.Conn.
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
	takers     ingressclass.Takers
	speaker    component.Speaker
	references *references // of the Gateway API; nil: that is not served
	reader     feed.Reader // on references
	secrets    *references // of Ingresses
	synced     []cache.InformerSynced
	notes      notes
	claimed    *externalIPs

	unread      *component.Dirty[source]
	stale       *component.Dirty[types.NamespacedName] // Services whose endpoints may have changed, and their namespaces
	unpublished *component.Dirty[struct{}]
	ordered     atomic.Pointer[feed.State] // what the data plane has, or is about to get
	served      atomic.Pointer[served]
	open        atomic.Bool // the machine's ports for Ingresses are, or are about to be

	// The fields below are Run's.
	machinePorts     map[feed.PortKey]*feed.Socket
	sockets          map[feed.PortKey]*feed.Socket // of Gateways
	refused          string                        // why machinePorts cannot be opened
	told             map[string]string             // by reason and Ingress: what the last event listed
	watchesEndpoints bool
	child            *child         // nil: there is none
	children         sync.WaitGroup // it, and those that finish their last requests
	lastFailure      time.Time      // of one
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
	c.HangsAfter = cmp.Or(c.HangsAfter, 15*time.Second)
	if c.Metrics == nil {
		c.Metrics = NewMetrics()
	}
	if c.Kit.Log == nil {
		c.Kit.Log = slog.New(slog.DiscardHandler)
	}
}

// New takes its informers from the kit. It opens nothing yet.
func New(c Config) (*Server, error) {
	if c.IsInside == nil || c.RunDataPlane == nil || c.Kit.Informers == nil || len(c.Addresses) == 0 {
		return nil, errors.New("ingress: Kit, RunDataPlane, Addresses and IsInside are needed")
	}
	c.setDefaults()
	core, networking := c.Kit.Informers.Core().V1(), c.Kit.Informers.Networking().V1()
	slices := c.Kit.Informers.Discovery().V1().EndpointSlices().Informer()
	takers, err := ingressclass.NewTakers(core.Services().Informer(), core.Pods().Informer())
	if err := errors.Join(err, component.IndexSlices(slices)); err != nil {
		return nil, err
	}
	s := &Server{
		cfg: c, log: c.Kit.Log, ingresses: networking.Ingresses().Lister(), classes: networking.IngressClasses().Lister(), takers: takers,
		serviceSource: serviceSource{
			services: core.Services().Lister(), slices: slices.GetIndexer(), pods: core.Pods().Lister(), policies: networking.NetworkPolicies().Lister(),
			nodes: core.Nodes().Lister(), isInside: c.IsInside, domain: strings.ToLower(cmp.Or(c.Domain, "cluster.local")),
		},
		speaker: component.Speaker{Self: c.Kit.Peer, View: c.View, Nodes: core.Nodes().Lister()},
		unread:  component.NewDirty[source](), stale: component.NewDirty[types.NamespacedName](), unpublished: component.NewDirty[struct{}](),
		machinePorts: map[feed.PortKey]*feed.Socket{}, sockets: map[feed.PortKey]*feed.Socket{}, told: map[string]string{}, claimed: newExternalIPs(),
	}
	s.secrets = &references{changed: func() { s.unread.Add(secretSource) }, informers: map[string]cache.SharedIndexInformer{feed.KindSecret: core.Secrets().Informer()}}
	s.synced = []cache.InformerSynced{core.Secrets().Informer().HasSynced, networking.NetworkPolicies().Informer().HasSynced}
	if c.Definitions != nil {
		s.references = &references{changed: func() { s.unread.Add(gatewaySource) }, informers: map[string]cache.SharedIndexInformer{
			feed.KindService: core.Services().Informer(), feed.KindSecret: core.Secrets().Informer(),
			feed.KindConfigMap: core.ConfigMaps().Informer(), feed.KindNamespace: core.Namespaces().Informer(),
		}}
		s.reader.Find = s.references.findObject
		for _, i := range s.references.informers {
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
	for _, h := range []struct {
		cache.SharedIndexInformer
		cache.ResourceEventHandler
	}{
		{networking.Ingresses().Informer(), reread},
		{networking.IngressClasses().Informer(), reread},
		{core.Services().Informer(), cache.FilteringResourceEventHandler{FilterFunc: func(o any) bool { return ingressclass.TakesPorts(o) || isManaged(o) }, Handler: reread}},
		{core.Services().Informer(), s.claimed.followServices()},
		{core.Pods().Informer(), cache.FilteringResourceEventHandler{FilterFunc: ingressclass.TakesPorts, Handler: reread}},
		{core.Nodes().Informer(), cache.ResourceEventHandlerFuncs{AddFunc: republish, DeleteFunc: republish, UpdateFunc: func(before, after any) {
			if a, ok := before.(*corev1.Node); ok {
				if b, ok := after.(*corev1.Node); ok && (component.IsReady(a) != component.IsReady(b) || hasFailingDisk(a) != hasFailingDisk(b) || hasFailingIngress(a) != hasFailingIngress(b)) {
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

// Package proxy writes the cluster's Services into a peer's kernel, as
// kube-proxy does.
//
// Its invariant: until the replica is verified, fronts that were in the kernel
// at the start stay unchanged; from then on the kernel has exactly what package
// render returns.
package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	networkinglisters "k8s.io/client-go/listers/networking/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/proxy/render"
)

// Backend is the part of a kernel that balances connections. Its methods are
// called by one goroutine at a time.
type Backend interface {
	// Fronts returns the fronts that are in the kernel.
	Fronts(ctx context.Context) ([]lb.Front, error)
	// Apply makes a change. After an error parts of it may be applied; applying
	// it again is safe. It neither keeps nor changes the slices.
	Apply(ctx context.Context, ch lb.Change) error
	// Reap deletes connectionless flows to the services' fronts whose backend is
	// none of theirs any more, and unanswered TCP connections that began before
	// their front. It reads all of the kernel's connections.
	Reap(ctx context.Context, services []lb.Service) error
	// Forget makes the next Apply read the kernel's state, which another program
	// may have changed.
	Forget()
	// Watch calls lost when another program has removed what Apply wrote. It
	// blocks until ctx ends; lost may be called from any goroutine.
	Watch(ctx context.Context, lost func()) error
	// Clean removes everything that Apply has written.
	Clean(ctx context.Context) error
}

// Config configures a Proxy. Kit and Backend are required.
type Config struct {
	Kit     component.Kit
	Backend Backend
	// Mode names the Backend for who asks /proxyMode; default: nftables.
	Mode string
	// View has the health of the peers; nil: all are alive.
	View member.View
	// Ports has the host ports of this machine's pods; nil: there are none.
	Ports *lb.Feed
	// Own are the addresses that this peer serves itself. They are not proxied.
	Own []netip.Addr
	// Reserved are the mesh's own addresses and ports, which no front of users
	// may take. Machines is filled from View.
	Reserved render.Reserved
	// LinkedRanges returns the pod ranges of linked meshes, which are reserved too, and a channel that
	// is closed when they may have changed. Nil: there are none.
	LinkedRanges func() ([]netip.Prefix, <-chan struct{})
	// Listeners returns the ports on which programs of this machine listen for others.
	Listeners func() map[lb.Port]bool
	// Listen opens the ports of services' health checks and the proxy's own, by
	// default on all addresses of the machine.
	Listen func(ctx context.Context, port uint16) (net.Listener, error)
	// Metrics opens the port of the proxy's metrics, by default 10249 on all
	// addresses: monitoring is on another machine.
	Metrics func(ctx context.Context) (net.Listener, error)
}

const (
	minRetry       = 100 * time.Millisecond
	maxRetry       = 10 * time.Second
	unverifiedPoll = 500 * time.Millisecond
	hostPortsKey   = "host ports" // used like a service's key, which has no space
)

// Proxy writes the services of the cluster into one peer's kernel.
type Proxy struct {
	cfg          Config
	log          *slog.Logger
	services     corelisters.ServiceLister
	serviceCIDRs networkinglisters.ServiceCIDRLister
	speaker      component.Speaker
	monitor      *healthMonitor
	slices       cache.Indexer
	synced       []cache.InformerSynced
	dirty        *component.Dirty[string]
	vip          atomic.Pointer[lb.Service]
}

// New registers with the Kit's informers; it starts nothing.
func New(c Config) (*Proxy, error) {
	if c.Kit.Informers == nil || c.Backend == nil {
		return nil, errors.New("proxy: Kit.Informers and Backend are needed")
	}
	if c.Listeners == nil {
		c.Listeners = ListListeners
	}
	if c.Listen == nil {
		c.Listen = func(ctx context.Context, port uint16) (net.Listener, error) {
			return (&net.ListenConfig{}).Listen(ctx, "tcp", net.JoinHostPort("", strconv.Itoa(int(port))))
		}
	}
	if c.Metrics == nil {
		c.Metrics = func(ctx context.Context) (net.Listener, error) {
			return (&net.ListenConfig{}).Listen(ctx, "tcp", net.JoinHostPort("", strconv.Itoa(MetricsPort)))
		}
	}
	p := &Proxy{cfg: c, log: c.Kit.Log, dirty: component.NewDirty[string]()}
	if p.log == nil {
		p.log = slog.New(slog.DiscardHandler)
	}
	svc := c.Kit.Informers.Core().V1().Services()
	eps := c.Kit.Informers.Discovery().V1().EndpointSlices().Informer()
	if err := component.IndexSlices(eps); err != nil {
		return nil, err
	}
	p.services, p.slices = svc.Lister(), eps.GetIndexer()
	nodes := c.Kit.Informers.Core().V1().Nodes()
	p.monitor = newHealthMonitor(&c.Kit, nodes.Lister())
	p.speaker = component.Speaker{Self: c.Kit.Peer, View: c.View, Nodes: nodes.Lister()}
	for _, in := range []struct {
		informer cache.SharedIndexInformer
		key      func(any) string
	}{{svc.Informer(), component.ObjectKey}, {eps, component.ServiceKey}} {
		reg, err := in.informer.AddEventHandler(newHandler(in.key, p.markDirty))
		if err != nil {
			return nil, fmt.Errorf("watch services: %w", err)
		}
		p.synced = append(p.synced, reg.HasSynced)
	}
	if _, err := nodes.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: func(o any) { p.onNodeChange(nil, o) }, UpdateFunc: p.onNodeChange,
	}); err != nil {
		return nil, fmt.Errorf("watch nodes: %w", err)
	}
	ranges := c.Kit.Informers.Networking().V1().ServiceCIDRs()
	p.serviceCIDRs = ranges.Lister()
	again := func(any) { p.dirty.Add(hostPortsKey) }
	reg, err := ranges.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: again, UpdateFunc: func(_, o any) { again(o) }, DeleteFunc: again})
	if err != nil {
		return nil, fmt.Errorf("watch service ranges: %w", err)
	}
	p.synced = append(p.synced, reg.HasSynced)
	return p, nil
}

// onNodeChange wakes the loop when this peer's own Node has moved to another
// zone.
func (p *Proxy) onNodeChange(before, after any) {
	zone := func(o any) string {
		n, ok := o.(*corev1.Node)
		if !ok || n.Name != string(p.cfg.Kit.Peer) {
			return ""
		}
		return n.Labels[corev1.LabelTopologyZone]
	}
	if zone(before) != zone(after) {
		p.dirty.Add(hostPortsKey)
	}
}

// markDirty has a service synced again; objects that belong to none have an
// empty key.
func (p *Proxy) markDirty(key string) {
	if key != "" {
		p.monitor.recordChange()
		p.dirty.Add(key)
	}
}

func newHandler(key func(any) string, add func(string)) cache.ResourceEventHandlerFuncs {
	return cache.ResourceEventHandlerFuncs{
		AddFunc: func(o any) { add(key(o)) },
		UpdateFunc: func(old, o any) {
			before, after := key(old), key(o)
			add(after)
			if before != after {
				add(before)
			}
		},
		DeleteFunc: func(o any) { add(key(o)) },
	}
}

// Run syncs services until ctx ends, from when the informers have synced. What
// the kernel refuses is logged and tried again.
func (p *Proxy) Run(ctx context.Context) error {
	if !cache.WaitForCacheSync(ctx.Done(), p.synced...) {
		return nil
	}
	lost := make(chan struct{}, 1)
	ctx, cancel := context.WithCancel(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer cancel()
	watch.Go(func() { component.WatchLoss(ctx, p.log, p.cfg.Backend.Watch, lost) })
	watch.Go(func() {
		p.serveHTTP(ctx, func(ctx context.Context) (net.Listener, error) { return p.cfg.Listen(ctx, HealthPort) }, p.monitor.healthHandler())
	})
	watch.Go(func() { p.serveHTTP(ctx, p.cfg.Metrics, p.monitor.metricsHandler(cmp.Or(p.cfg.Mode, "nftables"))) })
	l := newSyncLoop(p)
	defer l.health.closeAll()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		var members, links <-chan struct{}
		if p.cfg.LinkedRanges != nil {
			l.linkedRanges, links = p.cfg.LinkedRanges()
		}
		if p.cfg.View != nil {
			members = p.cfg.View.Changed()
		}
		ports := l.hostPortsChanged()
		again := l.syncOnce(ctx)
		timer.Stop()
		if again > 0 {
			timer.Reset(again)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-p.dirty.Wake():
		case <-members:
		case <-links:
		case <-ports:
			p.dirty.Add(hostPortsKey)
		case <-lost:
			p.log.WarnContext(ctx, "another program removed the service rules from the kernel, restoring them")
			l.fullSync = true
		case <-timer.C:
		}
	}
}

// Clean removes all services from the kernel.
func (p *Proxy) Clean(ctx context.Context) error {
	if err := p.cfg.Backend.Clean(ctx); err != nil {
		return fmt.Errorf("clean services: %w", err)
	}
	return nil
}

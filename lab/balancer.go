package lab

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	cloudprovider "k8s.io/cloud-provider"
	servicehelpers "k8s.io/cloud-provider/service/helpers"

	"skein.dev/skein/api/duplex"
	"skein.dev/skein/api/osthread"
	"skein.dev/skein/api/sleep"
)

// balancerRange has the addresses of load balancers. It is outside of the peers' network, and so the fabric's own.
const balancerRange = "198.19.0.0/16"

// balancer is a load balancer: a TCP proxy in the fabric, from its own address to node ports.
type balancer struct {
	Address   netip.Addr        `json:"address"`
	NodePorts map[uint16]uint16 `json:"nodePorts"` // by its own ports
	Nodes     []netip.Addr      `json:"nodes"`
	// HealthPort says on each node whether it has an endpoint; 0: all nodes take connections.
	HealthPort uint16 `json:"healthPort,omitempty"`
	// Sources are the clients that it takes.
	Sources []netip.Prefix `json:"sources"`
}

// planBalancer returns the load balancer of a Service, without its address.
func planBalancer(svc *corev1.Service, nodes []*corev1.Node) (balancer, error) {
	b := balancer{NodePorts: map[uint16]uint16{}, HealthPort: uint16(svc.Spec.HealthCheckNodePort)}
	if !slices.Contains(svc.Spec.IPFamilies, corev1.IPv4Protocol) || svc.Spec.LoadBalancerIP != "" {
		return b, errors.New("the lab's load balancers support only IPv4 and choose their own addresses")
	}
	for _, p := range svc.Spec.Ports {
		if p.Protocol != corev1.ProtocolTCP || p.NodePort == 0 {
			return b, fmt.Errorf("port %d/%s: the lab's load balancers only forward TCP to node ports", p.Port, p.Protocol)
		}
		b.NodePorts[uint16(p.Port)] = uint16(p.NodePort)
	}
	sources, err := servicehelpers.GetLoadBalancerSourceRanges(svc)
	if err != nil {
		return b, err
	}
	for _, text := range sources.StringSlice() {
		b.Sources = append(b.Sources, netip.MustParsePrefix(text))
	}
	for _, n := range nodes {
		if a, ok := findInternalIP(n.Status.Addresses, true); ok {
			b.Nodes = append(b.Nodes, a)
		}
	}
	return b, nil
}

func (b balancer) toStatus() *corev1.LoadBalancerStatus {
	return &corev1.LoadBalancerStatus{Ingress: []corev1.LoadBalancerIngress{{IP: b.Address.String(), IPMode: new(corev1.LoadBalancerIPModeProxy)}}}
}

// GetLoadBalancerName implements cloudprovider.LoadBalancer.
func (c *Cloud) GetLoadBalancerName(_ context.Context, _ string, svc *corev1.Service) string {
	return cloudprovider.DefaultLoadBalancerName(svc)
}

// GetLoadBalancer implements cloudprovider.LoadBalancer.
func (c *Cloud) GetLoadBalancer(_ context.Context, _ string, svc *corev1.Service) (*corev1.LoadBalancerStatus, bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if b, ok := c.kept.Balancers[cloudprovider.DefaultLoadBalancerName(svc)]; ok {
		return b.toStatus(), true, nil
	}
	return nil, false, nil
}

// EnsureLoadBalancer implements cloudprovider.LoadBalancer.
func (c *Cloud) EnsureLoadBalancer(ctx context.Context, _ string, svc *corev1.Service, nodes []*corev1.Node) (*corev1.LoadBalancerStatus, error) {
	b, err := planBalancer(svc, nodes)
	if err != nil {
		return nil, err
	}
	name := cloudprovider.DefaultLoadBalancerName(svc)
	c.mu.Lock()
	defer c.mu.Unlock()
	if b.Address = c.kept.Balancers[name].Address; !b.Address.IsValid() {
		b.Address = netip.MustParsePrefix(balancerRange).Addr().Next()
		for c.findBalancerLocked(b.Address).Address.IsValid() {
			b.Address = b.Address.Next()
		}
	}
	c.kept.Balancers[name] = b
	return b.toStatus(), errors.Join(c.saveLocked(), c.syncListenersLocked(ctx))
}

// UpdateLoadBalancer implements cloudprovider.LoadBalancer.
func (c *Cloud) UpdateLoadBalancer(ctx context.Context, cluster string, svc *corev1.Service, nodes []*corev1.Node) error {
	if _, exists, err := c.GetLoadBalancer(ctx, cluster, svc); !exists {
		return err
	}
	_, err := c.EnsureLoadBalancer(ctx, cluster, svc, nodes)
	return err
}

// EnsureLoadBalancerDeleted implements cloudprovider.LoadBalancer.
func (c *Cloud) EnsureLoadBalancerDeleted(ctx context.Context, _ string, svc *corev1.Service) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.kept.Balancers, cloudprovider.DefaultLoadBalancerName(svc))
	return errors.Join(c.saveLocked(), c.syncListenersLocked(ctx))
}

// findBalancerLocked returns the load balancer at an address, the zero value if there is none.
func (c *Cloud) findBalancerLocked(at netip.Addr) balancer {
	for _, b := range c.kept.Balancers {
		if b.Address == at {
			return b
		}
	}
	return balancer{}
}

// syncListenersLocked listens at the ports of all load balancers, and at no others.
func (c *Cloud) syncListenersLocked(ctx context.Context) error {
	maps.DeleteFunc(c.listeners, func(at netip.AddrPort, l net.Listener) bool {
		_, wanted := c.findBalancerLocked(at.Addr()).NodePorts[at.Port()]
		if !wanted {
			_ = l.Close()
		}
		return !wanted
	})
	for _, b := range c.kept.Balancers {
		for port := range b.NodePorts {
			at := netip.AddrPortFrom(b.Address, port)
			if c.listeners[at] != nil {
				continue
			}
			l, err := listenWithin(ctx, namespacePath(c.dir, fabricNS), at.String())
			if err != nil {
				return err
			}
			c.listeners[at] = l
			c.work.Go(func() { c.serveBalancer(context.WithoutCancel(ctx), l, at) })
		}
	}
	return nil
}

// serveBalancer passes connections on until l is closed, and then ends them.
func (c *Cloud) serveBalancer(ctx context.Context, l net.Listener, at netip.AddrPort) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for {
		client, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			_ = sleep.For(ctx, pollPause) // ctx ends only with this function
			continue
		}
		c.work.Go(func() {
			defer func() { _ = client.Close() }()
			if node := c.dialNode(ctx, at, client.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()); node != nil {
				defer func() { _ = node.Close() }()
				defer context.AfterFunc(ctx, func() { _ = client.Close(); _ = node.Close() })()
				duplex.Copy(client, node)
			}
		})
	}
}

// dialNode connects a client of a load balancer to any node that takes it; nil if none does.
func (c *Cloud) dialNode(ctx context.Context, at netip.AddrPort, client netip.Addr) net.Conn {
	c.mu.Lock()
	b := c.findBalancerLocked(at.Addr())
	c.mu.Unlock()
	if !slices.ContainsFunc(b.Sources, func(p netip.Prefix) bool { return p.Contains(client) }) {
		return nil
	}
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		return dialWithin(ctx, namespacePath(c.dir, fabricNS), addr)
	}
	checks := &http.Client{Timeout: dialTimeout, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	for _, i := range rand.Perm(len(b.Nodes)) {
		if b.HealthPort != 0 && !answersOK(ctx, checks, "http://"+netip.AddrPortFrom(b.Nodes[i], b.HealthPort).String()+"/healthz") {
			continue
		}
		if conn, err := dial(ctx, "tcp", netip.AddrPortFrom(b.Nodes[i], b.NodePorts[at.Port()]).String()); err == nil {
			return conn
		}
	}
	return nil
}

// listenWithin listens inside a network namespace, where the socket stays.
func listenWithin(ctx context.Context, ns, addr string) (l net.Listener, err error) {
	err = osthread.Do(func() error {
		if err := enterNamespace(ns, unix.CLONE_NEWNET); err != nil {
			return err
		}
		l, err = (&net.ListenConfig{}).Listen(ctx, "tcp", addr)
		return err
	})
	return l, err
}

package daemon

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"

	"gopkg.in/natefinch/lumberjack.v2"
	"k8s.io/client-go/dynamic"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/ingress"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/internal/host/ingressproc"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/userspace"
	"skein.dev/skein/proxy"
	"skein.dev/skein/proxy/announce"
)

// peerIngress serves Ingresses and Gateways on a full peer.
type peerIngress struct {
	*ingress.Server

	ports      *ingressPorts
	suspicions *announce.Suspicions // its view of the peers
}

// ingressPorts opens the ports of Ingresses and Gateways, and signals that to the firewall.
type ingressPorts struct {
	changed chan struct{} // capacity 1
	// bound says that the last attempt to open a port for Ingresses has succeeded. They count
	// as open during an attempt too, when they may be another program's.
	bound atomic.Bool
}

func (i *ingressPorts) openPort(ctx context.Context, port int) (net.Listener, error) {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", fmt.Sprintf(":%d", port))
	if port == ingress.HTTPPort || port == ingress.HTTPSPort {
		i.bound.Store(err == nil)
	}
	select {
	case i.changed <- struct{}{}:
	default:
	}
	return l, err
}

// newIngress makes what serves Ingresses and Gateways. Only full peers do: it reads the Secrets with
// the certificates of all hosts.
func newIngress(ctx context.Context, cp *controlPlane) (*peerIngress, error) {
	const user = "system:skein-ingress"
	kits := cp.newKits()
	kit, err := kits.makeKit(ctx, cp.eventSource("ingress"), user)
	if err != nil {
		return nil, err
	}
	ports := &ingressPorts{changed: make(chan struct{}, 1)}
	suspicions := announce.NewSuspicions(cp.store, cp.pool) // an address that has moved must not lead to the lost machine's pods
	c := ingress.Config{
		Kit: kit, Definitions: cp.api.Definitions(), View: suspicions, IsInside: cp.isInside, Domain: cp.ClusterDomain,
		Metrics: cp.ingressMetrics, Listen: ports.openPort,
		RunDataPlane: ingressproc.Prepare(ctx, ingressproc.Config{Cgroup: cp.CgroupParent + "/ingress", LogLevel: cp.LogLevel, Log: cp.log}),
	}
	for _, a := range cp.Addresses {
		if !hostaddr.FindOfFamily(c.Addresses, a).IsValid() {
			c.Addresses = append(c.Addresses, a)
		}
	}
	if c.Dynamic, err = dynamic.NewForConfig(kits.config(user)); err != nil {
		return nil, fmt.Errorf("make client for gateways: %w", err)
	}
	if cp.AccessLog != "" {
		log := &lumberjack.Logger{Filename: cp.AccessLog, MaxSize: 100, MaxBackups: 3} // in MiB; the first line opens it
		context.AfterFunc(ctx, func() { _ = log.Close() })
		c.AccessLog = log
	}
	server, err := ingress.New(c)
	if err != nil {
		return nil, err
	}
	return &peerIngress{Server: server, ports: ports, suspicions: suspicions}, nil
}

// isInside reports whether an address is a pod's, a Service's, a machine's or the API's. Of this machine it
// knows all, by which programs may be reached that others do not reach.
func (cp *controlPlane) isInside(a netip.Addr) bool {
	own, err := hostaddr.List()
	return err != nil || slices.Contains(own, a) || a == setting.FindVIP(cp.store.Local()) ||
		slices.ContainsFunc(slices.Concat(cp.ClusterCIDRs, cp.ServiceCIDRs), func(r netip.Prefix) bool { return r.Contains(a) }) ||
		slices.ContainsFunc(cp.pool.Peers(), func(m member.Peer) bool { return slices.Contains(m.Addresses, a) })
}

// listForeignListeners returns the ports on which programs of the machine listen, without those
// of the daemon's ingress: a Service of type LoadBalancer may take these, as other ingress
// controllers do. Either argument may be nil.
func listForeignListeners(forwarder *userspace.Forwarder, in *peerIngress) map[lb.Port]bool {
	all := proxy.ListListeners()
	if forwarder != nil { // those of services are no program's
		for _, port := range forwarder.OpenPorts() {
			delete(all, port)
		}
	}
	if in != nil {
		for _, port := range in.OpenPorts() {
			delete(all, lb.Port{Protocol: lb.TCP, Number: port})
		}
	}
	return all
}

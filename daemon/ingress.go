package daemon

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"gopkg.in/natefinch/lumberjack.v2"
	"k8s.io/client-go/dynamic"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/ingress"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/proxy"
	"skein.dev/skein/proxy/announce"
)

// makeIngress makes what serves Ingresses and Gateways. Only full peers do: it reads the Secrets with
// the certificates of all hosts.
func (p *peer) makeIngress(ctx context.Context) error {
	const user = "system:skein-ingress"
	kits := p.newKits()
	kit, err := kits.makeKit(ctx, p.eventSource("ingress"), user)
	if err != nil {
		return err
	}
	p.suspicions = announce.NewSuspicions(p.store, p.pool) // an address that has moved must not lead to the lost machine's pods
	c := ingress.Config{
		Kit: kit, Definitions: p.api.Definitions(), View: p.suspicions, IsInside: p.isInside, Domain: p.ClusterDomain,
		Metrics: p.ingressMetrics, RunDataPlane: p.prepareDataPlanes(ctx),
	}
	c.Listen = func(ctx context.Context, port int) (net.Listener, error) {
		return p.firewall.listenForIngress(ctx, port)
	}
	for _, a := range p.Addresses {
		if !hostaddr.FindOfFamily(c.Addresses, a).IsValid() {
			c.Addresses = append(c.Addresses, a)
		}
	}
	if c.Dynamic, err = dynamic.NewForConfig(kits.config(user)); err != nil {
		return fmt.Errorf("make client for gateways: %w", err)
	}
	if p.AccessLog != "" {
		log := &lumberjack.Logger{Filename: p.AccessLog, MaxSize: 100, MaxBackups: 3} // in MiB; the first line opens it
		context.AfterFunc(ctx, func() { _ = log.Close() })
		c.AccessLog = log
	}
	p.ingress, err = ingress.New(c)
	return err
}

// isInside reports whether an address is a pod's, a Service's, a machine's or the API's. Of this machine it
// knows all, by which programs may be reached that others do not reach.
func (p *peer) isInside(a netip.Addr) bool {
	own, err := hostaddr.List()
	return err != nil || slices.Contains(own, a) || a == setting.FindVIP(p.store.Local()) ||
		slices.ContainsFunc(slices.Concat(p.ClusterCIDRs, p.ServiceCIDRs), func(r netip.Prefix) bool { return r.Contains(a) }) ||
		slices.ContainsFunc(p.pool.Peers(), func(m member.Peer) bool { return slices.Contains(m.Addresses, a) })
}

// listForeignListeners returns the ports on which programs of the machine listen, without those
// of the daemon's ingress: a Service of type LoadBalancer may take these, as other ingress
// controllers do.
func (n *node) listForeignListeners() map[lb.Port]bool {
	all := proxy.ListListeners()
	if n.forwarder != nil { // those of services are no program's
		for _, port := range n.forwarder.OpenPorts() {
			delete(all, port)
		}
	}
	if n.ingress != nil {
		for _, port := range n.ingress.OpenPorts() {
			delete(all, lb.Port{Protocol: lb.TCP, Number: port})
		}
	}
	return all
}

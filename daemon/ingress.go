package daemon

import (
	"context"
	"net/netip"
	"slices"

	"skein.dev/skein/api/member"
	"skein.dev/skein/ingress"
	"skein.dev/skein/link"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/proxy"
)

// makeIngress makes what serves Ingresses. Only full peers do: it reads the Secrets with the
// certificates of all hosts.
func (p *peer) makeIngress(ctx context.Context) error {
	kit, err := p.newKits().makeKit(ctx, p.eventSource("ingress"), "system:skein-ingress")
	if err != nil {
		return err
	}
	p.ingress, err = ingress.New(ingress.Config{
		Kit: kit, View: p.pool, IsInside: p.isInside, Domain: p.ClusterDomain, Metrics: p.ingressMetrics, Limit: link.NewClients(maxVisitors, maxVisitors).Limit,
	})
	return err
}

// isInside reports whether an address is a pod's, a Service's or a machine's. Of this machine it
// knows all, by which programs may be reached that others do not reach.
func (p *peer) isInside(a netip.Addr) bool {
	own, err := machineAddresses()
	return err != nil || slices.Contains(own, a) ||
		slices.ContainsFunc(slices.Concat(p.ClusterCIDRs, p.ServiceCIDRs), func(r netip.Prefix) bool { return r.Contains(a) }) ||
		slices.ContainsFunc(p.pool.Peers(), func(m member.Peer) bool { return slices.Contains(m.Addresses, a) })
}

// maxVisitors bounds the connections from outside to a machine's ingress. One more ends the oldest
// of the address that has most. They cost the daemon up to 50 KiB each.
const maxVisitors = 8192

// listForeignListeners returns the ports on which programs of the machine listen, without those
// of the daemon's ingress: a Service of type LoadBalancer may take these, as other ingress
// controllers do.
func (n *node) listForeignListeners() map[lb.Port]bool {
	all := proxy.ListListeners()
	if n.ingress != nil {
		for _, port := range n.ingress.OpenPorts() {
			delete(all, lb.Port{Protocol: lb.TCP, Number: port})
		}
	}
	return all
}

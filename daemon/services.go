package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/firewall"
	"skein.dev/skein/link"
	"skein.dev/skein/link/stage"
	"skein.dev/skein/network"
	"skein.dev/skein/network/ipvs"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/network/userspace"
	"skein.dev/skein/proxy"
)

// maxForwarded bounds the TCP connections that the daemon forwards in the mode userspace, and as
// many UDP flows, for the cluster's own clients and again for all others. One more ends the oldest
// of the address that has most.
const maxForwarded = 8192

// boundForwarded returns a bound in which outsiders, who can forge any number of addresses, crowd
// out only each other.
func boundForwarded(limit int) func(c net.Conn, inside bool) (leave func()) {
	pods, others := stage.NewByAddress(limit), stage.New(limit)
	return func(c net.Conn, inside bool) func() {
		if inside {
			return pods.Enter(c)
		}
		return others.Enter(c)
	}
}

// newProxy makes the service proxy. The forwarder is nil if the kernel forwards services.
func newProxy(ctx context.Context, c nodeConfig, datapath network.Datapath, wall *firewall.Keeper, hostPorts *lb.Feed) (*proxy.Proxy, *userspace.Forwarder, error) {
	kit, err := c.newKits().makeKit(ctx, c.eventSource("proxy"), "system:kube-proxy")
	if err != nil {
		return nil, nil, err
	}
	own := c.record.Settings.DNSAddresses()
	backend, forwarder, err := newProxyBackend(c.base, datapath.Proxy, own)
	if err != nil {
		return nil, nil, err
	}
	listen := func(ctx context.Context, port uint16) (net.Listener, error) {
		return listenForStrangers(ctx, port, wall, c.clients)
	}
	p, err := proxy.New(proxy.Config{
		Kit: kit, Backend: observedBackend{backend, wall}, Mode: string(datapath.Proxy), View: c.view, Own: own, Reserved: config.ListReserved(c.Config), Ports: hostPorts,
		Listeners: func() map[lb.Port]bool { return listForeignListeners(forwarder, c.ingress) }, LinkedRanges: c.router.WatchRanges,
		Listen: listen, Metrics: func(ctx context.Context) (net.Listener, error) { return listen(ctx, proxy.MetricsPort) },
	})
	return p, forwarder, err
}

// newProxyBackend makes what the proxy writes services to. own are the addresses that the peer
// serves itself.
func newProxyBackend(b *base, mode network.ProxyMode, own []netip.Addr) (backend proxy.Backend, forwarder *userspace.Forwarder, err error) {
	table := nft.Config{Own: own, Ports: config.ListReserved(b.Config).Ports, Pods: b.ClusterCIDRs}
	switch mode {
	case network.ProxyIPVS:
		backend, err = ipvs.New(ipvs.Config{Config: table, ClusterOnly: b.ProxyMode != network.ProxyIPVS})
	case network.ProxyUserspace:
		forwarder, err = userspace.New(userspace.Config{
			Own: own, Ports: table.Ports, Pods: table.Pods, Services: b.ServiceCIDRs,
			AdmitConnection: boundForwarded(maxForwarded), AdmitFlow: boundForwarded(maxForwarded),
		})
		backend = forwarder
	default:
		backend, err = nft.New(table)
	}
	return backend, forwarder, err
}

// listenForStrangers opens a port at which anybody may ask, within the bounds of the API's strangers.
func listenForStrangers(ctx context.Context, port uint16, wall *firewall.Keeper, clients *link.Clients) (net.Listener, error) {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", fmt.Sprintf(":%d", port))
	if err != nil {
		return nil, err
	}
	if port != proxy.HealthPort && port != proxy.MetricsPort { // a Service's healthCheckNodePort
		l = wall.Expose(l, port)
	}
	return clients.Limit(l), nil
}

// runProxy runs the proxy after it has removed what other modes have left.
func (n *node) runProxy(ctx context.Context) error {
	if err := cleanOtherProxyModes(ctx, n.datapath); err != nil {
		n.log.WarnContext(ctx, "cannot remove the rules of another proxy mode", "err", err)
	}
	if n.forwarder == nil {
		return n.proxy.Run(ctx)
	}
	n.log.WarnContext(ctx, "services are forwarded in user space", "limits", n.datapath.Limits())
	return errors.Join(n.proxy.Run(ctx), n.forwarder.Clean(ctx))
}

// cleanOtherProxyModes removes from the kernel the services of all modes but that of d. IPVS takes
// over the table of nftables, with the connections that it has.
func cleanOtherProxyModes(ctx context.Context, d network.Datapath) (err error) {
	if d.Proxy != network.ProxyUserspace {
		err = userspace.CleanUp("")
	}
	if d.Proxy != network.ProxyIPVS {
		err = errors.Join(err, ipvs.CleanUp(ctx, ""))
	}
	if d.Proxy == network.ProxyNftables || d.Proxy == network.ProxyIPVS || d.NoNftables {
		return err
	}
	table, invalid := nft.New(nft.Config{})
	if invalid != nil {
		return errors.Join(err, invalid)
	}
	return errors.Join(err, table.Clean(ctx))
}

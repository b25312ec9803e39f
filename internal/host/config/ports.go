package config

import (
	"cmp"
	"fmt"
	"slices"

	utilnet "k8s.io/apimachinery/pkg/util/net"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/network"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/proxy"
	"skein.dev/skein/proxy/render"
)

const firstUnprivilegedPort = 1024

// ParseNodePorts returns the range of node ports, the zero value if it is none.
func ParseNodePorts(c Config) apiserver.PortRange {
	r, err := utilnet.ParsePortRange(cmp.Or(c.NodePorts, datadir.DefaultNodePorts))
	if err != nil || r.Base < 1 || r.Size < 1 {
		return apiserver.PortRange{}
	}
	return apiserver.PortRange{First: int32(r.Base), Last: int32(r.Base + r.Size - 1)}
}

// checkNodePorts refuses a range with a port of the mesh or of Gateways, which a Service would get and
// not be reached at, or with those of the machines' own services, such as ssh.
func (c *Config) checkNodePorts() error {
	r := ParseNodePorts(*c)
	if r == (apiserver.PortRange{}) {
		return fmt.Errorf("service-node-port-range %q: want two ports like %s", c.NodePorts, datadir.DefaultNodePorts)
	}
	if c.NodePorts == datadir.DefaultNodePorts {
		return nil // who puts the mesh's ports there knows it
	}
	for _, p := range ListReserved(*c).Ports {
		if r.First <= int32(p.Number) && int32(p.Number) <= r.Last {
			return hint.Add(fmt.Errorf("service-node-port-range %s: the cluster itself listens on %d", c.NodePorts, p.Number),
				"start the range at 11000; for ports such as 80, use a Service of type LoadBalancer")
		}
	}
	if r.First < firstUnprivilegedPort {
		return hint.Add(fmt.Errorf("service-node-port-range %s: ports below %d are reserved for the machines' own services", c.NodePorts, firstUnprivilegedPort),
			"start the range at 11000; for ports such as 80, use a Service of type LoadBalancer")
	}
	if r.First <= ingressclass.LastGatewayPort && ingressclass.FirstGatewayPort <= r.Last {
		return hint.Add(fmt.Errorf("service-node-port-range %s: %d-%d are reserved for Gateways", c.NodePorts, ingressclass.FirstGatewayPort, ingressclass.LastGatewayPort),
			fmt.Sprintf("end the range at %d", ingressclass.FirstGatewayPort-1))
	}
	return nil
}

// Upstream's ports of the components that work on one peer at a time. Each peer that may
// hold the role answers there, as upstream's instances do that do not lead.
const (
	ControllersPort = 10257
	SchedulerPort   = 10259
)

// ListReserved returns the addresses and ports that Services and host ports cannot have,
// because peers use them. All peers are assumed to use the same ports.
func ListReserved(c Config) render.Reserved {
	return render.Reserved{
		Ranges: slices.Concat(c.ClusterCIDRs, c.ServiceCIDRs),
		Ports: []lb.Port{
			{Protocol: lb.TCP, Number: uint16(c.Port)},
			{Protocol: lb.UDP, Number: uint16(c.Port)},
			{Protocol: lb.TCP, Number: uint16(c.GuardPort)},
			{Protocol: lb.TCP, Number: uint16(c.NodePort)},
			{Protocol: lb.TCP, Number: proxy.HealthPort},
			{Protocol: lb.TCP, Number: proxy.MetricsPort},
			{Protocol: lb.TCP, Number: SchedulerPort},
			{Protocol: lb.TCP, Number: ControllersPort},
			{Protocol: lb.TCP, Number: apiserver.DNSMetricsPort},
			{Protocol: lb.UDP, Number: network.VXLANPort},
		},
		FirstNodePort: uint16(ParseNodePorts(c).First), LastNodePort: uint16(ParseNodePorts(c).Last),
	}
}

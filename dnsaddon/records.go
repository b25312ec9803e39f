package dnsaddon

import (
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"k8s.io/utils/ptr"
	mcs "sigs.k8s.io/mcs-api/pkg/apis/v1beta1"
	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/member"
)

// buildRecords makes the records of a service from its objects, which it only
// reads. It is pure. Endpoints on the dead peers are left out, unless none would
// be left.
func buildRecords(svc *corev1.Service, eps []*discoveryv1.EndpointSlice, dead map[member.Name]bool) *serviceRecords {
	e := &serviceRecords{namespace: strings.ToLower(svc.Namespace), name: strings.ToLower(svc.Name)}
	if svc.Spec.Type == corev1.ServiceTypeExternalName {
		if t := strings.TrimSuffix(svc.Spec.ExternalName, "."); t != "" {
			e.external = strings.ToLower(t) + "."
		}
		return e
	}
	e.hosts, e.outside = map[string][]netip.Addr{}, listOutsideAddrs(svc)
	e.headless = svc.Spec.ClusterIP == corev1.ClusterIPNone
	use := publishedEndpoints(svc, eps, nil)
	if alive := publishedEndpoints(svc, eps, dead); len(alive) > 0 {
		use = alive
	}
	for _, u := range use {
		e.addEndpoint(u)
	}
	if !e.headless {
		e.addClusterIPs(svc)
		return e
	}
	slices.SortFunc(e.addrs, netip.Addr.Compare)
	e.addrs = slices.Compact(e.addrs)
	slices.SortFunc(e.ports, comparePorts)
	e.ports = slices.Compact(e.ports)
	return e
}

// buildImportRecords makes the records of a ServiceImport from its derived Service, as the DNS specification of
// KEP-1645 has them: only the endpoints of a headless one have names, each below that of its cluster.
func buildImportRecords(name string, derived *corev1.Service, eps []*discoveryv1.EndpointSlice, dead map[member.Name]bool) *serviceRecords {
	var named []*discoveryv1.EndpointSlice
	for _, s := range eps {
		if derived.Spec.ClusterIP != corev1.ClusterIPNone {
			break
		}
		s = s.DeepCopy()
		for i, e := range s.Endpoints {
			host := ptr.Deref(e.Hostname, "")
			if a, err := netip.ParseAddr(strings.Join(e.Addresses[:min(1, len(e.Addresses))], "")); host == "" && err == nil {
				host = addrLabel(a)
			}
			s.Endpoints[i].Hostname = new(host + "." + s.Labels[mcs.LabelSourceCluster])
		}
		named = append(named, s)
	}
	e := buildRecords(derived, named, dead)
	e.name = name
	return e
}

// listOutsideAddrs returns the addresses of the service's load balancer, and its externalIPs.
func listOutsideAddrs(svc *corev1.Service) []netip.Addr {
	out := addresspool.Addresses(svc)
	for _, text := range svc.Spec.ExternalIPs {
		if a, err := netip.ParseAddr(text); err == nil && !slices.Contains(out, a) {
			out = append(out, a)
		}
	}
	return out
}

func comparePorts(a, b port) int {
	if c := strings.Compare(a.service+a.proto+a.host, b.service+b.proto+b.host); c != 0 {
		return c
	}
	return int(a.number) - int(b.number)
}

func (e *serviceRecords) addClusterIPs(svc *corev1.Service) {
	all := svc.Spec.ClusterIPs
	if len(all) == 0 {
		all = []string{svc.Spec.ClusterIP}
	}
	for _, s := range all {
		if a, err := netip.ParseAddr(s); err == nil {
			e.addrs = append(e.addrs, a.Unmap())
		}
	}
	for _, p := range svc.Spec.Ports {
		if p.Port > 0 && p.Port <= 65535 {
			e.ports = append(e.ports, newPort(p.Name, p.Protocol, p.Port, ""))
		}
	}
}

func newPort(name string, proto corev1.Protocol, number int32, host string) port {
	if proto == "" {
		proto = corev1.ProtocolTCP
	}
	p := port{proto: "_" + strings.ToLower(string(proto)), number: uint16(number), host: host}
	if name != "" {
		p.service = "_" + strings.ToLower(name)
	}
	return p
}

// endpoint is one endpoint together with its slice's ports.
type endpoint struct {
	discoveryv1.Endpoint
	ports []discoveryv1.EndpointPort
}

// publishedEndpoints lists the endpoints whose addresses are in the DNS: the
// ready ones, or all if the service says so. Endpoints without the condition
// count as ready.
func publishedEndpoints(svc *corev1.Service, eps []*discoveryv1.EndpointSlice, dead map[member.Name]bool) []endpoint {
	var out []endpoint
	for _, s := range eps {
		if s.AddressType != discoveryv1.AddressTypeIPv4 && s.AddressType != discoveryv1.AddressTypeIPv6 {
			continue
		}
		for _, x := range s.Endpoints {
			ready := x.Conditions.Ready == nil || *x.Conditions.Ready
			gone := x.NodeName != nil && dead[member.Name(*x.NodeName)]
			if len(x.Addresses) > 0 && (ready || svc.Spec.PublishNotReadyAddresses) && !gone {
				out = append(out, endpoint{x, s.Ports})
			}
		}
	}
	return out
}

// addEndpoint adds an endpoint under its hostname, or under a name made of its
// address; for a headless service also under the service's name.
func (e *serviceRecords) addEndpoint(u endpoint) {
	for _, s := range u.Addresses {
		a, err := netip.ParseAddr(s)
		if err != nil {
			continue
		}
		a = a.Unmap()
		label := addrLabel(a)
		if u.Hostname != nil && *u.Hostname != "" {
			label = strings.ToLower(*u.Hostname)
		}
		if !slices.Contains(e.hosts[label], a) {
			e.hosts[label] = append(e.hosts[label], a)
		}
		if !e.headless {
			continue
		}
		e.addrs = append(e.addrs, a)
		for _, p := range u.ports {
			if p.Port == nil || *p.Port <= 0 || *p.Port > 65535 {
				continue
			}
			name, proto := "", corev1.ProtocolTCP
			if p.Name != nil {
				name = *p.Name
			}
			if p.Protocol != nil {
				proto = *p.Protocol
			}
			e.ports = append(e.ports, newPort(name, proto, *p.Port, label))
		}
	}
}

// addrLabel writes an address as a label: 10-0-0-1, or fd00--1 for IPv6.
func addrLabel(a netip.Addr) string {
	return strings.NewReplacer(".", "-", ":", "-").Replace(a.String())
}

// parseAddrLabel parses what addrLabel wrote, in any spelling of IPv6.
func parseAddrLabel(label string) (netip.Addr, bool) {
	if strings.Count(label, "-") == 3 && !strings.Contains(label, "--") {
		if a, err := netip.ParseAddr(strings.ReplaceAll(label, "-", ".")); err == nil {
			return a, true
		}
	}
	a, err := netip.ParseAddr(strings.ReplaceAll(label, "-", ":"))
	return a, err == nil
}

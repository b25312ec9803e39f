package owner

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/proxy/render"
)

// Place is where the owner of an address answers for it.
type Place struct {
	// Link is the index of the interface.
	Link int
	// Network has the owner's own address there, with the length of the network's prefix.
	Network netip.Prefix
}

// PlanRelays returns how an owner passes on the connections to its addresses. With
// externalTrafficPolicy Local a machine leads them to its own pods alone, so they are spread over
// the machines with pods, of which the owner may be one. They must be in its network.
func (c Cluster) PlanRelays(held map[netip.Addr]Place) (out []lb.Relay) {
	byAddress := map[netip.Addr][]lb.Relay{}
	for _, svc := range c.Services {
		if !isRelayed(svc) {
			continue
		}
		for _, a := range addresspool.Addresses(svc) {
			at, isHeld := held[a]
			pool, isPooled := addresspool.Find(c.Pools, a)
			if !isHeld || !isPooled || a == c.VIP {
				continue
			}
			ready, draining := c.listMachines(svc, pool)
			r := lb.Relay{
				Addr: a, Ports: listPorts(svc), Link: at.Link, Self: at.Network.Addr(), Affinity: render.Affinity(svc),
				Ready: findAddresses(ready, at.Network), Draining: findAddresses(draining, at.Network),
			}
			// With affinity the clients must be known by the time that a second machine has pods.
			alone := slices.Equal(slices.Concat(r.Ready, r.Draining), []netip.Addr{r.Self}) && r.Affinity == 0
			if len(r.Ready) > 0 && !alone {
				byAddress[a] = append(byAddress[a], r)
			}
		}
	}
	for _, a := range slices.SortedFunc(maps.Keys(byAddress), netip.Addr.Compare) {
		out = append(out, mergeRelays(byAddress[a]))
	}
	return out
}

// mergeRelays returns one relay for the Services that share an address, whatever their order. They select the
// same pods, but may for a moment disagree on which are ready: new connections go where all are served, if anywhere.
func mergeRelays(all []lb.Relay) lb.Relay {
	if len(all) == 1 {
		return all[0]
	}
	merged := lb.Relay{Addr: all[0].Addr, Link: all[0].Link, Self: all[0].Self}
	for _, r := range all {
		merged.Ports, merged.Affinity = append(merged.Ports, r.Ports...), max(merged.Affinity, r.Affinity)
		merged.Ready, merged.Draining = append(merged.Ready, r.Ready...), slices.Concat(merged.Draining, r.Ready, r.Draining)
	}
	slices.SortFunc(merged.Ports, func(a, b lb.Port) int {
		return cmp.Or(cmp.Compare(a.Number, b.Number), cmp.Compare(a.Protocol, b.Protocol))
	})
	slices.SortFunc(merged.Ready, netip.Addr.Compare)
	slices.SortFunc(merged.Draining, netip.Addr.Compare)
	merged.Ready = slices.Compact(merged.Ready)
	if common := slices.DeleteFunc(slices.Clone(merged.Ready), func(m netip.Addr) bool {
		return slices.ContainsFunc(all, func(r lb.Relay) bool { return !slices.Contains(r.Ready, m) })
	}); len(common) > 0 {
		merged.Ready = common
	}
	merged.Draining = slices.DeleteFunc(slices.Compact(merged.Draining), func(m netip.Addr) bool { return slices.Contains(merged.Ready, m) })
	return merged
}

// isRelayed reports whether a Service's connections are spread over machines. Those of a Gateway are
// not: the peer that they reach spreads the requests.
func isRelayed(svc *corev1.Service) bool {
	return svc.Spec.Type == corev1.ServiceTypeLoadBalancer && isLocal(svc) && addresspool.IsOurs(svc) && !ingressclass.IsManaged(svc)
}

func isLocal(svc *corev1.Service) bool {
	return svc.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
}

// listMachines returns the machines that are to get a Service's new connections, and the others
// whose pods still serve. A silent one is of these until it is dead: it may have lost only its daemon.
//
// A full peer whose daemon is away gets none while others can: it may have been the owner and still
// have the relay of then, and the two would send packets back and forth.
func (c Cluster) listMachines(svc *corev1.Service, pool addresspool.Pool) (ready, draining []*member.Peer) {
	endpoints, running := c.Slices(svc), c.ListRunning()
	var away []*member.Peer
	for _, n := range c.Nodes {
		p := member.Find(c.Peers, n.Name)
		if p == nil || p.State == member.Dead || p.State == member.Left {
			continue
		}
		silent := !p.Worker && slices.Contains(c.Silent, p.Name) // the record of a worker is from a former life
		switch takes := !silent && isInPool(n, pool) && component.HasReadyEndpoint(endpoints, n.Name); {
		case takes && (p.Worker || slices.Contains(running, p.Name)):
			ready = append(ready, p)
		case takes:
			away = append(away, p)
		case hasServingEndpoint(endpoints, n.Name):
			draining = append(draining, p)
		}
	}
	if len(ready) == 0 {
		return away, draining
	}
	return ready, append(draining, away...)
}

func hasServingEndpoint(all []*discoveryv1.EndpointSlice, node string) bool {
	return slices.ContainsFunc(all, func(s *discoveryv1.EndpointSlice) bool {
		return slices.ContainsFunc(s.Endpoints, func(e discoveryv1.Endpoint) bool {
			return e.NodeName != nil && *e.NodeName == node && (e.Conditions.Serving == nil || *e.Conditions.Serving)
		})
	})
}

// findAddresses returns an address of each machine that has one in the network, sorted.
func findAddresses(machines []*member.Peer, network netip.Prefix) (out []netip.Addr) {
	for _, p := range machines {
		if i := slices.IndexFunc(p.Addresses, network.Contains); i >= 0 {
			out = append(out, p.Addresses[i])
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return out
}

func listPorts(svc *corev1.Service) (out []lb.Port) {
	for _, p := range svc.Spec.Ports {
		if protocol, ok := lb.ParseProtocol(p.Protocol); ok {
			out = append(out, lb.Port{Protocol: protocol, Number: uint16(p.Port)})
		}
	}
	return out
}

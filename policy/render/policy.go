package render

import (
	"fmt"
	"net/netip"
	"slices"

	"go4.org/netipx"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"skein.dev/skein/network/filter"
	"skein.dev/skein/network/lb"
)

// policy is a NetworkPolicy whose selectors and ranges have been read.
type policy struct {
	source          *networkingv1.NetworkPolicy
	serial          int // no other has it, nor another version of this one
	selects         labels.Selector
	ingress, egress *direction // nil: the policy says nothing about it
}

// direction is what a policy allows one way. Without rules it is nothing.
type direction struct {
	of         *policy
	rules      []rule
	cost       int // of the rules
	namesPorts bool
}

func (d *direction) addRule(r rule, namesAreOfPeers bool) {
	d.rules = append(d.rules, r)
	d.cost += r.countCost(namesAreOfPeers)
	d.namesPorts = d.namesPorts || slices.ContainsFunc(r.ports, func(p port) bool { return p.name != "" })
}

// rule allows the ports of the peers.
type rule struct {
	peers []*group // nil: everybody
	ports []port   // nil: all
}

// port is a range of ports, one with a name, or all of a protocol.
type port struct {
	protocol    lb.Protocol
	first, last uint16
	name        string
}

func (p *policy) selectsPod(q *pod) bool { return p != nil && p.selects.Matches(q.labels) }

func compilePolicy(p *networkingv1.NetworkPolicy, serial int) *policy {
	out := &policy{source: p, serial: serial, selects: readSelector(&p.Spec.PodSelector)}
	for _, t := range p.Spec.PolicyTypes {
		switch t {
		case networkingv1.PolicyTypeIngress:
			out.ingress = &direction{of: out}
			for _, r := range p.Spec.Ingress {
				out.ingress.addRule(rule{compilePeers(p.Namespace, r.From), compilePorts(r.Ports)}, false)
			}
		case networkingv1.PolicyTypeEgress:
			out.egress = &direction{of: out}
			for _, r := range p.Spec.Egress {
				out.egress.addRule(rule{compilePeers(p.Namespace, r.To), compilePorts(r.Ports)}, true)
			}
		}
	}
	return out
}

// readSelector returns the selector; one that cannot be read, which the API does not let in,
// selects nothing.
func readSelector(s *metav1.LabelSelector) labels.Selector {
	out, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return labels.Nothing()
	}
	return out
}

// compilePeers returns the groups of a rule's peers. All its ranges are one group: the
// exceptions of one must not forbid what another allows.
func compilePeers(namespace string, peers []networkingv1.NetworkPolicyPeer) []*group {
	if len(peers) == 0 {
		return nil
	}
	out := []*group{}
	var all netipx.IPSetBuilder
	for _, p := range peers {
		if p.IPBlock != nil {
			all.AddSet(readBlock(p.IPBlock))
			continue
		}
		g := &group{namespace: namespace, pods: labels.Everything()}
		if p.NamespaceSelector != nil {
			g.namespace, g.namespaces = "", readSelector(p.NamespaceSelector)
		}
		if p.PodSelector != nil {
			g.pods = readSelector(p.PodSelector)
		}
		out = append(out, g)
	}
	if set, err := all.IPSet(); err == nil && len(set.Ranges()) > 0 {
		out = append(out, &group{ranges: set.Ranges()})
	}
	return out
}

// readBlock returns a range without its exceptions; what cannot be read is empty.
func readBlock(b *networkingv1.IPBlock) *netipx.IPSet {
	var one netipx.IPSetBuilder
	if p, err := netip.ParsePrefix(b.CIDR); err == nil {
		one.AddPrefix(p.Masked())
	}
	for _, text := range b.Except {
		if p, err := netip.ParsePrefix(text); err == nil {
			one.RemovePrefix(p.Masked())
		}
	}
	set, err := one.IPSet()
	if err != nil {
		return &netipx.IPSet{}
	}
	return set
}

func compilePorts(ports []networkingv1.NetworkPolicyPort) []port {
	var out []port
	for _, p := range ports {
		one := port{protocol: lb.TCP}
		if p.Protocol != nil {
			one.protocol, _ = lb.ParseProtocol(*p.Protocol) // the API lets in no others
		}
		switch {
		case p.Port == nil:
		case p.Port.Type == intstr.String:
			one.name = p.Port.StrVal
		default:
			one.first = uint16(p.Port.IntVal)
			one.last = one.first
			if p.EndPort != nil {
				one.last = uint16(*p.EndPort)
			}
		}
		out = append(out, one)
	}
	return out
}

// expandPeers returns the kernel's rules for one of a policy. Named ports are those of target, or
// of the peers if there is none; a name that a pod does not have allows nothing.
func (r rule) expandPeers(target *pod, use func(*group) string) (out []filter.Rule) {
	peers := r.peers
	if peers == nil {
		peers = []*group{nil}
	}
	byNumber, ofPeers := r.matchPorts(target, use), map[port]bool{}
	for _, p := range r.ports {
		if p.name != "" && target == nil {
			ofPeers[p] = true
		}
	}
	for _, g := range peers {
		for _, one := range byNumber {
			if g != nil {
				one.Peers = use(g)
			}
			out = append(out, one)
		}
		for p := range ofPeers {
			if named := g.narrowTo(p); named != nil {
				out = append(out, filter.Rule{Peers: use(named)})
			}
		}
	}
	return out
}

// narrowTo returns the group of the same pods' ports of a name; nil for ranges, where nothing
// has names. Without a group it is all pods.
func (g *group) narrowTo(p port) *group {
	if g == nil {
		g = &group{namespaces: labels.Everything(), pods: labels.Everything()}
	}
	if g.ranges != nil {
		return nil
	}
	name, out := g.nameSet(), *g
	out.port, out.protocol, out.name = p.name, p.protocol, "pods-"+hashText(fmt.Sprintf("%s %q %d", name, p.name, p.protocol))
	return &out
}

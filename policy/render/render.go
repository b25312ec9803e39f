// Package render turns NetworkPolicies into the packet filter of one machine's pods.
//
// Its invariant: equal pods, namespaces and policies give equal rules, in whatever order they
// came to be known.
package render

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/network/filter"
	"skein.dev/skein/network/lb"
)

// Index has the cluster's pods, namespaces and policies, and what follows from them for the
// pods of one machine. A change costs what it changes: a pod is compared with the groups of
// peers that this machine's rules name, a policy with this machine's pods of its namespace.
// It is not safe for concurrent use.
type Index struct {
	node       string
	pods       byNamespace[*pod]
	addresses  map[netip.Addr]int            // how many pods have each
	local      map[types.NamespacedName]*pod // those of this machine
	namespaces map[string]labels.Set
	policies   byNamespace[*policy]
	groups     map[string]*group // by name; only those that rules name
}

// byNamespace has objects by namespace and name, and no namespace without any.
type byNamespace[T comparable] map[string]map[string]T

// setObject replaces an object, or with the zero value removes it, and returns the one before.
func (m byNamespace[T]) setObject(key types.NamespacedName, now T) (before T) {
	var none T
	in := m[key.Namespace]
	before = in[key.Name]
	switch {
	case now == none:
		if delete(in, key.Name); len(in) == 0 {
			delete(m, key.Namespace)
		}
	case in == nil:
		m[key.Namespace] = map[string]T{key.Name: now}
	default:
		in[key.Name] = now
	}
	return before
}

// NewIndex returns an empty index for the pods of a node.
func NewIndex(node string) *Index {
	return &Index{
		node: node, pods: byNamespace[*pod]{}, addresses: map[netip.Addr]int{}, local: map[types.NamespacedName]*pod{},
		namespaces: map[string]labels.Set{}, policies: byNamespace[*policy]{}, groups: map[string]*group{},
	}
}

// pod is what policies look at in a pod that has addresses of its own.
type pod struct {
	namespace string
	labels    labels.Set
	addresses []netip.Addr
	ports     []corev1.ContainerPort // those with names

	isolation *filter.Isolation // nil: not known yet; for pods of this machine only
}

// SetPod notes a pod as it is now; nil: it is gone. Pods on the machine's own network and
// those that have ended are none for a policy: their addresses belong to others.
func (x *Index) SetPod(key types.NamespacedName, p *corev1.Pod) {
	var now *pod
	if p != nil && !p.Spec.HostNetwork && p.Status.Phase != corev1.PodSucceeded && p.Status.Phase != corev1.PodFailed {
		now = &pod{namespace: key.Namespace, labels: p.Labels, addresses: parseAddresses(p.Status.PodIPs), ports: listNamedPorts(p)}
	}
	if now == nil || len(now.addresses) == 0 {
		now = nil
		delete(x.local, key)
	} else {
		for _, a := range now.addresses {
			x.addresses[a]++
		}
		if p.Spec.NodeName == x.node {
			if before := x.local[key]; before != nil && maps.Equal(before.labels, now.labels) && slices.Equal(before.ports, now.ports) {
				now.isolation = before.isolation
			}
			x.local[key] = now
		} else {
			delete(x.local, key) // made again elsewhere, and the deletion was not seen on its own
		}
	}
	if before := x.pods.setObject(key, now); before != nil {
		for _, a := range before.addresses {
			if x.addresses[a]--; x.addresses[a] == 0 {
				delete(x.addresses, a)
			}
		}
	}
	for _, g := range x.groups {
		g.setPod(key, now, x.namespaces)
	}
}

func parseAddresses(ips []corev1.PodIP) (out []netip.Addr) {
	for _, ip := range ips {
		if a, err := netip.ParseAddr(ip.IP); err == nil {
			out = append(out, a)
		}
	}
	return out
}

func listNamedPorts(p *corev1.Pod) (out []corev1.ContainerPort) {
	for _, containers := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
		for _, c := range containers {
			for _, port := range c.Ports {
				if port.Name != "" {
					out = append(out, port)
				}
			}
		}
	}
	return out
}

// findPort returns the number of a named port; 0: the pod has none.
func (p *pod) findPort(name string, protocol lb.Protocol) uint16 {
	for _, port := range p.ports {
		if at, ok := lb.ParseProtocol(port.Protocol); ok && at == protocol && port.Name == name {
			return uint16(port.ContainerPort)
		}
	}
	return 0
}

// SetNamespace notes the labels of a namespace.
func (x *Index) SetNamespace(name string, l map[string]string) {
	if maps.Equal(x.namespaces[name], l) && x.namespaces[name] != nil {
		return
	}
	x.namespaces[name] = labels.Set(l)
	for _, g := range x.groups {
		if g.namespaces != nil {
			x.offerPods(g, name)
		}
	}
}

// offerPods has a group look at the pods of a namespace.
func (x *Index) offerPods(g *group, namespace string) {
	for name, p := range x.pods[namespace] {
		g.setPod(types.NamespacedName{Namespace: namespace, Name: name}, p, x.namespaces)
	}
}

// SetPolicy notes a policy as it is now; nil: it is gone.
func (x *Index) SetPolicy(key types.NamespacedName, p *networkingv1.NetworkPolicy) {
	before := x.policies[key.Namespace][key.Name]
	if before != nil && before.source == p {
		return
	}
	var now *policy
	if p != nil {
		now = compilePolicy(p)
	}
	x.policies.setObject(key, now)
	for at, pod := range x.local {
		if at.Namespace == key.Namespace && (before.selectsPod(pod) || now.selectsPod(pod)) {
			pod.isolation = nil
		}
	}
}

// Rules returns the filter that the policies ask for on this machine.
func (x *Index) Rules() filter.Ruleset {
	out := filter.Ruleset{Pods: map[netip.Addr]filter.Isolation{}, Sets: map[string]*filter.Set{}}
	used := map[string]bool{}
	for key, p := range x.local {
		if p.isolation == nil {
			p.isolation = x.isolatePod(key.Namespace, p)
		}
		for _, ch := range []*filter.Chain{p.isolation.Ingress, p.isolation.Egress} {
			if ch == nil {
				continue
			}
			for _, a := range p.addresses {
				out.Pods[a] = *p.isolation
			}
			for _, r := range ch.Rules {
				if r.Peers != "" {
					used[r.Peers] = true
				}
			}
		}
	}
	maps.DeleteFunc(x.groups, func(name string, _ *group) bool { return !used[name] })
	for name, g := range x.groups {
		out.Sets[name] = g.snapshotSet()
	}
	return out
}

// HasAddress reports whether a pod has the address.
func (x *Index) HasAddress(a netip.Addr) bool { return x.addresses[a] > 0 }

// HasPolicies reports whether there is any policy.
func (x *Index) HasPolicies() bool { return len(x.policies) > 0 }

// CloseDirections returns the isolation that allows nothing in the directions in which i
// does not allow all.
func CloseDirections(i filter.Isolation) (closed filter.Isolation) {
	none := &filter.Chain{Name: hashText("[]")} // as makeChain names one without rules
	if i.Ingress != nil {
		closed.Ingress = none
	}
	if i.Egress != nil {
		closed.Egress = none
	}
	return closed
}

// isolatePod returns what the policies of the pod's namespace make of it: with one that
// selects it for a direction, all is forbidden there but what any of them allows.
func (x *Index) isolatePod(namespace string, p *pod) *filter.Isolation {
	var in, out []*direction
	for _, policy := range x.policies[namespace] {
		if !policy.selectsPod(p) {
			continue
		}
		if policy.ingress != nil {
			in = append(in, policy.ingress)
		}
		if policy.egress != nil {
			out = append(out, policy.egress)
		}
	}
	return &filter.Isolation{Ingress: x.makeChain(in, p), Egress: x.makeChain(out, nil)}
}

// makeChain returns the chain that allows what any of the policies does; nil: all is allowed.
// target is the pod whose named ports are meant; without one they are the peers'.
func (x *Index) makeChain(all []*direction, target *pod) *filter.Chain {
	if len(all) == 0 {
		return nil
	}
	rules := map[filter.Rule]struct{}{}
	for _, d := range all {
		for _, r := range d.rules {
			for _, one := range r.expandPeers(target, x.useGroup) {
				rules[one] = struct{}{}
			}
		}
	}
	if _, all := rules[filter.Rule{}]; all {
		return nil
	}
	ch := &filter.Chain{Rules: slices.SortedFunc(maps.Keys(rules), func(a, b filter.Rule) int {
		return strings.Compare(fmt.Sprint(a), fmt.Sprint(b))
	})}
	ch.Name = hashText(fmt.Sprint(ch.Rules))
	return ch
}

// useGroup returns the name of a group, which from now on follows the pods.
func (x *Index) useGroup(g *group) string {
	name := g.nameSet()
	if x.groups[name] == nil {
		made := *g
		made.members = map[types.NamespacedName][]filter.Member{}
		for namespace := range x.pods {
			if made.selectsNamespace(namespace, x.namespaces) {
				x.offerPods(&made, namespace)
			}
		}
		x.groups[name] = &made
	}
	return name
}

// hashText returns a short name for a text, as the kernel wants it.
func hashText(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:10])
}

// Package render turns NetworkPolicies into the packet filter of one machine's pods.
//
// Its invariant: equal pods, namespaces and policies give equal rules, in whatever order they
// came to be known, and no namespace makes them too large to be written.
package render

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"net/netip"
	"slices"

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
	chains     map[string]*chain // by the key of their plan
	compiled   int               // policies so far

	// crowded has the namespaces whose policies name too many addresses, and how many the cluster had then. To
	// find that out is costly, so they are counted again only when one of their policies changes or there are fewer.
	crowded  map[string]int
	excesses []Excess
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
		chains: map[string]*chain{}, crowded: map[string]int{},
	}
}

// pod is what policies look at in a pod that has addresses of its own.
type pod struct {
	namespace string
	labels    labels.Set
	addresses []netip.Addr
	ports     []corev1.ContainerPort // those with names

	selection *selection // nil: not known yet; for pods of this machine only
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
				now.selection = before.selection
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
		x.compiled++
		now = compilePolicy(p, x.compiled)
	}
	delete(x.crowded, key.Namespace)
	x.policies.setObject(key, now)
	for at, pod := range x.local {
		if at.Namespace == key.Namespace && (before.selectsPod(pod) || now.selectsPod(pod)) {
			pod.selection = nil
		}
	}
}

// HasAddress reports whether a pod has the address.
func (x *Index) HasAddress(a netip.Addr) bool { return x.addresses[a] > 0 }

// HasPolicies reports whether there is any policy.
func (x *Index) HasPolicies() bool { return len(x.policies) > 0 }

// followGroup returns the index's own group like g, which from now on follows the pods.
func (x *Index) followGroup(g *group) *group {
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
	return x.groups[name]
}

// hashText returns a short name for a text, as the kernel wants it.
func hashText(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:10])
}

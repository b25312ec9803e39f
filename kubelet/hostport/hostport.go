// Package hostport computes which of the machine's ports lead to a pod
// (hostPort in its spec).
//
// Its invariant: it is pure. The proxy opens and closes the ports.
package hostport

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/network/lb"
)

// List returns the ports that the pod's containers open on the machine. Init
// containers other than sidecars are left out, as upstream does.
func List(pod *corev1.Pod) []corev1.ContainerPort {
	var out []corev1.ContainerPort
	add := func(c *corev1.Container) {
		for _, p := range c.Ports {
			if p.HostPort > 0 {
				out = append(out, p)
			}
		}
	}
	for i := range pod.Spec.InitContainers {
		if c := &pod.Spec.InitContainers[i]; lifecycle.Sidecar(c) {
			add(c)
		}
	}
	for i := range pod.Spec.Containers {
		add(&pod.Spec.Containers[i])
	}
	return out
}

// Conflict reports whether two host ports cannot be open together.
func Conflict(a, b corev1.ContainerPort) bool {
	everywhere := func(ip string) bool { return ip == "" || ip == "0.0.0.0" || ip == "::" }
	tcp := func(p corev1.Protocol) corev1.Protocol {
		if p == "" {
			return corev1.ProtocolTCP
		}
		return p
	}
	return a.HostPort == b.HostPort && tcp(a.Protocol) == tcp(b.Protocol) &&
		(a.HostIP == b.HostIP || everywhere(a.HostIP) || everywhere(b.HostIP))
}

// Services returns the pod's host ports as services that the proxy forwards to
// the pod's addresses.
func Services(pod *corev1.Pod, ips []string) []lb.Service {
	if pod.Spec.HostNetwork {
		return nil // its containers listen on the machine's addresses themselves
	}
	var out []lb.Service
	for _, p := range List(pod) {
		proto, ok := lb.ParseProtocol(p.Protocol)
		if !ok {
			continue
		}
		for _, ip := range ips {
			to, err := netip.ParseAddr(ip)
			if err != nil {
				continue
			}
			at, ok := hostAddress(p.HostIP, to.Is4())
			if !ok {
				continue
			}
			s := lb.Service{
				Front:    lb.Front{Addr: at, Protocol: proto, Port: uint16(p.HostPort)},
				Name:     fmt.Sprintf("%s/%s:%d", pod.Namespace, pod.Name, p.HostPort),
				Backends: []netip.AddrPort{netip.AddrPortFrom(to, uint16(p.ContainerPort))},
				Local:    true, UID: string(pod.UID),
			}
			if !slices.ContainsFunc(out, func(o lb.Service) bool { return o.Front == s.Front }) {
				out = append(out, s)
			}
		}
	}
	return out
}

// hostAddress returns the address on which a host port is open for one IP
// family: its hostIP, or any address of the machine. ok is false if hostIP
// belongs to the other family.
func hostAddress(hostIP string, is4 bool) (at netip.Addr, ok bool) {
	all := netip.IPv6Unspecified()
	if is4 {
		all = netip.IPv4Unspecified()
	}
	if hostIP == "" {
		return all, true
	}
	a, err := netip.ParseAddr(hostIP)
	if err != nil || a.Unmap().Is4() != is4 {
		return all, false
	}
	return a.Unmap(), true
}

// Merge sorts the services of all pods and keeps one for each front. Two pods
// have the same front only for a moment, while one replaces the other.
func Merge(all []lb.Service) []lb.Service {
	all = slices.SortedStableFunc(slices.Values(all), func(a, b lb.Service) int { return a.Front.Compare(b.Front) })
	return slices.CompactFunc(all, func(a, b lb.Service) bool { return a.Front == b.Front })
}

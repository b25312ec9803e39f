// Package admission decides whether a node can run a pod that is bound to it.
// The scheduler has checked all this, but a pod may have been bound by
// something else, and two schedulers may have counted on the same resources.
//
// Its invariant: it is pure. The same pod on the same node gets the same
// decision, with upstream's reasons and messages.
package admission

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/node/util/sysctl"
	"k8s.io/component-helpers/resource"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"skein.dev/skein/kubelet/hostport"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/pressure"
	"skein.dev/skein/kubelet/spec"
)

// Node is the state of the node that a decision depends on.
type Node struct {
	// Object is the Node in the API, nil until the kubelet has seen it.
	Object      *corev1.Node
	Allocatable corev1.ResourceList
	// Pressure has the pressure conditions that are true.
	Pressure []corev1.NodeConditionType
	// Pods are the admitted pods, whose resources and ports are taken.
	Pods []*corev1.Pod
	// UnsafeSysctls may be set beside the safe ones; a name may end in "*".
	UnsafeSysctls []string
}

// Check returns why the node rejects the pod, or nil.
func Check(pod *corev1.Pod, n Node) *lifecycle.Rejection {
	for _, refuse := range []func(*corev1.Pod, Node) (reason, message string){
		refuseUnderPressure, refuseOS, refuseSysctls, refuseAffinity, refusePorts, refuseResources,
	} {
		if reason, message := refuse(pod, n); reason != "" {
			return &lifecycle.Rejection{Reason: reason, Message: "Pod was rejected: " + message}
		}
	}
	return nil
}

// CheckResize returns why a running pod cannot have the resources in its spec:
// Infeasible if they exceed the whole node, Deferred if other pods have them
// now. It returns nil if it can have them.
func CheckResize(pod *corev1.Pod, n Node) *lifecycle.Rejection {
	reason, message := refuseResources(pod, n)
	if reason == "" {
		return nil
	}
	if never, why := refuseResources(pod, Node{Allocatable: n.Allocatable}); never != "" {
		return &lifecycle.Rejection{Reason: corev1.PodReasonInfeasible, Message: why}
	}
	return &lifecycle.Rejection{Reason: corev1.PodReasonDeferred, Message: message}
}

// refuseUnderPressure rejects pods that a node under pressure does not take.
func refuseUnderPressure(pod *corev1.Pod, n Node) (reason, message string) {
	if why := pressure.RefusalMessage(n.Pressure, pod, spec.QOS(pod) == corev1.PodQOSBestEffort); why != "" {
		return lifecycle.ReasonEvicted, why
	}
	return "", ""
}

// refuseOS rejects pods for another operating system.
func refuseOS(pod *corev1.Pod, _ Node) (reason, message string) {
	if os := pod.Spec.OS; os != nil && os.Name != corev1.Linux {
		return "PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS"
	}
	return "", ""
}

// safeSysctls returns the sysctls that a pod may set without affecting other
// pods, by upstream's documentation; each belongs to a namespace of the pod.
func safeSysctls() []string {
	return []string{
		"kernel.shm_rmid_forced", "net.ipv4.ip_local_port_range", "net.ipv4.tcp_syncookies", "net.ipv4.ping_group_range",
		"net.ipv4.ip_unprivileged_port_start", "net.ipv4.ip_local_reserved_ports", "net.ipv4.tcp_keepalive_time",
		"net.ipv4.tcp_fin_timeout", "net.ipv4.tcp_keepalive_intvl", "net.ipv4.tcp_keepalive_probes", "net.ipv4.tcp_rmem",
		"net.ipv4.tcp_wmem", "net.ipv4.tcp_slow_start_after_idle", "net.ipv4.tcp_notsent_lowat",
	}
}

// refuseSysctls rejects sysctls that would change the machine and not only the
// pod.
func refuseSysctls(pod *corev1.Pod, n Node) (reason, message string) {
	const forbidden = "SysctlForbidden"
	sc := pod.Spec.SecurityContext
	if sc == nil {
		return "", ""
	}
	for _, s := range sc.Sysctls {
		namespace, name, _ := sysctl.GetNamespace(s.Name)
		allowed := slices.ContainsFunc(append(safeSysctls(), n.UnsafeSysctls...), func(pattern string) bool {
			_, start, open := sysctl.GetNamespace(pattern)
			return name == start || open && strings.HasPrefix(name, start)
		})
		switch {
		case !allowed || namespace == sysctl.UnknownNamespace:
			return forbidden, fmt.Sprintf("forbidden sysctl: %q not allowlisted", s.Name)
		case spec.SharesSysctl(pod, name):
			return forbidden, fmt.Sprintf("forbidden sysctl: %q not allowed with host %s enabled", s.Name, strings.ToLower(string(namespace)))
		}
	}
	return "", ""
}

// refuseAffinity checks the pod's node selector and required node affinity. A
// node that the kubelet has not seen in the API has no labels yet to compare.
func refuseAffinity(pod *corev1.Pod, n Node) (reason, message string) {
	if n.Object == nil {
		return "", ""
	}
	if ok, err := nodeaffinity.GetRequiredNodeAffinity(pod).Match(n.Object); err != nil || !ok {
		return "NodeAffinity", "Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector"
	}
	return "", ""
}

// refusePorts rejects a pod whose host ports are taken.
func refusePorts(pod *corev1.Pod, n Node) (reason, message string) {
	for _, other := range n.Pods {
		for _, a := range hostport.List(pod) {
			if slices.ContainsFunc(hostport.List(other), func(b corev1.ContainerPort) bool { return hostport.Conflict(a, b) }) {
				return "NodePorts", "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports"
			}
		}
	}
	return "", ""
}

// refuseResources compares the pod's requests with what the admitted pods leave
// of the node's allocatable resources. Extended resources are left to their
// device plugins.
func refuseResources(pod *corev1.Pod, n Node) (reason, message string) {
	if have, most := int64(len(n.Pods)), n.Allocatable.Pods().Value(); have >= most {
		return insufficientResourceReason(corev1.ResourcePods, 1, have, most)
	}
	want := resource.PodRequests(pod, resource.PodResourcesOptions{})
	used := corev1.ResourceList{}
	for _, p := range n.Pods {
		for name, q := range resource.PodRequests(p, resource.PodResourcesOptions{}) {
			sum := used[name]
			sum.Add(q)
			used[name] = sum
		}
	}
	hugePages := slices.DeleteFunc(slices.Sorted(maps.Keys(want)), func(name corev1.ResourceName) bool { return !spec.IsHugePages(name) })
	for _, name := range append([]corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceEphemeralStorage}, hugePages...) {
		w, u, has := want[name], used[name], n.Allocatable[name]
		total := w.DeepCopy()
		if total.Add(u); w.IsZero() || total.Cmp(has) <= 0 {
			continue
		}
		if name == corev1.ResourceCPU {
			return insufficientResourceReason(name, w.MilliValue(), u.MilliValue(), has.MilliValue())
		}
		return insufficientResourceReason(name, w.Value(), u.Value(), has.Value())
	}
	return "", ""
}

// insufficientResourceReason returns the rejection in upstream's words.
func insufficientResourceReason(name corev1.ResourceName, want, used, has int64) (reason, message string) {
	return "OutOf" + string(name), fmt.Sprintf("Node didn't have enough resource: %s, requested: %d, used: %d, capacity: %d", name, want, used, has)
}

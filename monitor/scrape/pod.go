package scrape

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/util/strutil"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// podPort is a TCP port of a pod.
type podPort struct {
	name        string
	number      int32
	container   string // empty if none declares it
	image       string // of that container
	isSidecar   bool
	servicePort string // the name that a Service has for it
}

func listPorts(pod *corev1.Pod) []podPort {
	var ports []podPort
	all := listLastingContainers(pod)
	for i, c := range all {
		isSidecar := i < len(all)-len(pod.Spec.Containers)
		for _, port := range c.Ports {
			if cmp.Or(port.Protocol, corev1.ProtocolTCP) == corev1.ProtocolTCP {
				ports = append(ports, podPort{name: port.Name, number: port.ContainerPort, container: c.Name, image: c.Image, isSidecar: isSidecar})
			}
		}
	}
	return ports
}

// listLastingContainers returns a pod's sidecars, and then its containers.
func listLastingContainers(pod *corev1.Pod) []corev1.Container {
	sidecars := slices.DeleteFunc(slices.Clone(pod.Spec.InitContainers), func(c corev1.Container) bool { return c.RestartPolicy == nil })
	return append(sidecars, pod.Spec.Containers...)
}

// findPorts returns the port with a name or a number, if there is one. A number need not be declared.
func findPorts(pod *corev1.Pod, wanted intstr.IntOrString) []podPort {
	for _, port := range listPorts(pod) {
		if wanted == intstr.FromString(port.name) || wanted == intstr.FromInt32(port.number) {
			return []podPort{port}
		}
	}
	if wanted.Type == intstr.Int && wanted.IntVal > 0 {
		return []podPort{{number: wanted.IntVal}}
	}
	return nil
}

// choosePorts returns the ports of a pod that the endpoint names; all, if it names none.
func (e *endpoint) choosePorts(pod *corev1.Pod, s *corev1.Service) []podPort {
	switch {
	case s == nil && e.Port != "":
		return findPorts(pod, intstr.FromString(e.Port))
	case e.Port == "" && e.PortNumber != 0:
		return findPorts(pod, intstr.FromInt32(e.PortNumber))
	case e.Port == "" && e.TargetPort != nil:
		return findPorts(pod, *e.TargetPort)
	case s == nil:
		return listPorts(pod)
	}
	var ports []podPort
	for _, of := range s.Spec.Ports {
		if e.Port == "" || e.Port == of.Name {
			for _, port := range findPorts(pod, cmp.Or(of.TargetPort, intstr.FromInt32(of.Port))) {
				port.servicePort = of.Name
				ports = append(ports, port)
			}
		}
	}
	return ports
}

// describePod returns the labels that Prometheus's discovery gives relabelings about a port of a pod.
func describePod(pod *corev1.Pod, port podPort) *labels.Builder {
	b := labels.NewBuilder(labels.FromStrings(metaPrefix+"namespace", pod.Namespace))
	describeObject(b, "pod_", pod)
	owner := cmp.Or(metav1.GetControllerOfNoCopy(pod), &metav1.OwnerReference{})
	copyLabels(b, metaPrefix+"pod_", map[string]string{
		"ip": pod.Status.PodIP, "host_ip": pod.Status.HostIP, "node_name": pod.Spec.NodeName, "uid": string(pod.UID), "phase": string(pod.Status.Phase),
		"ready": strconv.FormatBool(isReady(pod)), "controller_kind": owner.Kind, "controller_name": owner.Name, "container_name": port.container,
		"container_port_name": port.name, "container_port_number": strconv.Itoa(int(port.number)), "container_port_protocol": "TCP",
		"container_image": port.image, "container_init": strconv.FormatBool(port.isSidecar),
	})
	return b
}

// describeEndpoint adds the labels of the discovery roles endpoints and endpointslice: which of the
// two a monitor's relabelings expect depends on the Prometheus that it was written for.
func describeEndpoint(b *labels.Builder, pod *corev1.Pod, s *corev1.Service, port podPort) {
	describeObject(b, "service_", s)
	copyLabels(b, metaPrefix+"endpoints_label_", s.Labels)
	isTerminating, family := pod.DeletionTimestamp != nil, "IPv4"
	if strings.Contains(pod.Status.PodIP, ":") {
		family = "IPv6"
	}
	ready := strconv.FormatBool(isReady(pod) && !isTerminating || s.Spec.PublishNotReadyAddresses)
	for _, role := range []string{"endpoint_", "endpointslice_"} {
		copyLabels(b, metaPrefix+role, map[string]string{
			"port_name": port.servicePort, "port_protocol": "TCP", "address_target_kind": "Pod", "address_target_name": pod.Name,
		})
	}
	copyLabels(b, metaPrefix, map[string]string{"endpoints_name": s.Name, "endpoint_ready": ready, "endpoint_node_name": pod.Spec.NodeName})
	copyLabels(b, metaPrefix+"endpointslice_", map[string]string{
		"port": strconv.Itoa(int(port.number)), "address_type": family, "label_kubernetes_io_service_name": s.Name, "endpoint_node_name": pod.Spec.NodeName,
		"endpoint_conditions_ready": ready, "endpoint_conditions_serving": strconv.FormatBool(isReady(pod)), "endpoint_conditions_terminating": strconv.FormatBool(isTerminating),
	})
	if pod.Spec.Subdomain == s.Name {
		b.Set(metaPrefix+"endpoint_hostname", pod.Spec.Hostname).Set(metaPrefix+"endpointslice_endpoint_hostname", pod.Spec.Hostname)
	}
}

func isReady(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue })
}

func describeObject(b *labels.Builder, role string, o metav1.Object) {
	b.Set(metaPrefix+role+"name", o.GetName())
	for kind, all := range map[string]map[string]string{"label": o.GetLabels(), "annotation": o.GetAnnotations()} {
		copyLabels(b, metaPrefix+role+kind+"_", all)
		for _, name := range sortedKeys(all) {
			b.Set(metaPrefix+role+kind+"present_"+strutil.SanitizeLabelName(name), "true")
		}
	}
}

// copyLabels sets labels under names that PromQL takes without quotes. Long values are left out.
func copyLabels(b *labels.Builder, prefix string, all map[string]string) {
	for _, name := range sortedKeys(all) {
		if all[name] != "" && len(all[name]) <= maxText {
			b.Set(prefix+strutil.SanitizeLabelName(name), all[name])
		}
	}
}

// sortedKeys returns the first hundred keys: a builder takes time by the square of its labels.
func sortedKeys(m map[string]string) []string {
	keys := slices.Sorted(maps.Keys(m))
	return keys[:min(len(keys), 100)]
}

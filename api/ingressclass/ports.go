package ingressclass

import (
	"errors"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
)

// The ports of machines on which Ingresses are served.
const (
	HTTPPort  = 80
	HTTPSPort = 443
)

// The ports of machines to which the Services of Gateways lead. They lie above those that the kernel
// gives to connections.
const (
	FirstGatewayPort = 62000
	LastGatewayPort  = 62999
)

// TakesPorts reports whether an object may have these ports on machines: a Service of type
// LoadBalancer, or a pod on a machine's own network.
func TakesPorts(obj any) bool {
	switch o := obj.(type) {
	case *corev1.Service:
		return o.Spec.Type == corev1.ServiceTypeLoadBalancer && len(o.Status.LoadBalancer.Ingress) > 0 && len(ListPorts(o)) > 0
	case *corev1.Pod:
		return o.Spec.NodeName != "" && o.Status.Phase != corev1.PodSucceeded && o.Status.Phase != corev1.PodFailed && len(ListPorts(o)) > 0
	}
	return false
}

const takerIndex = "skein.dev/ingress-ports"

// Takers finds the Services and pods of which [TakesPorts] is true, without looking at the others.
type Takers struct{ services, pods cache.Indexer }

// NewTakers adds an index to both informers, as [component.AddIndex] does.
func NewTakers(services, pods cache.SharedIndexInformer) (Takers, error) {
	index := func(obj any) ([]string, error) {
		if TakesPorts(obj) {
			return []string{""}, nil
		}
		return nil, nil
	}
	return Takers{services.GetIndexer(), pods.GetIndexer()}, errors.Join(component.AddIndex(services, takerIndex, index), component.AddIndex(pods, takerIndex, index))
}

// ListServices returns the Services that take the ports.
func (t Takers) ListServices() []*corev1.Service { return listTakers[*corev1.Service](t.services) }

// ListPods returns the pods that take the ports.
func (t Takers) ListPods() []*corev1.Pod { return listTakers[*corev1.Pod](t.pods) }

func listTakers[T any](index cache.Indexer) (all []T) {
	found, _ := index.ByIndex(takerIndex, "") // NewTakers has made the index
	for _, obj := range found {
		all = append(all, obj.(T)) // the informer has no other
	}
	return all
}

// ListPorts returns which of these ports a Service, or a pod on a machine's own network, names.
func ListPorts(obj any) (out []int32) {
	add := func(port int32, protocol corev1.Protocol) {
		if (port == HTTPPort || port == HTTPSPort) && protocol == corev1.ProtocolTCP {
			out = append(out, port)
		}
	}
	switch o := obj.(type) {
	case *corev1.Service:
		for _, p := range o.Spec.Ports {
			add(p.Port, p.Protocol)
		}
	case *corev1.Pod:
		for _, c := range o.Spec.Containers {
			for _, p := range c.Ports {
				if o.Spec.HostNetwork {
					add(p.ContainerPort, p.Protocol)
				}
			}
		}
	}
	return out
}

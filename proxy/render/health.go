package render

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"skein.dev/skein/network/lb"
)

// Health is the health check of a service with externalTrafficPolicy Local, by
// which load balancers find the machines with its endpoints.
type Health struct {
	// Port is the service's healthCheckNodePort.
	Port uint16
	// Local is the number of ready endpoints on this machine.
	Local int
}

// HealthOf returns the health check of a service; ok is false if it has none.
func HealthOf(svc *corev1.Service, eps []*discoveryv1.EndpointSlice, at Place) (h Health, ok bool) {
	spec := svc.Spec
	if !isProxied(svc) || spec.Type != corev1.ServiceTypeLoadBalancer || spec.HealthCheckNodePort <= 0 || spec.HealthCheckNodePort > 65535 ||
		spec.ExternalTrafficPolicy != corev1.ServiceExternalTrafficPolicyLocal ||
		slices.Contains(at.Reserved.Ports, lb.Port{Protocol: lb.TCP, Number: uint16(spec.HealthCheckNodePort)}) {
		return Health{}, false
	}
	h.Port = uint16(spec.HealthCheckNodePort)
	if at.Over == InternalBackends {
		return h, true // it has no endpoints here
	}
	local := map[string]bool{} // an endpoint with several ports counts once
	for _, port := range spec.Ports {
		for _, is4 := range []bool{true, false} {
			for _, e := range findEndpoints(eps, port, is4) {
				if e.ready && e.peer == at.Peer {
					local[e.at.Addr().String()] = true
				}
			}
		}
	}
	h.Local = len(local)
	return h, true
}

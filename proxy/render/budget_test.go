package render_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"skein.dev/skein/proxy/render"
)

func newWideService(ports, addresses int) *corev1.Service {
	svc := base()
	svc.Spec.Ports = nil
	for i := range ports {
		svc.Spec.Ports = append(svc.Spec.Ports, corev1.ServicePort{Port: int32(1 + i)})
	}
	for i := range addresses {
		svc.Spec.ExternalIPs = append(svc.Spec.ExternalIPs, fmt.Sprintf("198.18.%d.%d", i/250, i%250))
	}
	return svc
}

// newFullSlices returns slices of 1,000 endpoints with as many ports.
func newFullSlices(n, ports int) []*discoveryv1.EndpointSlice {
	s := &discoveryv1.EndpointSlice{AddressType: discoveryv1.AddressTypeIPv4, Ports: make([]discoveryv1.EndpointPort, ports)}
	s.Ports[0].Port = new(int32(80))
	for i := range 1000 {
		s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{Addresses: []string{fmt.Sprintf("10.1.%d.%d", i/250, i%250)}})
	}
	return slices.Repeat([]*discoveryv1.EndpointSlice{s}, n)
}

func TestAServiceOverTheBudgetIsNotExpanded(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		rule             string
		svc              *corev1.Service
		eps              []*discoveryv1.EndpointSlice
		fronts, backends int
		refusal          string
	}{
		{"within it", newWideService(1, 2), newFullSlices(1, 1), 3, 1000, "[]"},
		{"too many fronts", newWideService(300, 300), nil, 300, 0, "90000 address-port pairs"},
		{"too many backends at external addresses", newWideService(1, 501), newFullSlices(1, 1), 1, 1000, "501000 backends"},
		{"too many at the cluster address", newWideService(100, 1), newFullSlices(6, 100), 100, 0, "get no backends: its ports and endpoints make 600000 backends"},
	} {
		var b render.Budget
		b.Put("a/a", row.svc, row.eps)
		b.Settle()
		claims, refused := render.Service(row.svc, row.eps, render.Place{Over: b.FindExcess("a/a")})
		if len(claims) != row.fronts || len(claims[0].Backends) != row.backends || len(refused) > 1 || !strings.Contains(fmt.Sprint(refused), row.refusal) {
			t.Errorf("%s: %d fronts with %d backends, refused are %v", row.rule, len(claims), len(claims[0].Backends), refused)
		}
	}
}

func TestTheLargestServicesOfAFullNamespaceLoseTheirExternalFronts(t *testing.T) {
	t.Parallel()
	var b render.Budget
	b.Put("a/large", newWideService(200, 200), nil)
	b.Put("b/large", newWideService(200, 200), nil)
	b.Put("a/tiny", newWideService(1, 1), nil)
	if got := b.Settle(); got != nil {
		t.Errorf("within the budget %v have changed", got)
	}
	b.Put("a/small", newWideService(100, 100), nil)
	if got := b.Settle(); !slices.Equal(got, []string{"a/large"}) || b.FindExcess("a/large") != render.ExternalFronts {
		t.Errorf("past the budget %v have changed", got)
	}
	b.Put("a/small", nil, nil)
	if got := b.Settle(); !slices.Equal(got, []string{"a/large"}) || b.FindExcess("a/large") != render.NoExcess {
		t.Errorf("with room again %v have changed", got)
	}
}

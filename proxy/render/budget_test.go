package render_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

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

func TestAServiceWithTooManyFrontsKeepsItsClusterAddress(t *testing.T) {
	t.Parallel()
	claims, refused := render.Service(newWideService(300, 300), nil, render.Place{})
	if len(claims) != 300 || len(refused) != 1 || !strings.Contains(refused[0].String(), "90000 pairs") {
		t.Errorf("%d fronts, refused are %v", len(claims), refused)
	}
	if claims, refused = render.Service(newWideService(2, 2), nil, render.Place{OverBudget: true}); len(claims) != 2 || len(refused) != 1 {
		t.Errorf("in a full namespace: %d fronts, refused are %v", len(claims), refused)
	}
}

func TestTheLargestServicesOfAFullNamespaceLoseTheirExternalFronts(t *testing.T) {
	t.Parallel()
	var b render.Budget
	b.Put("a/large", newWideService(200, 200))
	b.Put("b/large", newWideService(200, 200))
	b.Put("a/tiny", newWideService(1, 1))
	if got := b.Settle(); got != nil {
		t.Errorf("within the budget %v have changed", got)
	}
	b.Put("a/small", newWideService(100, 100))
	if got := b.Settle(); !slices.Equal(got, []string{"a/large"}) || !b.IsOver("a/large") {
		t.Errorf("past the budget %v have changed", got)
	}
	b.Put("a/small", nil)
	if got := b.Settle(); !slices.Equal(got, []string{"a/large"}) || b.IsOver("a/large") {
		t.Errorf("with room again %v have changed", got)
	}
}

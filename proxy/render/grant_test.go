package render_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/internal/portgrant"
	"skein.dev/skein/proxy/render"
)

func TestANewPortWaitsUntilTheLoadBalancerHasGrantedIt(t *testing.T) {
	t.Parallel()
	svc := base()
	svc.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1"}}
	svc.Status.Conditions = []metav1.Condition{portgrant.New(portgrant.OnMachines, time.Time{}, svc.Spec.Ports).Condition()}
	svc.Spec.Ports = append(svc.Spec.Ports, corev1.ServicePort{Name: "new", Port: 443})
	if got, _ := render.Service(svc, nil, render.Place{}); len(got) != 3 || got[2].Front.String() != "TCP 192.0.2.1:80" {
		t.Errorf("got\n%s\nwant port 443 at the cluster address alone", show(got))
	}
	svc.Spec.LoadBalancerClass = new("other")
	if got, _ := render.Service(svc, nil, render.Place{}); len(got) != 4 {
		t.Errorf("with another load balancer got\n%s\nwant all ports", show(got))
	}
}

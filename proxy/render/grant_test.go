package render_test

import (
	"net/netip"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/internal/portgrant"
	"skein.dev/skein/network/lb"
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

func TestExternalIPsTakeAMachinesPortOfHTTPOnlyByAGrant(t *testing.T) {
	t.Parallel()
	front := lb.Front{Addr: netip.MustParseAddr("198.18.0.1"), Protocol: lb.TCP, Port: 80}
	for _, row := range []struct {
		rule                   string
		granted                []string // nil: nothing is decided
		machine, adopted, gets bool
	}{
		{rule: "not without one", machine: true},
		{rule: "other addresses need none", gets: true},
		{rule: "with one", granted: []string{"198.18.0.1:80"}, machine: true, gets: true},
		{rule: "not with another", granted: []string{"198.18.0.1:443"}, machine: true, adopted: true},
		{rule: "an upgrade takes nothing before it is decided", machine: true, adopted: true, gets: true},
	} {
		svc := base()
		svc.Spec.ExternalIPs = []string{front.Addr.String()}
		for _, message := range row.granted {
			svc.Status.Conditions = []metav1.Condition{{Type: portgrant.ExternalConditionType, Message: message}}
		}
		at := render.Place{Reserved: render.Reserved{Machines: map[netip.Addr]bool{front.Addr: row.machine}}, Adopted: map[lb.Front]bool{front: row.adopted}}
		if got, refused := render.Service(svc, nil, at); (len(got) == 2) != row.gets || (len(refused) == 0) != row.gets {
			t.Errorf("%s: got\n%s\nrefused are %v", row.rule, show(got), refused)
		}
	}
}

package loadbalancer

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/internal/portgrant"
)

// granted gives a service a port of the machines, and these addresses.
func granted(port int32, addresses ...string) func(*corev1.Service) {
	return func(s *corev1.Service) {
		s.Status.Conditions = []metav1.Condition{portgrant.New(portgrant.OnMachines, time.Unix(2000, 0), []corev1.ServicePort{{Port: port}}).Condition()}
		for _, a := range addresses {
			s.Status.LoadBalancer.Ingress = append(s.Status.LoadBalancer.Ingress, corev1.LoadBalancerIngress{IP: a})
		}
	}
}

func TestWhoServesAPortAtAnAddressKeepsIt(t *testing.T) {
	t.Parallel()
	const one, two, both = "192.0.2.1", "192.0.2.2", "192.0.2.1 192.0.2.2"
	type edits []func(*corev1.Service)
	at := func(ip string) func(*corev1.Service) { return func(s *corev1.Service) { s.Spec.LoadBalancerIP = ip } }
	podOn := func(node string) func(*corev1.Service) {
		return func(s *corev1.Service) {
			s.Spec.ExternalTrafficPolicy, s.Labels = corev1.ServiceExternalTrafficPolicyLocal, map[string]string{"node": node}
		}
	}
	six := func(s *corev1.Service) { s.Spec.IPFamilies = []corev1.IPFamily{corev1.IPv6Protocol} }
	unrecorded := func(s *corev1.Service) { s.Status.Conditions = nil }
	pooled := func(s *corev1.Service) { s.Status.Conditions[0].Reason = string(portgrant.InPool) }
	for rule, tt := range map[string]struct {
		old, young         edits // both want port 8443
		wantOld, wantYoung string
	}{
		"age decides between new claims":          {nil, nil, both, ""},
		"an older one becomes a load balancer":    {nil, edits{granted(8443, one, two)}, "", both},
		"an older one changes its port":           {edits{granted(9000, one, two)}, edits{granted(8443, one, two)}, "", both},
		"an older one comes from a pool":          {edits{granted(8443, "192.0.2.70"), pooled}, edits{granted(8443, one, two)}, "", both},
		"an earlier version gave the addresses":   {nil, edits{granted(8443, one, two), unrecorded}, "", both},
		"a new machine goes to who has the port":  {edits{at(two)}, edits{granted(8443, one)}, "", both},
		"the port is kept while no pod is ready":  {nil, edits{granted(8443), podOn("")}, "", ""},
		"two addresses are no conflict":           {edits{at(one)}, edits{at(two)}, one, two},
		"nor two families":                        {edits{six}, nil, "2001:db8::1", both},
		"nor pods on two machines":                {edits{podOn("n1")}, edits{podOn("n2")}, one, two},
		"who has one address takes no other's":    {edits{granted(8443, one)}, edits{granted(8443, two), at(two)}, one, two},
		"a new claim gets all addresses, or none": {nil, edits{granted(8443, two), podOn("n2")}, "", two},
	} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			c := cluster{
				nodes:  []*corev1.Node{newNode("n1", corev1.ConditionTrue, one, "2001:db8::1"), newNode("n2", corev1.ConditionTrue, two)},
				slices: map[*corev1.Service][]*discoveryv1.EndpointSlice{}, services: []*corev1.Service{newService("old", 9, 8443, nil), newService("young", 1, 8443, nil)},
			}
			for i, all := range []edits{tt.old, tt.young} {
				for _, edit := range all {
					edit(c.services[i])
				}
				c.slices[c.services[i]] = []*discoveryv1.EndpointSlice{{Endpoints: []discoveryv1.Endpoint{{NodeName: new(c.services[i].Labels["node"])}}}}
			}
			for i, want := range []string{tt.wantOld, tt.wantYoung} {
				got, why := settleAddresses(c.services[i], c)
				var ips []string
				for _, in := range got {
					ips = append(ips, in.IP)
				}
				if strings.Join(ips, " ") != want || (want == "") == (why == "") {
					t.Errorf("%s has %v (%s), want %q", c.services[i].Name, ips, why, want)
				}
			}
		})
	}
}

func TestAnEditTakesNoSharedAddressOfAPool(t *testing.T) {
	t.Parallel()
	old, young := newService("old", 9, 443, granted(80)), newService("young", 1, 443, granted(443))
	if compareHolders(young, old) >= 0 || compareHolders(old, young) <= 0 {
		t.Error("the service that has changed its port keeps the address")
	}
}

func TestTheGrantOfAPoolIsAsOldAsTheAddress(t *testing.T) {
	t.Parallel()
	svc, now := newService("web", 1, 443, granted(80, "192.0.2.70")), time.Unix(3000, 0)
	for address, want := range map[string]int64{"192.0.2.70": 2000, "192.0.2.71": 3000} {
		g := choosePoolGrant(svc, []netip.Addr{netip.MustParseAddr(address)}, now)
		if g.Since.Unix() != want || !g.Has(svc.Spec.Ports[0]) {
			t.Errorf("at %s: %+v", address, g)
		}
		if !g.Equal(portgrant.Read(&corev1.Service{Status: corev1.ServiceStatus{Conditions: []metav1.Condition{g.Condition()}}})) {
			t.Errorf("at %s: it would be written again and again", address)
		}
	}
}

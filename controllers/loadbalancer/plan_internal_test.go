package loadbalancer

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/member"
)

// newService returns one that is so many seconds old, with a port.
func newService(name string, age int, port int32, edit func(*corev1.Service)) *corev1.Service {
	s := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, CreationTimestamp: metav1.NewTime(time.Unix(int64(1000-age), 0))},
		Spec: corev1.ServiceSpec{
			Type: corev1.ServiceTypeLoadBalancer, IPFamilies: []corev1.IPFamily{corev1.IPv4Protocol},
			Ports: []corev1.ServicePort{{Port: port, Protocol: corev1.ProtocolTCP}},
		},
	}
	if edit != nil {
		edit(s)
	}
	return s
}

func newNode(name string, ready corev1.ConditionStatus, addresses ...string) *corev1.Node {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}
	for _, a := range addresses {
		n.Status.Addresses = append(n.Status.Addresses, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: a})
	}
	return n
}

func settleAddresses(svc *corev1.Service, c cluster) ([]corev1.LoadBalancerIngress, string) {
	return chooseAddresses(settleClaim(svc, c), c)
}

func TestMachinesAreTheLoadBalancer(t *testing.T) {
	t.Parallel()
	excluded := newNode("n4", corev1.ConditionTrue, "192.0.2.4")
	excluded.Labels = map[string]string{corev1.LabelNodeExcludeBalancers: ""}
	nodes := []*corev1.Node{
		newNode("n1", corev1.ConditionTrue, "192.0.2.1", "2001:db8::1"), newNode("n2", corev1.ConditionTrue, "192.0.2.2", "2001:db8::2"),
		newNode("n3", corev1.ConditionFalse, "192.0.2.3"), excluded,
	}
	foreign := func(s *corev1.Service) {
		s.ManagedFields = []metav1.ManagedFieldsEntry{{Manager: "metallb", Subresource: "status", FieldsV1: metav1.NewFieldsV1(`{"f:status":{"f:loadBalancer":{"f:ingress":{}}}}`)}}
	}
	for rule, tt := range map[string]struct {
		svc    *corev1.Service
		others []*corev1.Service
		want   string
	}{
		"all that are ready and not excluded": {svc: newService("web", 1, 80, nil), want: "192.0.2.1 192.0.2.2"},
		"of the service's families": {svc: newService("web", 1, 80, func(s *corev1.Service) {
			s.Spec.IPFamilies = []corev1.IPFamily{corev1.IPv6Protocol, corev1.IPv4Protocol}
		}), want: "192.0.2.1 192.0.2.2 2001:db8::1 2001:db8::2"},
		"only those with pods": {svc: newService("web", 1, 80, func(s *corev1.Service) {
			s.Spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal
		}), want: "192.0.2.2"},
		"the one that was asked for": {svc: newService("web", 1, 80, func(s *corev1.Service) { s.Spec.LoadBalancerIP = "192.0.2.1" }), want: "192.0.2.1"},
		"none that nobody has": {
			svc:  newService("web", 1, 80, func(s *corev1.Service) { s.Spec.LoadBalancerIP = "192.0.2.9" }),
			want: "none of the machines that accept its traffic has the address 192.0.2.9",
		},
		"an older service has the port":       {svc: newService("web", 1, 80, nil), others: []*corev1.Service{newService("old", 9, 80, nil)}, want: "port 80/TCP of the machines is taken by ns/old"},
		"a younger one has not":               {svc: newService("web", 1, 80, nil), others: []*corev1.Service{newService("young", 0, 80, nil)}, want: "192.0.2.1 192.0.2.2"},
		"another port":                        {svc: newService("web", 1, 80, nil), others: []*corev1.Service{newService("old", 9, 443, nil)}, want: "192.0.2.1 192.0.2.2"},
		"one with a load balancer of its own": {svc: newService("web", 1, 80, nil), others: []*corev1.Service{newService("old", 9, 80, foreign)}, want: "192.0.2.1 192.0.2.2"},
	} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			here := "n2"
			got, why := settleAddresses(tt.svc, cluster{
				services: append(tt.others, tt.svc), nodes: nodes,
				slices: map[*corev1.Service][]*discoveryv1.EndpointSlice{tt.svc: {{Endpoints: []discoveryv1.Endpoint{{NodeName: &here}}}}},
			})
			var ips []string
			for _, i := range got {
				ips = append(ips, i.IP)
			}
			if all := strings.TrimSpace(fmt.Sprint(strings.Join(ips, " "), why)); all != tt.want {
				t.Errorf("got %q, want %q", all, tt.want)
			}
		})
	}
}

// A worker writes the status of its Node itself.
func TestAWorkerAttractsNoConnectionsToOthers(t *testing.T) {
	t.Parallel()
	labelled := newNode("w2", corev1.ConditionTrue, "192.0.2.22")
	labelled.Labels = map[string]string{member.WorkerLabel: ""}
	nodes := []*corev1.Node{
		newNode("full", corev1.ConditionTrue, "192.0.2.1"), newNode("foreign", corev1.ConditionTrue, "192.0.2.9"),
		newNode("w1", corev1.ConditionTrue, "198.51.100.7", "192.0.2.21"), labelled,
	}
	peers := []member.Peer{
		{Name: "full", Addresses: []netip.Addr{netip.MustParseAddr("10.0.0.1")}},
		{Name: "w1", Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.21")}, Worker: true},
	}
	svc := newService("web", 1, 443, nil)
	got, _ := settleAddresses(svc, cluster{services: []*corev1.Service{svc}, nodes: withProvenAddresses(nodes, peers)})
	var ips []string
	for _, i := range got {
		ips = append(ips, i.IP)
	}
	if want := "192.0.2.1 192.0.2.21 192.0.2.9"; strings.Join(ips, " ") != want {
		t.Errorf("the service has %v, want %s", ips, want)
	}
	if len(nodes[2].Status.Addresses) != 2 {
		t.Error("the informer's own object was changed")
	}
}

// Every tenant may write a Service of type LoadBalancer.
func TestNoServiceTakesThePortsOfAnIngress(t *testing.T) {
	t.Parallel()
	ingress := &networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "site", CreationTimestamp: newService("", 5, 80, nil).CreationTimestamp}}
	for rule, tt := range map[string]struct {
		svc   *corev1.Service
		taken bool
	}{
		"a younger service":                  {newService("web", 1, 80, nil), true},
		"of the same second":                 {newService("web", 5, 443, granted(443)), true},
		"an older one that comes to want it": {newService("web", 9, 443, nil), true},
		"or had another port":                {newService("web", 9, 80, granted(8443, "192.0.2.1")), true},
		"who had the port before keeps it":   {newService("web", 9, 443, granted(443, "192.0.2.1")), false},
		"also after a restart":               {newService("web", 9, 443, granted(443)), false},
		"another port":                       {newService("web", 1, 8080, nil), false},
		"HTTP/3":                             {newService("web", 1, 443, func(s *corev1.Service) { s.Spec.Ports[0].Protocol = corev1.ProtocolUDP }), false},
	} {
		got, why := settleAddresses(tt.svc, cluster{
			services: []*corev1.Service{tt.svc}, nodes: []*corev1.Node{newNode("n1", corev1.ConditionTrue, "192.0.2.1")}, ingresses: []*networkingv1.Ingress{ingress},
		})
		if taken := len(got) == 0; taken != tt.taken || taken != strings.Contains(why, "shop/site") {
			t.Errorf("%s: %v, %q", rule, got, why)
		}
	}
}

func TestAnIngressHasTheAddressesOfMachinesThatServeIt(t *testing.T) {
	t.Parallel()
	var nodes []*corev1.Node
	for _, name := range []string{"1", "2", "3", "4"} {
		n := newNode("n"+name, corev1.ConditionTrue, "192.0.2."+name)
		n.Labels = map[string]string{member.ControlPlaneLabel: ""}
		nodes = append(nodes, n)
	}
	at := func(ip string) func(*corev1.Service) {
		return func(s *corev1.Service) { s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: ip}} }
	}
	pod := func(node string, own bool, phase corev1.PodPhase) *corev1.Pod {
		return &corev1.Pod{Status: corev1.PodStatus{Phase: phase}, Spec: corev1.PodSpec{NodeName: node, HostNetwork: own, Containers: []corev1.Container{{
			Ports: []corev1.ContainerPort{{ContainerPort: 80, Protocol: corev1.ProtocolTCP}},
		}}}}
	}
	got := listServingAddresses(nodes,
		[]*corev1.Service{newService("http", 9, 80, at("192.0.2.1")), newService("https", 9, 443, at("192.0.2.1")), newService("https", 9, 443, at("192.0.2.2"))},
		[]*corev1.Pod{pod("n3", true, corev1.PodRunning), pod("n4", true, corev1.PodSucceeded), pod("n4", false, corev1.PodRunning)})
	if len(got) != 2 || got[0].IP != "192.0.2.2" || got[1].IP != "192.0.2.4" {
		t.Errorf("the addresses are %v, want those of n2, which serves HTTP, and n4", got)
	}
}

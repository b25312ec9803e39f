package owner_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/proxy/owner"
)

func TestTheOwnerRelaysToTheMachinesWithPods(t *testing.T) {
	for rule, tt := range map[string]struct {
		ready, ending string // the machines with such pods; a is the owner
		edit          func(*owner.Cluster)
		want          string // ready and draining machines
	}{
		"to all that have a ready one":        {ready: "abc", want: "[201 202 203] []"},
		"to workers, too":                     {ready: "c", edit: func(c *owner.Cluster) { c.Peers[2].Worker = true }, want: "[203] []"},
		"not if it alone has them":            {ready: "a"},
		"unless clients are to be kept":       {ready: "a", edit: func(c *owner.Cluster) { c.Services[0].Spec.SessionAffinity = corev1.ServiceAffinityClientIP }, want: "[201] []"},
		"one whose pods end drains":           {ready: "a", ending: "b", want: "[201] [202]"},
		"so does one that users leave out":    {ready: "ab", edit: func(c *owner.Cluster) { c.Nodes[1].Labels[corev1.LabelNodeExcludeBalancers] = "" }, want: "[201] [202]"},
		"and one whose daemon is away":        {ready: "ab", edit: func(c *owner.Cluster) { c.Peers[1].State = member.Restarting }, want: "[201] [202]"},
		"unless no other has pods":            {ready: "b", edit: func(c *owner.Cluster) { c.Peers[1].State = member.Restarting }, want: "[202] []"},
		"a silent one drains, a dead one not": {ready: "abc", edit: func(c *owner.Cluster) { c.Silent, c.Peers[2].State = []member.Name{"b"}, member.Dead }, want: "[201] [202]"},
		"a worker is never silent":            {ready: "c", edit: func(c *owner.Cluster) { c.Silent, c.Peers[2].Worker = []member.Name{"c"}, true }, want: "[203] []"},
		"nothing to one in another network":   {ready: "ab", edit: func(c *owner.Cluster) { c.Peers[1].Addresses[0] = netip.MustParseAddr("198.51.100.2") }},
		"nothing with the policy Cluster":     {ready: "abc", edit: func(c *owner.Cluster) { c.Services[0].Spec.ExternalTrafficPolicy = "" }},
		"nothing for a Gateway's own Service": {ready: "abc", edit: func(c *owner.Cluster) {
			c.Services[0].Labels = map[string]string{ingressclass.ManagedByLabel: ingressclass.Manager}
		}},
	} {
		t.Run(rule, func(t *testing.T) {
			slice := &discoveryv1.EndpointSlice{}
			for _, n := range tt.ready + tt.ending {
				is := discoveryv1.EndpointConditions{Ready: new(strings.ContainsRune(tt.ready, n)), Serving: new(true)}
				slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{NodeName: new(string(n)), Conditions: is})
			}
			svc := &corev1.Service{Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, ExternalTrafficPolicy: corev1.ServiceExternalTrafficPolicyLocal}}
			svc.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.7"}}
			c := owner.Cluster{
				Pools:    addresspool.Read([]*v1alpha1.AddressPool{{Spec: v1alpha1.AddressPoolSpec{Addresses: []string{"192.0.2.0/28"}}}}),
				Services: []*corev1.Service{svc},
				Slices:   func(*corev1.Service) []*discoveryv1.EndpointSlice { return []*discoveryv1.EndpointSlice{slice} },
			}
			addPeers(&c)
			if tt.edit != nil {
				tt.edit(&c)
			}
			got := ""
			for _, r := range c.PlanRelays(map[netip.Addr]owner.Place{netip.MustParseAddr("192.0.2.7"): {Network: netip.MustParsePrefix("192.0.2.201/24")}}) {
				got += strings.ReplaceAll(fmt.Sprint(r.Ready, r.Draining), "192.0.2.", "")
			}
			if got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestServicesThatShareAnAddressHaveAllTheirPortsRelayed(t *testing.T) {
	address := netip.MustParseAddr("198.51.100.7")
	c := owner.Cluster{
		Pools: addresspool.Read([]*v1alpha1.AddressPool{{Spec: v1alpha1.AddressPoolSpec{Addresses: []string{"198.51.100.0/28"}}}}),
		Slices: func(svc *corev1.Service) []*discoveryv1.EndpointSlice { // its name lists the machines with ready pods
			slice := &discoveryv1.EndpointSlice{}
			for _, n := range svc.Name {
				slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{NodeName: new(string(n)), Conditions: discoveryv1.EndpointConditions{Ready: new(true)}})
			}
			return []*discoveryv1.EndpointSlice{slice}
		},
	}
	addPeers(&c)
	for name, port := range map[string]int32{"bc": 53, "abc": 80} {
		svc := &corev1.Service{Spec: corev1.ServiceSpec{
			Type: corev1.ServiceTypeLoadBalancer, ExternalTrafficPolicy: corev1.ServiceExternalTrafficPolicyLocal, Ports: []corev1.ServicePort{{Port: port, Protocol: corev1.ProtocolTCP}},
		}}
		svc.Name, svc.Status.LoadBalancer.Ingress = name, []corev1.LoadBalancerIngress{{IP: address.String()}}
		c.Services = append(c.Services, svc)
	}
	got := ""
	for _, r := range c.PlanRelays(map[netip.Addr]owner.Place{address: {Network: netip.MustParsePrefix("192.0.2.201/24")}}) {
		for _, p := range r.Ports {
			got += fmt.Sprint(p.Number, " ")
		}
		got += strings.ReplaceAll(fmt.Sprint(r.Ready, r.Draining), "192.0.2.", "")
	}
	if want := "53 80 [202 203] [201]"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

package owner_test

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/status"
	"skein.dev/skein/proxy/owner"
)

func TestAnAddressIsAnsweredForWhereItsClientsCanBeSent(t *testing.T) {
	local := func(s *corev1.Service) { s.Spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal }
	for rule, tt := range map[string]struct {
		edit func(*owner.Cluster)
		svc  func(*corev1.Service)
		want string // all peers that answer for some of the pool's addresses
	}{
		"all peers share the addresses":        {want: "[a b c]"},
		"without one whose node is not ready":  {edit: func(c *owner.Cluster) { c.Nodes[0].Status.Conditions[0].Status = corev1.ConditionUnknown }, want: "[b c]"},
		"nor one that is about to restart":     {edit: func(c *owner.Cluster) { c.Peers[1].State = member.Stopped }, want: "[a c]"},
		"one that only this peer misses stays": {edit: func(c *owner.Cluster) { c.Peers[1].State = member.Dead }, want: "[a b c]"},
		"nor one that the leader finds silent": {edit: func(c *owner.Cluster) { c.Silent = []member.Name{"b"} }, want: "[a c]"},
		"nor one that has only just come back": {edit: func(c *owner.Cluster) { c.Back = []member.Name{"b"} }, want: "[a c]"},
		"but rather that than a silent one":    {edit: func(c *owner.Cluster) { c.Silent, c.Back = []member.Name{"a", "c"}, []member.Name{"b"} }, want: "[b]"},
		"unless no other can":                  {edit: func(c *owner.Cluster) { c.Silent = []member.Name{"c"} }, svc: local, want: "[c]"},
		"nor one whose disk fails":             {edit: func(c *owner.Cluster) { c.Nodes[0].Spec.Taints = []corev1.Taint{{Key: member.DiskFailsTaint}} }, want: "[b c]"},
		"nor a worker":                         {edit: func(c *owner.Cluster) { c.Peers[2].Worker = true }, want: "[a b]"},
		"nor one that users leave out":         {edit: func(c *owner.Cluster) { c.Nodes[0].Labels[corev1.LabelNodeExcludeBalancers] = "" }, want: "[b c]"},
		"only those that the pool names":       {edit: func(c *owner.Cluster) { c.Pools[0].Spec.NodeSelector = map[string]string{"site": "b"} }, want: "[b]"},
		"Local: only those with ready pods":    {svc: local, want: "[c]"},
		"or all, to relay to a worker":         {edit: func(c *owner.Cluster) { c.Peers[2].Worker = true }, svc: local, want: "[a b]"},
		"none for another's load balancer":     {svc: func(s *corev1.Service) { s.Spec.LoadBalancerClass = new("else") }, want: "[]"},
		"none for addresses of no pool":        {edit: func(c *owner.Cluster) { c.Pools = nil }, want: "[]"},
	} {
		t.Run(rule, func(t *testing.T) {
			there := "c"
			c := owner.Cluster{
				Pools: addresspool.Read([]*v1alpha1.AddressPool{{Spec: v1alpha1.AddressPoolSpec{Addresses: []string{"192.0.2.0/24"}}}}),
				Slices: func(*corev1.Service) []*discoveryv1.EndpointSlice {
					return []*discoveryv1.EndpointSlice{{Endpoints: []discoveryv1.Endpoint{{NodeName: &there}}}}
				},
			}
			addPeers(&c)
			for i := range 30 {
				s := &corev1.Service{Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer}}
				s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: fmt.Sprintf("192.0.2.%d", i+1)}}
				if tt.svc != nil {
					tt.svc(s)
				}
				c.Services = append(c.Services, s)
			}
			if tt.edit != nil {
				tt.edit(&c)
			}
			var got []member.Name
			for _, p := range c.Wants() {
				got = append(got, p)
			}
			slices.Sort(got)
			if text := fmt.Sprint(slices.Compact(got)); text != tt.want {
				t.Errorf("got %s, want %s", text, tt.want)
			}
		})
	}
}

func TestOnlyTheAddressesOfALostPeerMove(t *testing.T) {
	moved := 0
	for i := range 100 {
		a := netip.AddrFrom4([4]byte{192, 0, 2, byte(i)})
		before, after := owner.Choose(a, []member.Name{"a", "b", "c"}), owner.Choose(a, []member.Name{"a", "c"})
		if before != after {
			moved++
		}
		if before != "b" && before != after {
			t.Errorf("%s moved from %s to %s, and b was lost", a, before, after)
		}
	}
	if moved < 20 || moved > 50 {
		t.Errorf("b had %d of 100 addresses, want about a third", moved)
	}
}

// addPeers adds a, b and c, which are well.
func addPeers(c *owner.Cluster) {
	for i, n := range []string{"a", "b", "c"} {
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: n, Labels: map[string]string{"site": n}}}
		node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		at := []netip.Addr{netip.AddrFrom4([4]byte{192, 0, 2, byte(201 + i)})}
		c.Nodes, c.Peers = append(c.Nodes, node), append(c.Peers, member.Peer{Name: member.Name(n), State: member.Alive, Addresses: at})
	}
}

func TestTheAddressOfTheAPIStaysWhereItIsWhileItCan(t *testing.T) {
	notReady := func(c *owner.Cluster) {
		for _, n := range c.Nodes {
			n.Status.Conditions = nil
		}
	}
	inUserspace := func(nodes ...*corev1.Node) {
		for _, n := range nodes {
			n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: status.UserspaceProxy, Status: corev1.ConditionTrue})
		}
	}
	for rule, tt := range map[string]struct {
		edit         func(c *owner.Cluster, owner int)
		stays, never bool
	}{
		"with any peer that is well":        {edit: func(*owner.Cluster, int) {}, stays: true},
		"also if no Node is Ready":          {edit: func(c *owner.Cluster, _ int) { notReady(c) }, stays: true},
		"not with a silent one":             {edit: func(c *owner.Cluster, i int) { c.Silent = []member.Name{c.Peers[i].Name} }},
		"nor if no Node is Ready":           {edit: func(c *owner.Cluster, i int) { notReady(c); c.Silent = []member.Name{c.Peers[i].Name} }},
		"not with the one that is unready":  {edit: func(c *owner.Cluster, i int) { c.Nodes[i].Status.Conditions = nil }},
		"not with one that stops":           {edit: func(c *owner.Cluster, i int) { c.Peers[i].State = member.Stopped }},
		"not with one that users leave out": {edit: func(c *owner.Cluster, i int) { c.Nodes[i].Labels[corev1.LabelNodeExcludeBalancers] = "" }},
		"not with one in user space":        {edit: func(c *owner.Cluster, i int) { inUserspace(c.Nodes[i]) }},
		"unless all are":                    {edit: func(c *owner.Cluster, _ int) { inUserspace(c.Nodes...) }, stays: true},
		"with none of another family":       {edit: func(c *owner.Cluster, _ int) { c.VIP = netip.MustParseAddr("2001:db8::1") }, never: true},
	} {
		t.Run(rule, func(t *testing.T) {
			for i := range 3 {
				c := owner.Cluster{VIP: netip.MustParseAddr("192.0.2.1")}
				addPeers(&c)
				c.VIPOwner = c.Peers[i].Name
				tt.edit(&c, i)
				if got := c.Wants()[c.VIP]; (got == c.VIPOwner) != tt.stays || (got == "") != tt.never {
					t.Errorf("%s has it, and %q should", c.VIPOwner, got)
				}
			}
		})
	}
}

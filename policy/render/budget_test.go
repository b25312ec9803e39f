package render_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"skein.dev/skein/network/filter"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/policy/render"
)

// openToMany returns a policy that opens the odd ports from 8001 on to the web, and to more peers that select
// all pods of the namespace but the db.
func openToMany(namespace string, peers, ports int) *networkingv1.NetworkPolicy {
	rule := networkingv1.NetworkPolicyIngressRule{From: []networkingv1.NetworkPolicyPeer{{PodSelector: byApp("web")}}}
	for i := range peers - 1 {
		rule.From = append(rule.From, networkingv1.NetworkPolicyPeer{PodSelector: &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{
			{Key: "app", Operator: metav1.LabelSelectorOpNotIn, Values: []string{"db", fmt.Sprint(i)}},
		}}})
	}
	for i := range ports {
		rule.Ports = append(rule.Ports, tcp(intstr.FromInt(8001+2*i)))
	}
	return &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "many"}, Spec: networkingv1.NetworkPolicySpec{
		PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}, Ingress: []networkingv1.NetworkPolicyIngressRule{rule},
	}}
}

func setPolicy(x *render.Index, p *networkingv1.NetworkPolicy) {
	x.SetPolicy(types.NamespacedName{Namespace: p.Namespace, Name: p.Name}, p)
}

func countRules(r filter.Ruleset) (n int) {
	seen := map[string]bool{}
	for _, i := range r.Pods {
		for _, ch := range []*filter.Chain{i.Ingress, i.Egress} {
			if ch != nil && !seen[ch.Name] {
				seen[ch.Name], n = true, n+len(ch.Rules)
			}
		}
	}
	return n
}

func TestARuleCostsItsPeersAndNotTheirProductWithItsPorts(t *testing.T) {
	t.Parallel()
	x, p := newCluster(), openToMany("a", 100, 100)
	ports := &p.Spec.Ingress[0].Ports
	*ports = append(*ports, tcp(intstr.FromString("http")), networkingv1.NetworkPolicyPort{Protocol: new(corev1.ProtocolUDP)},
		networkingv1.NetworkPolicyPort{Port: new(intstr.FromInt32(8190)), EndPort: new(int32(9000))})
	setPolicy(x, p)
	r := x.Rules()
	if got := countRules(r); got > 300+100 { // the db has another port of that name
		t.Errorf("%d rules for 100 peers and two protocols", got)
	}
	for port, want := range map[uint16]bool{8000: false, 8001: true, 8002: false, 8080: true, 5432: false, 8188: false, 8192: true, 9000: true, 9001: false} {
		if got := allows(r, "10.0.1.1", "10.0.1.2", lb.TCP, port); got != want {
			t.Errorf("port %d is open: %t", port, got)
		}
	}
	if !allows(r, "10.0.1.1", "10.0.1.3", lb.TCP, 5432) || !allows(r, "10.0.1.1", "10.0.1.2", lb.UDP, 53) || allows(r, "10.0.1.3", "10.0.1.2", lb.TCP, 8001) {
		t.Error("want the db's own named port and all of UDP open, and only to the peers")
	}
}

func TestANamespacePastItsBudgetIsClosedAndOthersAreWritten(t *testing.T) {
	t.Parallel()
	addPods := func(x *render.Index, node string, n int) {
		for i := range n {
			p := pod("more", fmt.Sprintf("10.1.%d.%d", i/250, i%250), int32(1+i))
			p.Spec.NodeName = node
			x.SetPod(types.NamespacedName{Namespace: "a", Name: fmt.Sprint(i)}, p)
		}
	}
	for rule, overdo := range map[string]func(*render.Index){
		"too many peers": func(x *render.Index) { setPolicy(x, openToMany("a", 4000, 1)) },
		"too many pods with a chain of their own": func(x *render.Index) {
			p := openToMany("a", 100, 1)
			p.Spec.Ingress[0].Ports = append(p.Spec.Ingress[0].Ports, tcp(intstr.FromString("http")))
			addPods(x, "n1", 50)
			setPolicy(x, p)
		},
		"peers times their named ports": func(x *render.Index) {
			p := openToMany("a", 70, 1)
			out := networkingv1.NetworkPolicyEgressRule{To: p.Spec.Ingress[0].From}
			for i := range 70 {
				out.Ports = append(out.Ports, tcp(intstr.FromString(fmt.Sprint("p", i))))
			}
			p.Spec.PolicyTypes, p.Spec.Egress = append(p.Spec.PolicyTypes, networkingv1.PolicyTypeEgress), []networkingv1.NetworkPolicyEgressRule{out}
			setPolicy(x, p)
		},
		"peers times their pods": func(x *render.Index) {
			addPods(x, "n2", 500)
			setPolicy(x, openToMany("a", 250, 1))
		},
	} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			x := newCluster()
			setPolicy(x, openToMany("b", 1, 1))
			overdo(x)
			for range 2 {
				r := x.Rules()
				if countRules(r) != 1 || len(r.Sets) != 1 || allows(r, "10.0.1.1", "10.0.1.2", lb.TCP, 8001) {
					t.Fatalf("%d rules and %d sets, want a closed and only b's", countRules(r), len(r.Sets))
				}
				if !allows(r, "10.0.2.1", "10.0.2.2", lb.TCP, 8001) || allows(r, "10.0.2.3", "10.0.2.2", lb.TCP, 8001) {
					t.Error("the policy of b does not hold")
				}
			}
			setPolicy(x, openToMany("a", 2, 1))
			if !allows(x.Rules(), "10.0.1.1", "10.0.1.2", lb.TCP, 8001) {
				t.Error("a stays closed with a small policy")
			}
		})
	}
}

func TestOnAFullMachineTheLargestNamespaceIsClosed(t *testing.T) {
	t.Parallel()
	x, peers := render.NewIndex("n1"), []int{1800, 1700, 1600, 1500, 1}
	for i, n := range peers {
		x.SetPod(types.NamespacedName{Namespace: fmt.Sprint(i), Name: "web"}, pod("web", fmt.Sprint("10.0.0.", i), 8080))
		setPolicy(x, openToMany(fmt.Sprint(i), n, 1))
	}
	r := x.Rules()
	for i := range peers {
		if at := fmt.Sprint("10.0.0.", i); allows(r, at, at, lb.TCP, 8001) != (i > 0) {
			t.Errorf("the namespace with %d peers is open: %t", peers[i], i == 0)
		}
	}
}

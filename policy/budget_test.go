package policy_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"skein.dev/skein/network/nft"
	"skein.dev/skein/network/nstest"
	"skein.dev/skein/policy/render"
)

// newLargePolicy has one rule with that many peers and ports. Each peer is all pods of the namespace.
func newLargePolicy(namespace string, peers, ports int) *networkingv1.NetworkPolicy {
	var rule networkingv1.NetworkPolicyIngressRule
	for i := range peers {
		rule.From = append(rule.From, networkingv1.NetworkPolicyPeer{PodSelector: &metav1.LabelSelector{
			MatchExpressions: []metav1.LabelSelectorRequirement{{Key: fmt.Sprint("k", i), Operator: metav1.LabelSelectorOpDoesNotExist}},
		}})
	}
	for i := range ports {
		rule.Ports = append(rule.Ports, networkingv1.NetworkPolicyPort{Port: new(intstr.FromInt(1 + 2*i))})
	}
	p := newPolicy()
	p.Namespace, p.Spec.Ingress = namespace, []networkingv1.NetworkPolicyIngressRule{rule}
	return p
}

func TestAPolicyThatIsTooLargeGetsOneEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startMachine(t, newLargePolicy("ns", 3000, 3000), newPod("db", "10.0.0.7"), newPod("web", ""))
		if err := m.Isolate(t.Context(), newPod("web", "10.0.0.8")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if n := len(m.events.Events); n != 1 {
			t.Fatalf("%d events", n)
		}
		if e := <-m.events.Events; !strings.Contains(e, "NetworkPolicyTooLarge") || !strings.Contains(e, "need 6000 rules, but the limit is 4000") {
			t.Errorf("the event is %q", e)
		}
	})
}

// BenchmarkAFullMachine writes as many rules and sets as the budgets let through to a real kernel.
func BenchmarkAFullMachine(b *testing.B) {
	x := render.NewIndex("n1")
	for n := range 3 {
		namespace := fmt.Sprint("ns", n)
		p := newLargePolicy(namespace, 1950, 2)
		p.Spec.Ingress[0].Ports[1].Protocol = new(corev1.ProtocolUDP)
		x.SetPod(types.NamespacedName{Namespace: namespace, Name: "web"}, newPod("web", fmt.Sprint("fd00::", n)))
		x.SetPolicy(types.NamespacedName{Namespace: namespace, Name: p.Name}, p)
	}
	rules := x.Rules()
	if all := x.Excesses(); len(all) > 0 {
		b.Fatal(all[0].Why)
	}
	for b.Loop() {
		if err := nft.NewFilter(nstest.New(b).Path).Apply(b.Context(), rules); err != nil {
			b.Fatal(err)
		}
	}
}

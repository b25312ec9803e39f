package policy_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	k8stesting "k8s.io/client-go/testing"

	"skein.dev/skein/api/component"
	"skein.dev/skein/network/filter"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/network/nstest"
	"skein.dev/skein/policy"
)

// timedKernel tells when the kernel has the rules.
type timedKernel struct {
	policy.Kernel

	applied chan error
}

func (k timedKernel) Apply(ctx context.Context, r filter.Ruleset) error {
	err := k.Kernel.Apply(ctx, r)
	select {
	case k.applied <- err:
	case <-ctx.Done():
	}
	return err
}

// generatePod returns pod i of namespace n. One of each namespace is on node n1.
func generatePod(n, i, version int) *corev1.Pod {
	p := newPod(fmt.Sprint("app", i), fmt.Sprintf("10.%d.%d.%d", version%200, n, i))
	if p.Namespace, p.Labels = fmt.Sprint("ns", n), map[string]string{"app": p.Name}; i != n {
		p.Spec.NodeName = "other"
	}
	return p
}

// generatePolicy opens pod i to the next one, and to the thousand pods of a team's namespaces.
func generatePolicy(n, i, version int) *networkingv1.NetworkPolicy {
	byLabel := func(key string, value ...any) *metav1.LabelSelector {
		return &metav1.LabelSelector{MatchLabels: map[string]string{key: fmt.Sprint(value...)}}
	}
	p := newPolicy()
	p.Namespace, p.Name, p.Spec.PodSelector = fmt.Sprint("ns", n), fmt.Sprint("app", i), *byLabel("app", "app", i)
	p.Spec.Ingress = []networkingv1.NetworkPolicyIngressRule{{
		From:  []networkingv1.NetworkPolicyPeer{{PodSelector: byLabel("app", "app", (i+1)%100)}, {NamespaceSelector: byLabel("team", i%10)}},
		Ports: []networkingv1.NetworkPolicyPort{{Port: new(intstr.FromInt(1 + version%60000))}},
	}}
	return p
}

// BenchmarkTenThousandPoliciesAndPods measures from the informer's event until a real kernel has the
// rules, on a machine with a hundred of the pods.
func BenchmarkTenThousandPoliciesAndPods(b *testing.B) {
	var objects []runtime.Object
	for n := range 100 {
		objects = append(objects, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("ns", n), Labels: map[string]string{"team": fmt.Sprint(n % 10)}}})
		for i := range 100 {
			objects = append(objects, generatePod(n, i, 0), generatePolicy(n, i, 0))
		}
	}
	client, changes := fake.NewClientset(objects...), map[string]*watch.FakeWatcher{}
	for _, resource := range []string{"pods", "networkpolicies", "namespaces"} {
		changes[resource] = watch.NewFake()
		client.PrependWatchReactor(resource, k8stesting.DefaultWatchReactor(changes[resource], nil))
	}
	factory, kernel := informers.NewSharedInformerFactory(client, 0), timedKernel{nft.NewFilter(nstest.New(b).Path), make(chan error)}
	e, err := policy.New(policy.Config{Kit: component.Kit{Peer: "n1", Informers: factory}, Kernel: kernel})
	if err != nil {
		b.Fatal(err)
	}
	factory.Start(b.Context().Done())
	factory.WaitForCacheSync(b.Context().Done())
	done, began := make(chan error), time.Now()
	go func() { done <- e.Run(b.Context()) }()
	b.Cleanup(func() {
		if err := <-done; err != nil {
			b.Error(err)
		}
	})
	if err := <-kernel.applied; err != nil {
		b.Fatal(err)
	}
	first, version := time.Since(began), 0
	for _, c := range []struct {
		name   string
		change func()
	}{
		{"a peer among a thousand gets another address", func() { changes["pods"].Modify(generatePod(1, 50, version)) }},
		{"a policy gets another port", func() { changes["networkpolicies"].Modify(generatePolicy(1, 1, version)) }},
		{"a namespace goes to another team", func() {
			changes["namespaces"].Modify(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "ns1", Labels: map[string]string{"team": fmt.Sprint(version % 10)}}})
		}},
	} {
		b.Run(c.name, func(b *testing.B) {
			for b.Loop() {
				version++
				c.change()
				if err := <-kernel.applied; err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(first.Milliseconds()), "first-ms")
		})
	}
}

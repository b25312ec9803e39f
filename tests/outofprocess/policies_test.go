package outofprocess_test

import (
	"context"
	"net/netip"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/apiserver/servertest"
	"skein.dev/skein/network/filter"
	"skein.dev/skein/policy"
)

// podFilter has the last rules that were written.
type podFilter struct {
	mu    sync.Mutex // guards the field below
	rules filter.Ruleset
}

func (f *podFilter) Apply(_ context.Context, r filter.Ruleset) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.rules = r
	return nil
}
func (f *podFilter) Forget()                                   {}
func (f *podFilter) Clean(context.Context) error               { return nil }
func (f *podFilter) Watch(ctx context.Context, _ func()) error { <-ctx.Done(); return nil }
func (f *podFilter) isolates(a netip.Addr) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, is := f.rules.Pods[a]
	return is
}

func TestPoliciesAreEnforcedFromAnAPIApart(t *testing.T) {
	api := servertest.Start(t)
	kit := informed(api.Kit(t, "n1", "policies", "system:skein-policies"))
	kernel := &podFilter{}
	e, err := policy.New(policy.Config{Kit: kit, Kernel: kernel})
	check(t, err)
	run(t, kit.Informers, e.Run)
	_, err = api.Admin.NetworkingV1().NetworkPolicies("default").Create(t.Context(), &networkingv1.NetworkPolicy{
		ObjectMeta: metav1.ObjectMeta{Name: "none"},
	}, metav1.CreateOptions{})
	check(t, err)
	given(t, api.Admin)
	pod, err := api.Admin.CoreV1().Pods("default").Create(t.Context(), pod("db", "n1", func(p *corev1.Pod) { p.Spec.ServiceAccountName = "used" }), metav1.CreateOptions{})
	check(t, err)
	pod.Status.PodIPs = []corev1.PodIP{{IP: "10.244.0.9"}}
	servertest.Eventually(t, "the pod has its rules before it runs", func() bool {
		return e.Isolate(t.Context(), pod) == nil && kernel.isolates(netip.MustParseAddr("10.244.0.9"))
	})
	only(t, kit.Client, append(reading("/pods", "/namespaces", "networking.k8s.io/networkpolicies"), recording()...)...)
}

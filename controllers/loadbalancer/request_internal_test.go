package loadbalancer

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/controllers/fakeapi"
	"skein.dev/skein/controllers/run"
)

// annotate returns the annotations "KEY=VALUE KEY=VALUE".
func annotate(text string) map[string]string {
	all := map[string]string{}
	for pair := range strings.FieldsSeq(text) {
		key, value, _ := strings.Cut(pair, "=")
		all[key] = value
	}
	return all
}

func describeAllocation(svc *corev1.Service, pools []addresspool.Pool, others ...*corev1.Service) string {
	if !usesPool(svc, pools) {
		return "machines"
	}
	got, why := allocateAddresses(svc, newPoolCluster(pools, append(others, svc), nil))
	return strings.Trim(fmt.Sprint(got), "[]") + why
}

func TestMetalLBsAnnotationsChooseAddresses(t *testing.T) {
	t.Parallel()
	named := newPool("named", "203.0.113.8/30")
	named.Spec.AutoAssign = new(false)
	pools := addresspool.Read([]*v1alpha1.AddressPool{newPool("all", "198.51.100.1-198.51.100.9"), named})
	for _, prefix := range []string{"metallb.io/", "metallb.universe.tf/"} {
		for _, tt := range []struct {
			rule, annotation string
			has              []string
			pools            []addresspool.Pool
			want             string
		}{
			{"the address that it names", "loadBalancerIPs=198.51.100.7", nil, pools, "198.51.100.7"},
			{"also if it has another", "loadBalancerIPs=203.0.113.9", []string{"198.51.100.1"}, pools, "203.0.113.9"},
			{"of the pool that it names", "address-pool=named", nil, pools, "203.0.113.8"},
			{"none for an address of no pool", "loadBalancerIPs=203.0.113.99", nil, pools, "none of the address pools available to it contains 203.0.113.99"},
			{"none of another pool", "address-pool=inner", nil, pools, "there is no address pool inner"},
			{"one that is served stays so", "address-pool=inner", []string{"198.51.100.4"}, pools, "198.51.100.4"},
			{"also at the machines", "loadBalancerIPs=203.0.113.99", []string{"203.0.113.200"}, pools[1:], "machines"},
			{"without pools all have the machines'", "loadBalancerIPs=203.0.113.99", nil, nil, "machines"},
			{"ours comes first", "loadBalancerIPs=198.51.100.7 mesh.skein.dev/addresses=198.51.100.8", nil, pools, "198.51.100.8"},
		} {
			if got := describeAllocation(newPoolService("a", 80, annotate(prefix+tt.annotation), tt.has...), tt.pools); got != tt.want {
				t.Errorf("%s, %s: got %q, want %q", prefix, tt.rule, got, tt.want)
			}
		}
	}
}

// Earlier versions did not read the annotations, and may have given the address to another service.
func TestAServedServiceKeepsItsAddressWhileMetalLBsAnnotationsCannotBeMet(t *testing.T) {
	t.Parallel()
	pools := addresspool.Read([]*v1alpha1.AddressPool{newPool("all", "198.51.100.1-198.51.100.9"), newPool("full", "203.0.113.9")})
	holder := newPoolService("b", 80, nil, "203.0.113.9")
	for _, tt := range []struct{ rule, annotations, has, want string }{
		{"its address is taken", "metallb.io/loadBalancerIPs=203.0.113.9", "198.51.100.4", "[198.51.100.4]"},
		{"its pool is used up", "metallb.universe.tf/address-pool=full", "198.51.100.4", "[198.51.100.4]"},
		{"they contradict each other", "metallb.io/address-pool=full metallb.io/loadBalancerIPs=198.51.100.7", "198.51.100.4", "[198.51.100.4]"},
		{"a new one waits", "metallb.io/loadBalancerIPs=203.0.113.9", "", "[]"},
		{"so does one with our annotation", "mesh.skein.dev/addresses=203.0.113.9", "198.51.100.4", "[]"},
	} {
		svc := newPoolService("a", 80, annotate(tt.annotations), strings.Fields(tt.has)...)
		if got, why := allocateAddresses(svc, newPoolCluster(pools, []*corev1.Service{holder, svc}, nil)); fmt.Sprint(got) != tt.want || why == "" {
			t.Errorf("%s: got %v, %q; want %s and a reason", tt.rule, got, why, tt.want)
		}
	}
}

func TestServicesShareAnAddressByMetalLBsRules(t *testing.T) {
	t.Parallel()
	const local, taken = corev1.ServiceExternalTrafficPolicyLocal, "198.51.100.7 is taken by ns/b, and cannot be shared: "
	const needsSamePods = taken + "with externalTrafficPolicy Local both need the same namespace and the same selector"
	pools := addresspool.Read([]*v1alpha1.AddressPool{newPool("all", "198.51.100.0/28")})
	for rule, tt := range map[string]struct {
		edit func(a, b *corev1.Service)
		want string
	}{
		"TCP and UDP of the same pods": {func(_, _ *corev1.Service) {}, "198.51.100.7"},
		"also if only one is Local":    {func(a, _ *corev1.Service) { a.Spec.ExternalTrafficPolicy = "" }, "198.51.100.7"},
		"any pods if neither is": {func(a, b *corev1.Service) {
			a.Spec.ExternalTrafficPolicy, b.Spec.ExternalTrafficPolicy, a.Spec.Selector = "", "", nil
		}, "198.51.100.7"},
		"not other pods":             {func(a, _ *corev1.Service) { a.Spec.Selector = annotate("app=web") }, needsSamePods},
		"nor those of another place": {func(a, _ *corev1.Service) { a.Namespace = "other" }, needsSamePods},
		"nor without selectors":      {func(a, b *corev1.Service) { a.Spec.Selector, b.Spec.Selector = nil, nil }, needsSamePods},
		"not one port":               {func(a, b *corev1.Service) { a.Spec.Ports = b.Spec.Ports }, taken + "both use port 53/TCP"},
		"not against the holder":     {func(_, b *corev1.Service) { b.Annotations = nil }, taken + "allow-shared-ip must have the same value on both"},
	} {
		a := newPoolService("a", 53, annotate("metallb.io/loadBalancerIPs=198.51.100.7 metallb.io/allow-shared-ip=dns"))
		b := newPoolService("b", 53, annotate("metallb.universe.tf/allow-shared-ip=dns"), "198.51.100.7")
		a.Spec.Ports[0].Protocol = corev1.ProtocolUDP
		for _, s := range []*corev1.Service{a, b} {
			s.Spec.ExternalTrafficPolicy, s.Spec.Selector = local, annotate("app=dns")
		}
		tt.edit(a, b)
		if got := describeAllocation(a, pools, b); got != tt.want {
			t.Errorf("%s: got %q, want %q", rule, got, tt.want)
		}
	}
}

func TestAnAnnotationOfMetalLBWithoutEffectGetsOneEvent(t *testing.T) {
	for annotations, want := range map[string]string{
		"metallb.io/loadBalancerIPs=198.51.100.1 metallb.io/allow-shared-ip=a metallb.io/ip-allocated-from-pool=x other.io/a=b": "",
		"metallb.io/loadBalancerIP=198.51.100.1":                         "metallb.io/loadBalancerIP has no effect: the only supported MetalLB annotations",
		"metallb.io/loadBalancerIPs=203.0.113.1":                         `loadBalancerIPs has no effect: create an AddressPool for this namespace that contains "203.0.113.1"`,
		"metallb.universe.tf/address-pool=inner":                         `address-pool has no effect: create an AddressPool for this namespace with the name "inner"`,
		"metallb.io/address-pool=all metallb.universe.tf/address-pool=b": "metallb.universe.tf/address-pool has no effect: metallb.io/address-pool takes precedence",
	} {
		client, recorder := fakeapi.New(t), events.NewFakeRecorder(9)
		core, pools := informers.NewSharedInformerFactory(client, 0).Core().V1(), cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil)
		for _, err := range []error{pools.Add(newPool("all", "198.51.100.1")), core.Services().Informer().GetIndexer().Add(newPoolService("a", 80, annotate(annotations), "198.51.100.1"))} {
			if err != nil {
				t.Fatal(err)
			}
		}
		c := &Controller{
			kit: component.Kit{Client: client, Recorder: recorder}, pools: pools, members: &membertest.View{}, services: core.Services().Lister(), nodes: core.Nodes().Lister(),
		}
		for range 2 {
			if _, err := c.reconcile(t.Context(), run.Key{Namespace: "ns", Name: "a"}); err != nil {
				t.Fatal(err)
			}
		}
		if n := len(recorder.Events); n != min(1, len(want)) {
			t.Errorf("%s: got %d events, want %q", annotations, n, want)
		} else if n > 0 {
			if got := <-recorder.Events; !strings.Contains(got, "AnnotationNotCarriedOut") || !strings.Contains(got, want) {
				t.Errorf("%s: got %q, want %q", annotations, got, want)
			}
		}
	}
}

package loadbalancer

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/events"
	"pgregory.net/rapid"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/controllers/fakeapi"
	"skein.dev/skein/controllers/run"
)

func newPool(name string, addresses ...string) *v1alpha1.AddressPool {
	return &v1alpha1.AddressPool{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: v1alpha1.AddressPoolSpec{Addresses: addresses}}
}

// newPoolService returns one with a port and the addresses that it has.
func newPoolService(name string, port int32, annotations map[string]string, has ...string) *corev1.Service {
	s := newService(name, 1, port, func(s *corev1.Service) { s.UID, s.Annotations = types.UID(name), annotations })
	for _, a := range has {
		s.Status.LoadBalancer.Ingress = append(s.Status.LoadBalancer.Ingress, corev1.LoadBalancerIngress{IP: a})
	}
	return s
}

func TestAServiceGetsAnAddressOfAPool(t *testing.T) {
	t.Parallel()
	shares := map[string]string{addresspool.SharingAnnotation: "web"}
	asks := func(key, value string) map[string]string { return map[string]string{key: value} }
	both := func(policy corev1.IPFamilyPolicy) func(*corev1.Service) {
		return func(s *corev1.Service) {
			s.Spec.IPFamilies, s.Spec.IPFamilyPolicy = []corev1.IPFamily{corev1.IPv6Protocol, corev1.IPv4Protocol}, &policy
		}
	}
	named, theirs, six := newPool("named", "198.51.100.0/24"), newPool("theirs", "203.0.113.9"), newPool("six", "2001:db8::/64")
	named.Spec.AutoAssign, theirs.Spec.Namespaces = new(false), []string{"other"}
	four := newPool("four", "192.0.2.10-192.0.2.12")
	for rule, tt := range map[string]struct {
		svc    *corev1.Service
		edit   func(*corev1.Service)
		others []*corev1.Service
		want   string
	}{
		"the first that is free":                {svc: newPoolService("a", 80, nil), others: []*corev1.Service{newPoolService("b", 81, nil, "192.0.2.10")}, want: "192.0.2.11"},
		"it keeps what it has":                  {svc: newPoolService("a", 80, nil, "192.0.2.12"), want: "192.0.2.12"},
		"but not what is of no pool":            {svc: newPoolService("a", 80, nil, "192.0.2.99"), want: "192.0.2.10"},
		"no machine's":                          {svc: newPoolService("a", 80, nil), others: []*corev1.Service{newPoolService("b", 81, nil, "192.0.2.10"), newPoolService("c", 81, nil, "192.0.2.11")}, want: "no address is free in four"},
		"of both families":                      {svc: newPoolService("a", 80, nil), edit: both(corev1.IPFamilyPolicyPreferDualStack), want: "2001:db8:: 192.0.2.10"},
		"both if it must have both":             {svc: newPoolService("a", 80, asks(addresspool.Annotation, "four")), edit: both(corev1.IPFamilyPolicyRequireDualStack), want: "none of the address pools available to it has IPv6 addresses"},
		"one if the pool has no others":         {svc: newPoolService("a", 80, asks(addresspool.Annotation, "four")), edit: both(corev1.IPFamilyPolicyPreferDualStack), want: "192.0.2.10"},
		"of the pool that it names":             {svc: newPoolService("a", 80, asks(addresspool.Annotation, "named")), want: "198.51.100.1"},
		"not of one for others":                 {svc: newPoolService("a", 80, asks(addresspool.Annotation, "theirs")), want: "none of the address pools available to it has IPv4 addresses"},
		"not of one that does not exist":        {svc: newPoolService("a", 80, asks(addresspool.Annotation, "none")), want: "there is no address pool none"},
		"the address that it names":             {svc: newPoolService("a", 80, asks(addresspool.AddressesAnnotation, "198.51.100.0"), "192.0.2.10"), want: "198.51.100.0"},
		"one of each family that it names":      {svc: newPoolService("a", 80, asks(addresspool.AddressesAnnotation, "192.0.2.12, 2001:db8::7")), edit: both(corev1.IPFamilyPolicyPreferDualStack), want: "2001:db8::7 192.0.2.12"},
		"by the field, too":                     {svc: newPoolService("a", 80, nil), edit: func(s *corev1.Service) { s.Spec.LoadBalancerIP = "192.0.2.12" }, want: "192.0.2.12"},
		"not if it is another's":                {svc: newPoolService("a", 80, asks(addresspool.AddressesAnnotation, "192.0.2.10")), others: []*corev1.Service{newPoolService("b", 81, nil, "192.0.2.10")}, want: "192.0.2.10 is taken by ns/b"},
		"unless both share it":                  {svc: newPoolService("a", 80, shares), others: []*corev1.Service{newPoolService("b", 81, shares, "192.0.2.10")}, want: "192.0.2.10"},
		"which two of one port cannot":          {svc: newPoolService("a", 80, shares), others: []*corev1.Service{newPoolService("b", 80, shares, "192.0.2.10")}, want: "192.0.2.11"},
		"the older keeps what two have":         {svc: newPoolService("a", 80, nil, "192.0.2.10"), others: []*corev1.Service{newPoolService("b", 80, nil, "192.0.2.10")}, want: "192.0.2.10"},
		"and the younger gets another":          {svc: newPoolService("b", 80, nil, "192.0.2.10"), others: []*corev1.Service{newPoolService("a", 80, nil, "192.0.2.10")}, want: "192.0.2.11"},
		"nothing for what is no address at all": {svc: newPoolService("a", 80, asks(addresspool.AddressesAnnotation, "web")), want: `it requests "web", which is not an IP address`},
	} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			if tt.edit != nil {
				tt.edit(tt.svc)
			}
			c := newPoolCluster(addresspool.Read([]*v1alpha1.AddressPool{four, named, six, theirs}), append(tt.others, tt.svc), []*corev1.Node{newNode("n", corev1.ConditionTrue, "192.0.2.12")})
			if !strings.Contains(rule, "machine") {
				c.machines = nil
			}
			got, why := allocateAddresses(tt.svc, c)
			if all := strings.Trim(fmt.Sprint(got), "[]") + why; all != tt.want {
				t.Errorf("got %q, want %q", all, tt.want)
			}
		})
	}
}

func TestWithoutAPoolForItAServiceHasTheMachinesAddresses(t *testing.T) {
	t.Parallel()
	named := newPool("named", "198.51.100.0/24")
	named.Spec.AutoAssign = new(false)
	ip := func(a string) *corev1.Service {
		s := newPoolService("a", 80, nil)
		s.Spec.LoadBalancerIP = a
		return s
	}
	for rule, tt := range map[string]struct {
		svc   *corev1.Service
		pools []*v1alpha1.AddressPool
		want  bool
	}{
		"no pool":                         {svc: newPoolService("a", 80, nil)},
		"one that has to be named":        {svc: newPoolService("a", 80, nil), pools: []*v1alpha1.AddressPool{named}},
		"and is":                          {svc: newPoolService("a", 80, map[string]string{addresspool.Annotation: "named"}), pools: []*v1alpha1.AddressPool{named}, want: true},
		"or one of its addresses is":      {svc: ip("198.51.100.7"), pools: []*v1alpha1.AddressPool{named}, want: true},
		"one for all":                     {svc: newPoolService("a", 80, nil), pools: []*v1alpha1.AddressPool{newPool("all", "192.0.2.0/28")}, want: true},
		"but it asks for a machine's own": {svc: ip("192.0.2.99"), pools: []*v1alpha1.AddressPool{newPool("all", "192.0.2.0/28")}},
	} {
		if got := usesPool(tt.svc, addresspool.Read(tt.pools)); got != tt.want {
			t.Errorf("%s: got %t, want %t", rule, got, tt.want)
		}
	}
}

// The informers of this test show nothing that was written since it began: a controller that lags
// behind, or has just got its role, must not give an address twice.
func TestNoTwoServicesGetOneAddress(t *testing.T) {
	client := fakeapi.New(t)
	rapid.Check(t, func(rt *rapid.T) {
		all := informers.NewSharedInformerFactory(client, 0)
		stale, pools := all.Core().V1().Services().Informer().GetIndexer(), cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil)
		if err := pools.Add(newPool("all", "192.0.2.1-192.0.2.2")); err != nil {
			rt.Fatal(err)
		}
		names := []string{"a", "b", "c"}
		for _, name := range names {
			_ = client.CoreV1().Services("ns").Delete(context.Background(), name, metav1.DeleteOptions{}) // of the last round
			s, err := client.CoreV1().Services("ns").Create(context.Background(), newPoolService(name, 80, nil), metav1.CreateOptions{})
			if err == nil {
				err = stale.Add(s)
			}
			if err != nil {
				rt.Fatal(err)
			}
		}
		newOne := func() *Controller { // one that knows nothing of what others did
			return &Controller{
				kit: component.Kit{Client: client, Recorder: &events.FakeRecorder{}}, pools: pools, members: &membertest.View{},
				services: all.Core().V1().Services().Lister(), nodes: all.Core().V1().Nodes().Lister(),
			}
		}
		c := newOne()
		for range 6 {
			if rapid.Bool().Draw(rt, "another peer gets the role") {
				c = newOne()
			}
			if _, err := c.reconcile(context.Background(), run.Key{Namespace: "ns", Name: rapid.SampledFrom(names).Draw(rt, "service")}); err != nil {
				rt.Fatal(err)
			}
			now, err := client.CoreV1().Services("ns").List(context.Background(), metav1.ListOptions{})
			if err != nil {
				rt.Fatal(err)
			}
			has := map[netip.Addr]string{}
			for _, s := range now.Items {
				for _, a := range addresspool.Addresses(&s) {
					if has[a] != "" {
						rt.Fatalf("%s and %s both have %s", s.Name, has[a], a)
					}
					has[a] = s.Name
				}
			}
		}
	})
}

// A worker writes what it likes into its Node.
func TestAWorkerTakesNoAddressOfAPool(t *testing.T) {
	client := fakeapi.New(t)
	core, pools := informers.NewSharedInformerFactory(client, 0).Core().V1(), cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil)
	worker := newNode("w", corev1.ConditionTrue, "192.0.2.1")
	worker.Labels = map[string]string{member.WorkerLabel: ""}
	svc, err := client.CoreV1().Services("ns").Create(t.Context(), newPoolService("a", 80, nil), metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(pools.Add(newPool("all", "192.0.2.1")), core.Nodes().Informer().GetIndexer().Add(worker), core.Services().Informer().GetIndexer().Add(svc)); err != nil {
		t.Fatal(err)
	}
	c := &Controller{
		kit: component.Kit{Client: client, Recorder: &events.FakeRecorder{}}, pools: pools, members: &membertest.View{},
		services: core.Services().Lister(), nodes: core.Nodes().Lister(),
	}
	if _, err := c.reconcile(t.Context(), run.Key{Namespace: "ns", Name: "a"}); err != nil {
		t.Fatal(err)
	}
	if svc, err = client.CoreV1().Services("ns").Get(t.Context(), "a", metav1.GetOptions{}); err != nil || len(addresspool.Addresses(svc)) != 1 {
		t.Errorf("the service has %v, %v; want the pool's address", svc.Status.LoadBalancer, err)
	}
}

package apiserver_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/store"
	"skein.dev/skein/apiserver/servertest"
)

func TestAPoolHasNoAddressOfSomebodyElse(t *testing.T) {
	f := servertest.Start(t)
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}
	node, err := f.Admin.CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.11"}}
	if _, err := f.Admin.CoreV1().Nodes().UpdateStatus(t.Context(), node, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	worker := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "w", Labels: map[string]string{member.WorkerLabel: ""}}}
	worker.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.65"}} // it writes what it likes
	if _, err := f.Admin.CoreV1().Nodes().Create(t.Context(), worker, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	create := func(name, addresses string) error {
		return f.Admin.Discovery().RESTClient().Post().AbsPath("/apis/mesh.skein.dev/v1alpha1/addresspools").SetHeader("Content-Type", "application/json").
			Body([]byte(`{"apiVersion":"mesh.skein.dev/v1alpha1","kind":"AddressPool","metadata":{"name":"` + name + `"},"spec":{"addresses":["` + addresses + `"]}}`)).
			Do(t.Context()).Error()
	}
	servertest.Eventually(t, "the cluster's range of addresses", func() bool {
		_, err := f.Admin.NetworkingV1().ServiceCIDRs().Get(t.Context(), "kubernetes", metav1.GetOptions{})
		return err == nil
	})
	if err := create("first", "192.0.2.64/28"); err != nil {
		t.Fatal(err)
	}
	setVIP(t, f, "192.0.2.50")
	for addresses, want := range map[string]string{
		"192.0.2.48/30":                   "overlaps 192.0.2.50, the virtual address of the API",
		"10.96.0.128/25":                  "overlaps 10.96.0.0/24, a service CIDR",
		"192.0.2.0/28":                    "overlaps 192.0.2.11, the address of machine n1",
		"192.0.2.79-192.0.2.99":           "overlaps 192.0.2.64/28 of the pool first",
		"127.0.0.1":                       "must be unicast addresses that other machines can reach",
		"192.0.2.1/28":                    "must be 192.0.2.0/28, without bits after the prefix",
		`web","192.0.2.100","192.0.2.100`: "overlaps 192.0.2.100",
	} {
		if err := create("second", addresses); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), "spec.addresses[0]") || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want it refused: %s", addresses, err, want)
		}
	}
}

func setVIP(t *testing.T, f *servertest.Server, address string) {
	t.Helper()
	if _, err := f.Store.Propose(t.Context(), store.Txn{Ops: []store.Op{{Key: setting.Key(setting.VIP), Value: []byte(address)}}}); err != nil {
		t.Fatal(err)
	}
}

func TestNoServiceHasTheVirtualAddressOfTheAPI(t *testing.T) {
	const vip = "192.0.2.50"
	f := servertest.Start(t)
	setVIP(t, f, vip)
	services := f.Admin.CoreV1().Services("default")
	svc, err := services.Create(t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Ports: []corev1.ServicePort{{Port: 80}}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for by, edit := range map[string]func(*corev1.Service){
		"externalIPs":    func(s *corev1.Service) { s.Spec.ExternalIPs = []string{vip} },
		"loadBalancerIP": func(s *corev1.Service) { s.Spec.LoadBalancerIP = vip },
		"annotation": func(s *corev1.Service) {
			s.Annotations = map[string]string{"mesh.skein.dev/addresses": "2001:db8::1, " + vip}
		},
		"status": func(s *corev1.Service) { s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: vip}} },
	} {
		next, update := svc.DeepCopy(), services.Update
		if edit(next); by == "status" {
			update = services.UpdateStatus
		}
		if _, err := update(t.Context(), next, metav1.UpdateOptions{}); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "virtual address") {
			t.Errorf("by %s: got %v, want it forbidden", by, err)
		}
	}
}

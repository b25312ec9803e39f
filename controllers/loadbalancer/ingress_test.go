package loadbalancer_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
	"skein.dev/skein/apiserver/servertest"
	"skein.dev/skein/controllers/loadbalancer"
	"skein.dev/skein/controllers/run"
)

func TestAnIngressHasOurAddressesFromWhenPeersConfirmItUntilItGoesToAnotherClass(t *testing.T) {
	f := servertest.Start(t)
	ctx, client := t.Context(), f.Admin
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", Labels: map[string]string{member.ControlPlaneLabel: ""}}}
	node, err := client.CoreV1().Nodes().Create(ctx, node, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.1"}}
	if _, err := client.CoreV1().Nodes().UpdateStatus(ctx, node, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	all := client.NetworkingV1().Ingresses("default")
	site := &networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Name: "site"}, Spec: networkingv1.IngressSpec{DefaultBackend: &networkingv1.IngressBackend{
		Service: &networkingv1.IngressServiceBackend{Name: "web", Port: networkingv1.ServiceBackendPort{Number: 80}},
	}}}
	if site, err = all.Create(ctx, site, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	factory := informers.NewSharedInformerFactory(client, 0)
	c, err := loadbalancer.NewIngress(component.Kit{Client: client, Informers: factory})
	if err != nil {
		t.Fatal(err)
	}
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())
	becomes := func(what, want string) {
		t.Helper()
		servertest.Eventually(t, what, func() bool {
			if _, err := c.Reconcile(ctx, run.Key{Namespace: "default", Name: "site"}); err != nil {
				t.Fatal(err)
			}
			i, err := all.Get(ctx, "site", metav1.GetOptions{})
			got := ""
			if err == nil && len(i.Status.LoadBalancer.Ingress) > 0 {
				got = i.Status.LoadBalancer.Ingress[0].IP
			}
			return err == nil && got == want
		})
	}
	reconcile := func() time.Duration {
		t.Helper()
		after, err := c.Reconcile(ctx, run.Key{Namespace: "default", Name: "site"})
		if err != nil {
			t.Fatal(err)
		}
		return after
	}
	if reconcile() == 0 {
		t.Error("it does not wait for the peer")
	}
	confirmation := ingressclass.NameConfirmation("n1")
	if _, err := client.DiscoveryV1().EndpointSlices(confirmation.Namespace).Create(ctx, &discoveryv1.EndpointSlice{AddressType: discoveryv1.AddressTypeIPv4, ObjectMeta: metav1.ObjectMeta{
		Name: confirmation.Name, Annotations: map[string]string{ingressclass.ConfirmedAnnotation: "other/1 " + ingressclass.NameGeneration(site)},
	}}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	servertest.Eventually(t, "the informer has the confirmation", func() bool {
		_, err := factory.Discovery().V1().EndpointSlices().Lister().EndpointSlices(confirmation.Namespace).Get(confirmation.Name)
		return err == nil
	})
	if reconcile() != 0 {
		t.Error("it waits for a peer that has confirmed")
	}
	becomes("the machine's address is there", "192.0.2.1")
	changed, err := all.Get(ctx, "site", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	changed.Spec.IngressClassName = new("other")
	if _, err = all.Update(ctx, changed, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	becomes("it is gone", "")
	if changed, err = all.Get(ctx, "site", metav1.GetOptions{}); err != nil {
		t.Fatal(err)
	}
	changed.Status.LoadBalancer.Ingress = []networkingv1.IngressLoadBalancerIngress{{IP: "192.0.2.1"}}
	if changed, err = all.UpdateStatus(ctx, changed, metav1.UpdateOptions{FieldManager: "other"}); err != nil {
		t.Fatal(err)
	}
	servertest.Eventually(t, "the informer has what the other controller wrote", func() bool {
		i, err := factory.Networking().V1().Ingresses().Lister().Ingresses("default").Get("site")
		return err == nil && i.ResourceVersion == changed.ResourceVersion
	})
	becomes("another controller's stays", "192.0.2.1")
}

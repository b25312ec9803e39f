package ingress

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/gateway"
	"skein.dev/skein/ingress/route"
)

// describeClass returns the Gateway of an IngressClass that has addresses of its own, and the updates
// that show them in its Ingresses.
func (s *Server) describeClass(class *networkingv1.IngressClass, all []*networkingv1.Ingress, table *route.Table) (*route.Gateway, []gateway.Update) {
	g := &route.Gateway{
		Owner:       corev1.ObjectReference{APIVersion: networkingv1.SchemeGroupVersion.String(), Kind: "IngressClass", Name: class.Name, UID: class.UID},
		Service:     types.NamespacedName{Namespace: metav1.NamespaceSystem, Name: gateway.NameService("ingress-" + class.Name)},
		Annotations: maps.Clone(class.Annotations), Ports: feed.ListIngressPorts(table),
	}
	maps.DeleteFunc(g.Annotations, func(key, _ string) bool { return !strings.HasPrefix(key, v1alpha1.SchemeGroupVersion.Group+"/") })
	var addresses []networkingv1.IngressLoadBalancerIngress
	if svc := s.findService(g); svc != nil {
		for _, in := range svc.Status.LoadBalancer.Ingress {
			addresses = append(addresses, networkingv1.IngressLoadBalancerIngress{IP: in.IP, Hostname: in.Hostname})
		}
	}
	var generations []string
	var updates []gateway.Update
	for _, i := range all {
		generations = append(generations, ingressclass.NameGeneration(i))
		if !equality.Semantic.DeepEqual(i.Status.LoadBalancer.Ingress, addresses) {
			want := i.DeepCopy()
			want.Status.LoadBalancer.Ingress = addresses
			updates = append(updates, gateway.Update{Object: want, After: []*route.Gateway{g}})
		}
	}
	slices.Sort(generations)
	g.Version = gateway.Digest(generations...)
	return g, updates
}

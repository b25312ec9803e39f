// Package ingressclass says which Ingresses the peers serve themselves.
//
// Its invariant: whoever serves an Ingress and whoever writes its addresses agree.
package ingressclass

import (
	"cmp"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/addresspool"
)

// Name is the class of Ingresses that name this cluster's own way in. It needs no IngressClass.
const Name = "skein"

// Controller stands for the peers in any other IngressClass: they serve the Ingresses of classes
// that name it.
const Controller = "skein.dev/ingress"

// ManagedByLabel has the value Manager on the Services and EndpointSlices that lead to the peers
// themselves: those of Gateways, and of classes with addresses of their own.
const (
	ManagedByLabel = "app.kubernetes.io/managed-by"
	Manager        = "ingress.skein.dev"
)

// StatusManager is the name under which the API records the addresses of Ingresses.
const StatusManager = "ingress-status-controller"

// annotation names the class of an Ingress, as was usual before the field.
const annotation = "kubernetes.io/ingress.class"

// Reader finds IngressClasses, as client-go's lister does.
type Reader interface {
	Get(name string) (*networkingv1.IngressClass, error)
}

// Of returns the name of an Ingress's class; empty: it has none.
func Of(i *networkingv1.Ingress) string {
	if i.Spec.IngressClassName != nil {
		return *i.Spec.IngressClassName
	}
	return i.Annotations[annotation]
}

// IsOurs reports whether no other ingress controller is asked for. An Ingress without a class
// gets the default one when it is created, if the cluster has any.
func IsOurs(i *networkingv1.Ingress, classes Reader) bool {
	name := Of(i)
	if name == "" || name == Name {
		return true
	}
	class, err := classes.Get(name)
	return err == nil && class.Spec.Controller == Controller
}

// HasOwnAddress reports whether the peers serve the Ingresses of a class at addresses of a pool, and
// not on the machines' ports. It asks for that by the annotations that Services have for it.
func HasOwnAddress(class *networkingv1.IngressClass) bool {
	return class.Spec.Controller == Controller && (class.Annotations[addresspool.Annotation] != "" || class.Annotations[addresspool.AddressesAnnotation] != "")
}

// FindOwnAddress returns the name of an Ingress's class if that has addresses of its own, else "". An
// Ingress without a class goes with those of [Name].
func FindOwnAddress(i *networkingv1.Ingress, classes Reader) string {
	if class, err := classes.Get(cmp.Or(Of(i), Name)); err == nil && HasOwnAddress(class) {
		return class.Name
	}
	return ""
}

// IsManaged reports whether a Service or an EndpointSlice leads to the peers themselves.
func IsManaged(obj metav1.Object) bool { return obj.GetLabels()[ManagedByLabel] == Manager }

// Package ingressclass says which Ingresses the peers serve themselves.
//
// Its invariant: whoever serves an Ingress and whoever writes its addresses agree.
package ingressclass

import (
	networkingv1 "k8s.io/api/networking/v1"
)

// Name is the class of Ingresses that name this cluster's own way in. It needs no IngressClass.
const Name = "skein"

// Controller stands for the peers in any other IngressClass: they serve the Ingresses of classes
// that name it.
const Controller = "skein.dev/ingress"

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

package ingress

import (
	"context"
	"fmt"
	"slices"
	"strings"

	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/ingressclass"
)

// maxConfirmed bounds the Ingresses that a peer confirms at once. The others follow when these have addresses.
const maxConfirmed = 1000

// listNew returns the generations of the Ingresses that wait for their first addresses, sorted.
func listNew(all []*networkingv1.Ingress) (out []string) {
	for _, i := range all {
		if ingressclass.NeedsConfirmation(i) {
			out = append(out, ingressclass.NameGeneration(i))
		}
	}
	slices.Sort(out)
	return out[:min(len(out), maxConfirmed)]
}

// confirmIngresses tells the controller of their addresses which new Ingresses this peer serves on its
// machine's ports. It writes only to add some, and when it serves none any more.
func (s *Server) confirmIngresses(ctx context.Context, state *served) (err error) {
	name, node := ingressclass.NameConfirmation(string(s.cfg.Kit.Peer)), s.findServingNode(s.cfg.Kit.Peer)
	obj, _, _ := s.slices.GetByKey(name.String()) // an informer's store does not fail
	have, _ := obj.(*discoveryv1.EndpointSlice)
	client := s.cfg.Kit.Client.DiscoveryV1().EndpointSlices(name.Namespace)
	switch {
	case !state.onMachine && have != nil:
		err = client.Delete(ctx, name.Name, metav1.DeleteOptions{})
	case state.onMachine && node != nil && !ingressclass.Confirms(have, state.newIngresses...):
		want := &discoveryv1.EndpointSlice{AddressType: discoveryv1.AddressTypeIPv4, ObjectMeta: metav1.ObjectMeta{
			Namespace: name.Namespace, Name: name.Name, Annotations: map[string]string{ingressclass.ConfirmedAnnotation: strings.Join(state.newIngresses, " ")},
			Labels:          map[string]string{discoveryv1.LabelManagedBy: ingressclass.Manager, ingressclass.ManagedByLabel: ingressclass.Manager},
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID}},
		}}
		if have == nil {
			_, err = client.Create(ctx, want, metav1.CreateOptions{FieldManager: ingressclass.Manager})
		} else {
			_, err = client.Update(ctx, want, metav1.UpdateOptions{FieldManager: ingressclass.Manager})
		}
	}
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsAlreadyExists(err) { // then the informer is about to wake us
		return fmt.Errorf("write endpoint slice %s: %w", name, err)
	}
	return nil
}

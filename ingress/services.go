package ingress

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	applycorev1 "k8s.io/client-go/applyconfigurations/core/v1"
	applymetav1 "k8s.io/client-go/applyconfigurations/meta/v1"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/gateway"
	"skein.dev/skein/ingress/route"
)

// Annotations of what is made for Gateways.
const (
	appliedAnnotation = "mesh.skein.dev/applied"         // of a Service: the digest of what was applied last
	versionAnnotation = "mesh.skein.dev/gateway-version" // of an EndpointSlice: what its peer serves
)

// findService returns the Service of a Gateway; nil if there is none, or it is another's.
func (s *Server) findService(g *route.Gateway) *corev1.Service {
	svc, err := s.services.Services(g.Service.Namespace).Get(g.Service.Name)
	if err != nil || !isOf(svc, g) {
		return nil
	}
	return svc
}

func isOf(svc *corev1.Service, g *route.Gateway) bool {
	owner := metav1.GetControllerOfNoCopy(svc)
	return owner != nil && owner.UID == g.Owner.UID && svc.Namespace == g.Service.Namespace && svc.Name == g.Service.Name
}

// applyService makes the Service of a Gateway, or brings it up to date. What others have set in it stays.
func (s *Server) applyService(ctx context.Context, g *route.Gateway) error {
	have, err := s.services.Services(g.Service.Namespace).Get(g.Service.Name)
	if len(g.Ports) == 0 {
		return nil
	}
	switch {
	case err != nil || isOf(have, g):
	case !ingressclass.IsManaged(have):
		s.tell(&g.Owner, "ServiceNotMade", fmt.Sprintf("It needs a Service named %s, but that name is already taken", g.Service))
		return nil
	case metav1.GetControllerOfNoCopy(have) != nil: // it is of one that was deleted, and about to go
		return nil
	default: // an orphan is adopted, with its addresses
		have = nil
	}
	want := describeService(g)
	text, err := json.Marshal(want)
	if err != nil {
		return fmt.Errorf("encode service %s: %w", g.Service, err)
	}
	digest := gateway.Digest(string(text))
	if have != nil && have.Annotations[appliedAnnotation] == digest {
		return nil
	}
	want.WithAnnotations(map[string]string{appliedAnnotation: digest})
	if _, err = s.cfg.Kit.Client.CoreV1().Services(g.Service.Namespace).Apply(ctx, want, metav1.ApplyOptions{FieldManager: ingressclass.Manager, Force: true}); err == nil {
		return nil
	}
	if (apierrors.IsForbidden(err) || apierrors.IsInvalid(err)) && !apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
		s.tell(&g.Owner, "ServiceNotMade", err.Error())
	}
	return fmt.Errorf("apply service %s: %w", g.Service, err)
}

// describeService returns the Service of a Gateway. It has no selector, for each peer lists itself; and
// clients stay on the machine at which they arrive, so that it sees their addresses.
func describeService(g *route.Gateway) *applycorev1.ServiceApplyConfiguration {
	spec := applycorev1.ServiceSpec().WithType(corev1.ServiceTypeLoadBalancer).
		WithExternalTrafficPolicy(corev1.ServiceExternalTrafficPolicyLocal).WithIPFamilyPolicy(corev1.IPFamilyPolicyPreferDualStack)
	for _, p := range g.Ports {
		name, protocol := describePort(p)
		spec.WithPorts(applycorev1.ServicePort().WithName(name).WithProtocol(protocol).WithPort(int32(p.Number)))
	}
	svc := applycorev1.Service(g.Service.Name, g.Service.Namespace).WithSpec(spec).WithAnnotations(g.Annotations).
		WithLabels(g.Labels).WithLabels(map[string]string{ingressclass.ManagedByLabel: ingressclass.Manager}).
		WithOwnerReferences(applymetav1.OwnerReference().
			WithAPIVersion(g.Owner.APIVersion).WithKind(g.Owner.Kind).WithName(g.Owner.Name).WithUID(g.Owner.UID).WithController(true))
	switch {
	case len(g.Addresses) == 1: // other load balancers know this field, too
		spec.WithLoadBalancerIP(g.Addresses[0])
	case len(g.Addresses) > 1:
		svc.WithAnnotations(map[string]string{addresspool.AddressesAnnotation: strings.Join(g.Addresses, ",")})
	}
	return svc
}

// deleteStaleServices deletes those whose owners still exist, but are no longer the peers'.
func (s *Server) deleteStaleServices(ctx context.Context, all []*route.Gateway) error {
	made, _ := s.services.List(labels.SelectorFromSet(labels.Set{ingressclass.ManagedByLabel: ingressclass.Manager})) // an informer's lister does not fail
	var errs []error
	for _, svc := range made {
		// Without an owner it was left on purpose, as by kubectl delete --cascade=orphan.
		if metav1.GetControllerOfNoCopy(svc) == nil || svc.DeletionTimestamp != nil || slices.ContainsFunc(all, func(g *route.Gateway) bool { return isOf(svc, g) }) {
			continue
		}
		stale, err := s.isGivenUp(ctx, svc)
		if stale {
			err = s.cfg.Kit.Client.CoreV1().Services(svc.Namespace).Delete(ctx, svc.Name, *metav1.NewPreconditionDeleteOptions(string(svc.UID)))
		}
		if err != nil && !apierrors.IsNotFound(err) { // without an owner it is the garbage collector's
			errs = append(errs, fmt.Errorf("delete service %s/%s: %w", svc.Namespace, svc.Name, err))
		}
	}
	return errors.Join(errs...)
}

// isGivenUp asks the API whether the owner of a Service no longer wants it of the peers. Informers would
// not do: on a peer that catches up, that of Services may be ahead of the owner's.
func (s *Server) isGivenUp(ctx context.Context, svc *corev1.Service) (bool, error) {
	owner := metav1.GetControllerOfNoCopy(svc)
	if owner.Kind == "IngressClass" {
		class, err := s.cfg.Kit.Client.NetworkingV1().IngressClasses().Get(ctx, owner.Name, metav1.GetOptions{})
		return err == nil && !ingressclass.HasOwnAddress(class), err
	}
	if owner.Kind != "Gateway" || s.cfg.Dynamic == nil {
		return false, nil
	}
	obj, err := s.cfg.Dynamic.Resource(locateResource("gateways")).Namespace(svc.Namespace).Get(ctx, owner.Name, metav1.GetOptions{})
	if err != nil {
		return false, err
	}
	class, _, _ := unstructured.NestedString(obj.Object, "spec", "gatewayClassName")
	if obj, err = s.cfg.Dynamic.Resource(locateResource("gatewayclasses")).Get(ctx, class, metav1.GetOptions{}); err != nil {
		return false, err
	}
	controller, _, _ := unstructured.NestedString(obj.Object, "spec", "controllerName")
	return controller != string(gateway.Controller), nil
}

func readAddressType(a netip.Addr) discoveryv1.AddressType {
	if a.Is4() {
		return discoveryv1.AddressTypeIPv4
	}
	return discoveryv1.AddressTypeIPv6
}

func nameSlice(g *route.Gateway, peer member.Name, a netip.Addr) string {
	return g.Service.Name + "." + string(peer) + "." + strings.ToLower(string(readAddressType(a)))
}

// findSlice returns the EndpointSlice in which a peer lists itself for a Gateway, with an address of
// the family of a; nil: there is none.
func (s *Server) findSlice(g *route.Gateway, peer member.Name, a netip.Addr) *discoveryv1.EndpointSlice {
	obj, _, _ := s.slices.GetByKey(g.Service.Namespace + "/" + nameSlice(g, peer, a)) // an informer's store does not fail
	slice, _ := obj.(*discoveryv1.EndpointSlice)
	return slice
}

// hasConfirmed reports whether a peer says that it serves this version of a Gateway.
func (s *Server) hasConfirmed(peer member.Name, g *route.Gateway) bool {
	return slices.ContainsFunc(s.cfg.Addresses, func(a netip.Addr) bool {
		slice := s.findSlice(g, peer, a)
		return slice != nil && slice.Annotations[versionAnnotation] == g.Version
	})
}

// writeSlices lists this peer as an endpoint of a Gateway's Service, with the ports on which it listens.
func (s *Server) writeSlices(ctx context.Context, g *route.Gateway, ports map[feed.PortKey]int, ready bool) error {
	svc := s.findService(g)
	if svc == nil || svc.DeletionTimestamp != nil {
		return nil
	}
	client := s.cfg.Kit.Client.DiscoveryV1().EndpointSlices(svc.Namespace)
	for _, a := range s.cfg.Addresses {
		want, have := s.describeSlice(g, svc, a, ports), s.findSlice(g, s.cfg.Kit.Peer, a)
		if len(want.Ports) == 0 && len(g.Ports) > 0 { // its sockets are about to be opened
			return nil
		}
		want.Endpoints[0].Conditions.Ready = new(ready && len(want.Ports) > 0)
		var err error
		if have == nil {
			_, err = client.Create(ctx, want, metav1.CreateOptions{FieldManager: ingressclass.Manager})
		}
		// The informer may not show our last write yet. A peer that stops cannot wait for it.
		if apierrors.IsAlreadyExists(err) || have != nil && (!ready || !isUpToDate(have, want)) {
			_, err = client.Update(ctx, want, metav1.UpdateOptions{FieldManager: ingressclass.Manager})
		}
		if err != nil {
			return fmt.Errorf("write endpoint slice %s/%s: %w", want.Namespace, want.Name, err)
		}
	}
	return nil
}

// isUpToDate reports whether a slice has all that is wanted. It may have labels and annotations of others.
func isUpToDate(have, want *discoveryv1.EndpointSlice) bool {
	return have.Annotations[versionAnnotation] == want.Annotations[versionAnnotation] && labels.SelectorFromSet(want.Labels).Matches(labels.Set(have.Labels)) &&
		equality.Semantic.DeepEqual([]any{have.OwnerReferences, have.Endpoints, have.Ports}, []any{want.OwnerReferences, want.Endpoints, want.Ports})
}

func (s *Server) describeSlice(g *route.Gateway, svc *corev1.Service, a netip.Addr, ports map[feed.PortKey]int) *discoveryv1.EndpointSlice {
	self := string(s.cfg.Kit.Peer)
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: svc.Namespace, Name: nameSlice(g, s.cfg.Kit.Peer, a), Annotations: map[string]string{versionAnnotation: g.Version},
			Labels: map[string]string{
				discoveryv1.LabelServiceName: svc.Name, discoveryv1.LabelManagedBy: ingressclass.Manager, ingressclass.ManagedByLabel: ingressclass.Manager,
			},
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Service", Name: svc.Name, UID: svc.UID, Controller: new(true)}},
		},
		AddressType: readAddressType(a),
		Endpoints: []discoveryv1.Endpoint{{
			Addresses: []string{a.String()}, NodeName: &self,
			Hints: &discoveryv1.EndpointHints{ForNodes: []discoveryv1.ForNode{{Name: self}}}, // pods ask their own machine
		}},
	}
	for _, p := range g.Ports {
		if number := ports[feed.NewPortKey(g, p)]; number != 0 {
			name, protocol := describePort(p)
			slice.Ports = append(slice.Ports, discoveryv1.EndpointPort{Name: &name, Protocol: &protocol, Port: new(int32(number))})
		}
	}
	return slice
}

// findPeer returns the peer that has listed itself in a slice; empty: it is an ordinary one.
func findPeer(slice *discoveryv1.EndpointSlice) member.Name {
	if !ingressclass.IsManaged(slice) || len(slice.Endpoints) != 1 || slice.Endpoints[0].NodeName == nil {
		return ""
	}
	return member.Name(*slice.Endpoints[0].NodeName)
}

// deleteStaleSlices deletes those of machines that may not serve: they cannot always say so themselves.
func (s *Server) deleteStaleSlices(ctx context.Context, g *route.Gateway) error {
	all, err := component.Slices(s.slices, g.Service.String())
	if err != nil {
		return err
	}
	for _, slice := range all {
		if peer := findPeer(slice); peer == "" || s.findServingNode(peer) != nil {
			continue
		}
		if err := s.cfg.Kit.Client.DiscoveryV1().EndpointSlices(slice.Namespace).Delete(ctx, slice.Name, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("delete endpoint slice %s/%s: %w", slice.Namespace, slice.Name, err)
		}
	}
	return nil
}

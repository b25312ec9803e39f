package gateway

import (
	"cmp"

	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

// listenerSet is a ListenerSet (GEP-1713) of one of the peers' Gateways.
type listenerSet struct {
	parent

	obj     *gatewayv1.ListenerSet
	refused *fault // by its Gateway; then it has no listeners
}

func (t *translator) addListenerSet(obj *gatewayv1.ListenerSet) {
	ref := obj.Spec.ParentRef
	p := t.parents[parentKey{valueOr(ref.Kind, kindGateway), types.NamespacedName{Namespace: valueOr(ref.Namespace, obj.Namespace), Name: string(ref.Name)}}]
	if p == nil || p.kind != kindGateway || valueOr(ref.Group, gatewayv1.GroupName) != gatewayv1.GroupName {
		return
	}
	g := p.gateway
	set := &listenerSet{parent: parent{referrer: referrer{kindListenerSet, obj.Namespace}, gateway: g}, obj: obj}
	g.sets = append(g.sets, set)
	t.parents[parentKey{kindListenerSet, types.NamespacedName{Namespace: obj.Namespace, Name: obj.Name}}] = &set.parent
	allowed := cmp.Or(cmp.Or(g.obj.Spec.AllowedListeners, &gatewayv1.AllowedListeners{}).Namespaces, &gatewayv1.ListenerNamespaces{})
	switch {
	case !t.allowsNamespace(valueOr(allowed.From, string(gatewayv1.NamespacesFromNone)), allowed.Selector, g.obj.Namespace, obj.Namespace):
		set.refused = newFault(gatewayv1.ListenerSetReasonNotAllowed, "the allowedListeners of the Gateway do not include namespace %s", obj.Namespace)
	case g.refused != nil:
		set.refused = newFault(gatewayv1.ListenerSetReasonParentNotAccepted, "the Gateway is not accepted: %s", g.refused.message)
	default:
		var specs []gatewayv1.Listener
		for _, l := range obj.Spec.Listeners {
			specs = append(specs, gatewayv1.Listener(l))
		}
		t.addListeners(&set.parent, specs)
		g.inputs = append(g.inputs, describeGeneration(obj))
	}
}

// updateListenerSet plans the status of a set, and reports whether it is accepted. unserved is why
// its Gateway is not programmed.
func (t *translator) updateListenerSet(set *listenerSet, unserved *fault) bool {
	want := set.obj.DeepCopy()
	_, refused, _ := summarizeListeners(set.listeners)
	refused = cmp.Or(set.refused, refused)
	pending := refused
	if refused == nil && unserved != nil {
		pending = newFault(gatewayv1.ListenerSetReasonPending, "the Gateway is not programmed: %s", unserved.message)
	}
	c := t.editConditions(&want.Status.Conditions, set.obj)
	c.set(accepted, refused)
	c.set(programmed, pending)
	var before []gatewayv1.ListenerStatus
	for _, l := range want.Status.Listeners {
		before = append(before, gatewayv1.ListenerStatus(l))
	}
	want.Status.Listeners = nil
	for _, l := range t.describeListeners(&set.parent, set.obj, before, unserved) {
		want.Status.Listeners = append(want.Status.Listeners, gatewayv1.ListenerEntryStatus(l))
	}
	t.addUpdate(want, want.Status, set.obj.Status, set.gateway.out)
	return refused == nil
}

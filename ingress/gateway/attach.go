package gateway

import (
	"cmp"
	"slices"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"skein.dev/skein/ingress/route"
)

// addRoute attaches a route to those of its parents that are the peers', and plans its status. What
// other controllers have written there stays.
func (t *translator) addRoute(r anyRoute) {
	if !slices.ContainsFunc(r.parents, func(ref gatewayv1.ParentReference) bool { return t.findParent(r, ref) != nil }) &&
		!slices.ContainsFunc(r.status.Parents, isOurs) {
		return
	}
	want, _ := readRoute(r.obj.DeepCopyObject().(Object)) // a copy has the same type
	status := &want.status.Parents
	*status = slices.DeleteFunc(*status, func(s gatewayv1.RouteParentStatus) bool {
		return isOurs(s) && (t.findParent(r, s.ParentRef) == nil || !slices.ContainsFunc(r.parents, isSameParent(s.ParentRef)))
	})
	var after []*route.Gateway
	for _, ref := range r.parents {
		p := t.findParent(r, ref)
		if p == nil {
			continue
		}
		i := slices.IndexFunc(*status, func(s gatewayv1.RouteParentStatus) bool { return isOurs(s) && isSameParent(ref)(s.ParentRef) })
		if i < 0 {
			i, *status = len(*status), append(*status, gatewayv1.RouteParentStatus{ParentRef: ref, ControllerName: Controller})
		}
		t.attachRoute(r, p, ref, t.editConditions(&(*status)[i].Conditions, r.obj))
		after = append(after, p.gateway.out)
	}
	t.addUpdate(want.obj, want.status, r.status, after...)
}

func isOurs(s gatewayv1.RouteParentStatus) bool { return s.ControllerName == Controller }

func isSameParent(a gatewayv1.ParentReference) func(gatewayv1.ParentReference) bool {
	return func(b gatewayv1.ParentReference) bool { return equality.Semantic.DeepEqual(a, b) }
}

// findParent returns nil for a parent that is not the peers'.
func (t *translator) findParent(r anyRoute, ref gatewayv1.ParentReference) *parent {
	if valueOr(ref.Group, gatewayv1.GroupName) != gatewayv1.GroupName {
		return nil
	}
	return t.parents[parentKey{valueOr(ref.Kind, kindGateway), types.NamespacedName{Namespace: valueOr(ref.Namespace, r.obj.GetNamespace()), Name: string(ref.Name)}}]
}

// attachRoute adds a route's rules to the listeners that one of its references chooses.
func (t *translator) attachRoute(r anyRoute, p *parent, ref gatewayv1.ParentReference, c conditions) {
	listeners, refused := t.chooseListeners(r, p, ref)
	b := &ruleBuilder{translator: t, route: r, gateway: p.gateway, attached: refused == nil}
	rules := b.buildRules()
	if len(rules) == 0 {
		refused, b.dropped = cmp.Or(refused, b.dropped), nil
	}
	c.set(accepted, refused)
	c.set(resolvedRefs, b.unresolved)
	if refused != nil {
		c.warn(string(gatewayv1.RouteConditionPartiallyInvalid), nil)
		return
	}
	c.warn(string(gatewayv1.RouteConditionPartiallyInvalid), b.dropped)
	p.gateway.inputs = append(p.gateway.inputs, describeGeneration(r.obj), cmp.Or(b.unresolved, &fault{}).reason)
	for _, l := range listeners {
		if l.routes[r.obj.GetUID()] { // by another of its references
			continue
		}
		l.routes[r.obj.GetUID()] = true
		for _, host := range listHostnames(r, l) {
			for _, rule := range rules {
				l.out.Table.Add(host, rule)
			}
		}
	}
}

// chooseListeners returns the listeners that take a route, or why none does.
func (t *translator) chooseListeners(r anyRoute, p *parent, ref gatewayv1.ParentReference) ([]*listener, *fault) {
	all := slices.DeleteFunc(slices.Clone(p.listeners), func(l *listener) bool {
		return ref.SectionName != nil && *ref.SectionName != l.spec.Name || ref.Port != nil && *ref.Port != l.spec.Port
	})
	if len(all) == 0 {
		return nil, newFault(gatewayv1.RouteReasonNoMatchingParent, "%s %s has no listener with that sectionName and port", p.kind, ref.Name)
	}
	all = slices.DeleteFunc(all, func(l *listener) bool {
		allowed := cmp.Or(cmp.Or(l.spec.AllowedRoutes, &gatewayv1.AllowedRoutes{}).Namespaces, &gatewayv1.RouteNamespaces{})
		return !slices.Contains(l.kinds, r.kind) ||
			!t.allowsNamespace(valueOr(allowed.From, string(gatewayv1.NamespacesFromSame)), allowed.Selector, p.namespace, r.obj.GetNamespace())
	})
	if len(all) == 0 {
		return nil, newFault(gatewayv1.RouteReasonNotAllowedByListeners, "no matching listener of %s %s allows a %s from namespace %s", p.kind, ref.Name, r.kind, r.obj.GetNamespace())
	}
	if all = slices.DeleteFunc(all, func(l *listener) bool { return len(listHostnames(r, l)) == 0 }); len(all) == 0 {
		return nil, newFault(gatewayv1.RouteReasonNoMatchingListenerHostname, "no matching listener of %s %s accepts any of the route's hostnames", p.kind, ref.Name)
	}
	return all, nil
}

// listHostnames returns those of a route that intersect with the listener's; "" stands for all.
func listHostnames(r anyRoute, l *listener) (out []string) {
	if len(r.hostnames) == 0 {
		return []string{""}
	}
	for _, name := range r.hostnames {
		if intersect(l.out.Hostname, string(name)) {
			out = append(out, string(name))
		}
	}
	return out
}

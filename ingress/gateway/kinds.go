package gateway

import (
	"reflect"
	"regexp"

	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"skein.dev/skein/ingress/route"
)

// The kinds of routes.
const (
	kindHTTPRoute = "HTTPRoute"
	kindGRPCRoute = "GRPCRoute"
	kindTLSRoute  = "TLSRoute"
	kindTCPRoute  = "TCPRoute"
	kindUDPRoute  = "UDPRoute"
)

// Kinds returns the kinds that [Translate] reads by the names of their resources: an empty object
// of each.
func Kinds() map[string]Object {
	return map[string]Object{
		"gatewayclasses": &gatewayv1.GatewayClass{}, "gateways": &gatewayv1.Gateway{}, "listenersets": &gatewayv1.ListenerSet{},
		"referencegrants": &gatewayv1.ReferenceGrant{}, "backendtlspolicies": &gatewayv1.BackendTLSPolicy{},
		"httproutes": &gatewayv1.HTTPRoute{}, "grpcroutes": &gatewayv1.GRPCRoute{},
		"tlsroutes": &gatewayv1.TLSRoute{}, "tcproutes": &gatewayv1.TCPRoute{}, "udproutes": &gatewayv1.UDPRoute{},
	}
}

// NameResource returns the resource of an object that has one of the types of [Kinds].
func NameResource(obj Object) string {
	for resource, empty := range Kinds() {
		if reflect.TypeOf(empty) == reflect.TypeOf(obj) {
			return resource
		}
	}
	return ""
}

// anyRoute is a route of any kind in the form of an HTTPRoute, which can say all that the others do.
type anyRoute struct {
	obj       Object
	kind      string
	parents   []gatewayv1.ParentReference
	hostnames []gatewayv1.Hostname
	rules     []gatewayv1.HTTPRouteRule
	status    *gatewayv1.RouteStatus // in obj
	patterns  *route.Patterns
}

// readRoute returns false for what is no route.
func readRoute(obj Object) (r anyRoute, ok bool) {
	switch o := obj.(type) {
	case *gatewayv1.HTTPRoute:
		r = anyRoute{o, kindHTTPRoute, o.Spec.ParentRefs, o.Spec.Hostnames, o.Spec.Rules, &o.Status.RouteStatus, &route.Patterns{}}
	case *gatewayv1.GRPCRoute:
		r = anyRoute{o, kindGRPCRoute, o.Spec.ParentRefs, o.Spec.Hostnames, nil, &o.Status.RouteStatus, &route.Patterns{}}
		for _, rule := range o.Spec.Rules {
			r.rules = append(r.rules, convertGRPCRule(rule))
		}
	case *gatewayv1.TLSRoute:
		r = anyRoute{o, kindTLSRoute, o.Spec.ParentRefs, o.Spec.Hostnames, make([]gatewayv1.HTTPRouteRule, 1), &o.Status.RouteStatus, &route.Patterns{}}
		for _, rule := range o.Spec.Rules {
			r.addStreamBackends(rule.BackendRefs)
		}
	case *gatewayv1.TCPRoute:
		r = anyRoute{o, kindTCPRoute, o.Spec.ParentRefs, nil, make([]gatewayv1.HTTPRouteRule, 1), &o.Status.RouteStatus, &route.Patterns{}}
		for _, rule := range o.Spec.Rules {
			r.addStreamBackends(rule.BackendRefs)
		}
	case *gatewayv1.UDPRoute:
		r = anyRoute{o, kindUDPRoute, o.Spec.ParentRefs, nil, make([]gatewayv1.HTTPRouteRule, 1), &o.Status.RouteStatus, &route.Patterns{}}
		for _, rule := range o.Spec.Rules {
			r.addStreamBackends(rule.BackendRefs)
		}
	default:
		return r, false
	}
	return r, true
}

// addStreamBackends adds to the one rule of a route whose rules have no matches to tell them apart.
func (r *anyRoute) addStreamBackends(refs []gatewayv1.BackendRef) {
	for _, ref := range refs {
		r.rules[0].BackendRefs = append(r.rules[0].BackendRefs, gatewayv1.HTTPBackendRef{BackendRef: ref})
	}
}

func convertGRPCRule(in gatewayv1.GRPCRouteRule) gatewayv1.HTTPRouteRule {
	out := gatewayv1.HTTPRouteRule{Filters: convertGRPCFilters(in.Filters), SessionPersistence: in.SessionPersistence}
	for _, m := range in.Matches {
		match := gatewayv1.HTTPRouteMatch{Path: convertMethod(m.Method)}
		for _, h := range m.Headers {
			match.Headers = append(match.Headers, gatewayv1.HTTPHeaderMatch{Type: (*gatewayv1.HeaderMatchType)(h.Type), Name: gatewayv1.HTTPHeaderName(h.Name), Value: h.Value})
		}
		out.Matches = append(out.Matches, match)
	}
	for _, b := range in.BackendRefs {
		out.BackendRefs = append(out.BackendRefs, gatewayv1.HTTPBackendRef{BackendRef: b.BackendRef, Filters: convertGRPCFilters(b.Filters)})
	}
	return out
}

// anyService begins the pattern for a method of whatever service.
const anyService = "/[^/]+/"

// convertMethod returns the match of a call's path, which is /service/method.
func convertMethod(m *gatewayv1.GRPCMethodMatch) *gatewayv1.HTTPPathMatch {
	if m == nil {
		return nil
	}
	path := func(kind gatewayv1.PathMatchType, value string) *gatewayv1.HTTPPathMatch {
		return &gatewayv1.HTTPPathMatch{Type: &kind, Value: &value}
	}
	switch service, method := valueOr(m.Service, ""), valueOr(m.Method, ""); {
	case valueOr(m.Type, "") == string(gatewayv1.GRPCMethodMatchRegularExpression):
		return path(gatewayv1.PathMatchRegularExpression, "/(?:"+valueOr(m.Service, "[^/]+")+")/(?:"+valueOr(m.Method, "[^/]+")+")")
	case method == "":
		return path(gatewayv1.PathMatchPathPrefix, "/"+service)
	case service == "":
		return path(gatewayv1.PathMatchRegularExpression, anyService+regexp.QuoteMeta(method))
	default:
		return path(gatewayv1.PathMatchExact, "/"+service+"/"+method)
	}
}

func convertGRPCFilters(in []gatewayv1.GRPCRouteFilter) (out []gatewayv1.HTTPRouteFilter) {
	for _, f := range in {
		out = append(out, gatewayv1.HTTPRouteFilter{
			Type: gatewayv1.HTTPRouteFilterType(f.Type), RequestMirror: f.RequestMirror,
			RequestHeaderModifier: f.RequestHeaderModifier, ResponseHeaderModifier: f.ResponseHeaderModifier,
		})
	}
	return out
}

package gateway

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/ingress/route"
)

// buildBackends returns the backends of a rule, each with the rule's filters before its own. One
// that cannot be used keeps its share of the requests, which fail.
func (b *ruleBuilder) buildBackends(spec gatewayv1.HTTPRouteRule) (out []route.Backend) {
	add := func(one route.Backend, own []gatewayv1.HTTPRouteFilter) {
		for _, f := range slices.Concat(spec.Filters, own) {
			if !b.addFilter(&one.Filters, f) { // it may be what keeps strangers out
				one = route.Backend{Weight: one.Weight}
				break
			}
		}
		out = append(out, one)
	}
	for _, ref := range spec.BackendRefs {
		one := b.resolveBackend(ref.BackendObjectReference)
		if one.Weight = int(ptr.Deref(ref.Weight, 1)); one.Weight > 0 {
			add(one, ref.Filters)
		}
	}
	if len(out) == 0 {
		add(route.Backend{Weight: 1}, nil)
	}
	return out
}

// resolveBackend returns a backend without a Service if the reference does not resolve.
func (b *ruleBuilder) resolveBackend(ref gatewayv1.BackendObjectReference) route.Backend {
	from := referrer{b.route.kind, b.route.obj.GetNamespace()}
	to := reference{valueOr(ref.Group, ""), valueOr(ref.Kind, "Service"), types.NamespacedName{Namespace: valueOr(ref.Namespace, from.namespace), Name: string(ref.Name)}}
	number := ptr.Deref(ref.Port, 0)
	portName, f := b.checkService(from, to, number)
	if f != nil {
		b.unresolved = cmp.Or(b.unresolved, f)
		return route.Backend{}
	}
	out := route.Backend{Service: to.NamespacedName, Port: networkingv1.ServiceBackendPort{Number: number}}
	if !b.attached || b.route.kind == kindTCPRoute || b.route.kind == kindUDPRoute {
		return out
	}
	var usable bool
	if out.TLS, usable = b.applyPolicy(b.gateway, to.NamespacedName, portName); !usable {
		return route.Backend{}
	}
	return out
}

// checkService returns the name of a backend's port, or why it cannot be used.
func (b *ruleBuilder) checkService(from referrer, to reference, number int32) (string, *fault) {
	if to.group != "" || to.kind != "Service" {
		return "", newFault(gatewayv1.RouteReasonInvalidKind, "%s %s of group %q is not a Service", to.kind, to.Name, to.group)
	}
	if f := b.checkGrant(from, to); f != nil {
		return "", f
	}
	svc := b.Service(to.NamespacedName)
	if svc == nil {
		return "", newFault(gatewayv1.RouteReasonBackendNotFound, "there is no Service %s", to.NamespacedName)
	}
	if ingressclass.IsManaged(svc) {
		return "", newFault(gatewayv1.RouteReasonInvalidKind, "Service %s belongs to a Gateway: requests could loop forever", to.NamespacedName)
	}
	protocol := corev1.ProtocolTCP
	if b.route.kind == kindUDPRoute {
		protocol = corev1.ProtocolUDP
	}
	external := svc.Spec.Type == corev1.ServiceTypeExternalName
	if external && protocol == corev1.ProtocolUDP {
		return "", newFault(gatewayv1.RouteReasonUnsupportedProtocol, "Service %s is of type ExternalName, which a UDPRoute cannot use", to.NamespacedName)
	}
	for _, p := range svc.Spec.Ports {
		if p.Port == number && cmp.Or(p.Protocol, corev1.ProtocolTCP) == protocol {
			return p.Name, nil
		}
	}
	if external { // it need not list any
		return "", nil
	}
	return "", newFault(gatewayv1.RouteReasonBackendNotFound, "Service %s has no port %d/%s", to.NamespacedName, number, protocol)
}

func isUnknownFilter(f gatewayv1.HTTPRouteFilter) bool {
	return f.RequestHeaderModifier == nil && f.ResponseHeaderModifier == nil && f.URLRewrite == nil && f.RequestRedirect == nil && f.RequestMirror == nil && f.CORS == nil
}

// addFilter reports false for a filter that is not known.
func (b *ruleBuilder) addFilter(to *route.Filters, f gatewayv1.HTTPRouteFilter) bool {
	switch {
	case f.RequestHeaderModifier != nil:
		to.Request = append(to.Request, readHeaderEdits(f.RequestHeaderModifier)...)
	case f.ResponseHeaderModifier != nil:
		to.Response = append(to.Response, readHeaderEdits(f.ResponseHeaderModifier)...)
	case f.URLRewrite != nil:
		to.Host, to.Path = valueOr(f.URLRewrite.Hostname, to.Host), cmp.Or(readPathEdit(f.URLRewrite.Path), to.Path)
	case f.RequestRedirect != nil:
		r := f.RequestRedirect
		to.Redirect = cmp.Or(to.Redirect, &route.Redirect{
			Scheme: valueOr(r.Scheme, ""), Host: valueOr(r.Hostname, ""), Port: int(ptr.Deref(r.Port, 0)), Path: readPathEdit(r.Path), Code: ptr.Deref(r.StatusCode, 302),
		})
	case f.RequestMirror != nil:
		m := route.Mirror{Backend: b.resolveBackend(f.RequestMirror.BackendRef), Numerator: int(ptr.Deref(f.RequestMirror.Percent, 100)), Denominator: 100}
		if share := f.RequestMirror.Fraction; share != nil {
			m.Numerator, m.Denominator = int(share.Numerator), max(int(ptr.Deref(share.Denominator, 100)), 1)
		}
		if m.Backend.Service.Name != "" {
			to.Mirrors = append(to.Mirrors, m)
		}
	case f.CORS != nil:
		to.CORS = readCORS(f.CORS)
	default:
		b.unresolved = cmp.Or(b.unresolved, newFault(gatewayv1.RouteReasonInvalidKind, "filters of type %s are not supported: requests that match them fail", f.Type))
		return false
	}
	return true
}

func readHeaderEdits(f *gatewayv1.HTTPHeaderFilter) (out []route.HeaderEdit) {
	for _, name := range f.Remove {
		out = append(out, route.HeaderEdit{Name: name, Replace: true})
	}
	for _, h := range f.Set {
		out = append(out, route.HeaderEdit{Name: string(h.Name), Replace: true, Values: []string{h.Value}})
	}
	for _, h := range f.Add {
		out = append(out, route.HeaderEdit{Name: string(h.Name), Values: []string{h.Value}})
	}
	return out
}

func readPathEdit(m *gatewayv1.HTTPPathModifier) *route.PathEdit {
	switch {
	case m == nil:
		return nil
	case m.Type == gatewayv1.PrefixMatchHTTPPathModifier:
		return &route.PathEdit{With: valueOr(m.ReplacePrefixMatch, ""), PrefixOnly: true}
	default:
		return &route.PathEdit{With: valueOr(m.ReplaceFullPath, "")}
	}
}

func readCORS(f *gatewayv1.HTTPCORSFilter) route.CORS {
	c := route.CORS{
		Echo: true, Credentials: ptr.Deref(f.AllowCredentials, false), MaxAge: strconv.Itoa(int(cmp.Or(f.MaxAge, 5))),
		Methods: joinList(f.AllowMethods), Headers: joinList(f.AllowHeaders), Expose: joinList(f.ExposeHeaders),
	}
	for _, o := range f.AllowOrigins {
		usual := ":80" // which browsers leave out
		if strings.HasPrefix(string(o), "https:") {
			usual = ":443"
		}
		c.Origins = append(c.Origins, strings.TrimSuffix(string(o), usual))
	}
	return c
}

// joinList returns the value of a header that lists all.
func joinList[T ~string](all []T) string {
	if slices.Contains(all, "*") {
		return "*"
	}
	texts := make([]string, len(all))
	for i, one := range all {
		texts[i] = string(one)
	}
	return strings.Join(texts, ", ")
}

package gateway

import (
	"cmp"
	"crypto/tls"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"skein.dev/skein/ingress/route"
)

// listener is a listener of a Gateway or a ListenerSet.
type listener struct {
	spec   gatewayv1.Listener
	out    *route.Listener // without a protocol if that is not known
	kinds  []string        // of routes that may attach
	routes map[types.UID]bool

	refused    *fault // it is not accepted
	conflict   *fault // with another listener
	unresolved *fault
	unusable   *fault // it is accepted, but has no certificate
}

func (l *listener) isAccepted() bool { return l.refused == nil && l.conflict == nil }

func (l *listener) isServed() bool { return l.isAccepted() && l.unusable == nil }

// addListeners gives a parent its listeners. Of those that cannot be told apart none is served,
// unless one is of an earlier parent (GEP-1713).
func (t *translator) addListeners(p *parent, specs []gatewayv1.Listener) {
	for _, spec := range specs {
		p.listeners = append(p.listeners, t.readListener(p, spec))
	}
	var rivals []*listener // those that no earlier parent is in the way of
	for _, l := range p.listeners {
		if l.out.Protocol == "" {
			continue
		}
		if l.conflict = findConflict(l, p.gateway.claims); l.conflict == nil {
			rivals = append(rivals, l)
		}
	}
	for _, l := range rivals {
		l.conflict = findConflict(l, rivals)
		l.out.Closed = !l.isServed()
		// One that is closed keeps its clients from a listener with a wildcard, which may ask less of them.
		if !slices.ContainsFunc(rivals, l.differsInProtocol) {
			p.gateway.claims = append(p.gateway.claims, l)
		}
	}
}

func (l *listener) sharesPort(other *listener) bool {
	return other != l && other.out.Protocol != "" && other.spec.Port == l.spec.Port && (other.out.Protocol == route.UDP) == (l.out.Protocol == route.UDP)
}

// differsInProtocol reports whether two listeners want one port for what cannot share it.
func (l *listener) differsInProtocol(other *listener) bool {
	a, b := l.out.Protocol, other.out.Protocol
	return l.sharesPort(other) && a != b && (!a.HasTLS() || !b.HasTLS())
}

func findConflict(l *listener, others []*listener) *fault {
	if i := slices.IndexFunc(others, l.differsInProtocol); i >= 0 {
		return newFault(gatewayv1.ListenerReasonProtocolConflict, "another listener uses port %d for %s", l.spec.Port, others[i].spec.Protocol)
	}
	if slices.ContainsFunc(others, func(o *listener) bool { return l.sharesPort(o) && o.out.Hostname == l.out.Hostname }) {
		return newFault(gatewayv1.ListenerReasonHostnameConflict, "another listener uses port %d for the same hostname", l.spec.Port)
	}
	return nil
}

func (t *translator) readListener(p *parent, spec gatewayv1.Listener) *listener {
	l := &listener{spec: spec, routes: map[types.UID]bool{}, out: &route.Listener{Table: route.NewListenerTable()}}
	switch spec.Protocol {
	case gatewayv1.HTTPProtocolType, gatewayv1.HTTPSProtocolType:
		l.kinds, l.out.Hostname = []string{kindHTTPRoute, kindGRPCRoute}, valueOr(spec.Hostname, "")
	case gatewayv1.TLSProtocolType:
		l.kinds, l.out.Hostname = []string{kindTLSRoute}, valueOr(spec.Hostname, "")
	case gatewayv1.TCPProtocolType:
		l.kinds = []string{kindTCPRoute}
	case gatewayv1.UDPProtocolType:
		l.kinds = []string{kindUDPRoute}
	default:
		l.refused = newFault(gatewayv1.ListenerReasonUnsupportedProtocol, "protocol %s is not supported: use HTTP, HTTPS, TLS, TCP or UDP", spec.Protocol)
		return l
	}
	l.out.Protocol = route.Protocol(spec.Protocol)
	if l.out.Protocol == route.TLS && spec.TLS != nil && valueOr(spec.TLS.Mode, "") == string(gatewayv1.TLSModePassthrough) {
		l.out.Protocol = route.Passthrough
	}
	l.restrictKinds()
	if l.out.Protocol == route.HTTPS || l.out.Protocol == route.TLS {
		t.readCertificates(l, p.referrer)
	}
	if l.out.Protocol == route.HTTPS {
		t.readClientAuth(l, p.gateway)
	}
	return l
}

// restrictKinds leaves those kinds of routes that the listener names, if it names any.
func (l *listener) restrictKinds() {
	if l.spec.AllowedRoutes == nil || len(l.spec.AllowedRoutes.Kinds) == 0 {
		return
	}
	possible := l.kinds
	l.kinds = nil
	for _, k := range l.spec.AllowedRoutes.Kinds {
		if valueOr(k.Group, gatewayv1.GroupName) != gatewayv1.GroupName || !slices.Contains(possible, string(k.Kind)) {
			l.unresolved = newFault(gatewayv1.ListenerReasonInvalidRouteKinds, "protocol %s supports %s, not %s", l.spec.Protocol, strings.Join(possible, " and "), k.Kind)
		} else if !slices.Contains(l.kinds, string(k.Kind)) {
			l.kinds = append(l.kinds, string(k.Kind))
		}
	}
}

func (t *translator) readCertificates(l *listener, from referrer) {
	config := cmp.Or(l.spec.TLS, &gatewayv1.ListenerTLSConfig{})
	if len(config.Options) > 0 { // they may ask for more safety than there is
		l.refused = newFault(gatewayv1.ListenerReasonUnsupportedValue, "%s does not support tls.options", Controller)
	}
	var first *fault
	for _, ref := range config.CertificateRefs {
		cert, f := t.readCertificate(from, ref, string(gatewayv1.ListenerReasonInvalidCertificateRef))
		if first = cmp.Or(first, f); f == nil {
			l.out.Certificates = append(l.out.Certificates, *cert)
		}
	}
	if len(l.out.Certificates) == 0 {
		first = cmp.Or(first, newFault(gatewayv1.ListenerReasonInvalidCertificateRef, "it has no certificateRefs"))
		l.unusable = asInvalid(first)
	}
	l.unresolved = cmp.Or(first, l.unresolved)
}

// readClientAuth has a listener ask clients for certificates if its Gateway wants that (GEP-91).
func (t *translator) readClientAuth(l *listener, g *gateway) {
	if g.obj.Spec.TLS == nil || g.obj.Spec.TLS.Frontend == nil {
		return
	}
	front := g.obj.Spec.TLS.Frontend
	validation := front.Default.Validation
	if i := slices.IndexFunc(front.PerPort, func(c gatewayv1.TLSPortConfig) bool { return c.Port == l.spec.Port }); i >= 0 {
		validation = front.PerPort[i].TLS.Validation
	}
	if validation == nil {
		return
	}
	var refs []reference
	for _, r := range validation.CACertificateRefs {
		refs = append(refs, reference{string(r.Group), string(r.Kind), types.NamespacedName{Namespace: valueOr(r.Namespace, g.obj.Namespace), Name: string(r.Name)}})
	}
	a := t.readAuthorities(g.own.referrer, refs, string(gatewayv1.ListenerReasonInvalidCACertificateKind))
	l.unresolved = cmp.Or(a.unresolved, l.unresolved)
	if a.pool == nil {
		l.refused = newFault(gatewayv1.ListenerReasonNoValidCACertificate, "clients cannot be verified: none of the caCertificateRefs contains a certificate")
	}
	l.out.ClientCAs, l.out.ClientAuth = a.pool, tls.RequireAndVerifyClientCert
	if validation.Mode == gatewayv1.AllowInsecureFallback {
		l.out.ClientAuth = tls.RequestClientCert
	}
}

func groupByPort(all []*listener) (out []*route.Port) {
	for _, l := range all {
		i := slices.IndexFunc(out, func(p *route.Port) bool {
			return p.Number == int(l.spec.Port) && (p.Protocol() == route.UDP) == (l.out.Protocol == route.UDP)
		})
		if i < 0 {
			i, out = len(out), append(out, &route.Port{Number: int(l.spec.Port)})
		}
		out[i].Listeners = append(out[i].Listeners, l.out)
	}
	return out
}

// summarizeListeners returns faults of a parent: that some of its listeners are not accepted, that
// none is served, and that some have references which do not resolve.
func summarizeListeners(all []*listener) (refused, unserved, unresolved *fault) {
	list := func(keep func(*listener) bool) string {
		var names []string
		for _, l := range all {
			if keep(l) {
				names = append(names, string(l.spec.Name))
			}
		}
		return strings.Join(names, ", ")
	}
	if names := list(func(l *listener) bool { return !l.isAccepted() }); names != "" {
		refused = newFault(gatewayv1.GatewayReasonListenersNotValid, "these listeners are not accepted: %s", names)
	}
	if list((*listener).isServed) == "" {
		unserved = newFault(gatewayv1.GatewayReasonListenersNotValid, "none of its listeners can be served")
	}
	if names := list(func(l *listener) bool { return l.unresolved != nil }); names != "" {
		unresolved = newFault(gatewayv1.GatewayReasonListenersNotResolved, "these listeners have unresolved references: %s", names)
	}
	return refused, unserved, unresolved
}

// describeListeners returns the status of a parent's listeners, and takes over the conditions of
// before. unserved is why the Gateway is not programmed.
func (t *translator) describeListeners(p *parent, obj metav1.Object, before []gatewayv1.ListenerStatus, unserved *fault) (out []gatewayv1.ListenerStatus) {
	if unserved != nil {
		unserved = newFault(gatewayv1.ListenerReasonPending, "the Gateway is not programmed: %s", unserved.message)
	}
	for _, l := range p.listeners {
		s := gatewayv1.ListenerStatus{Name: l.spec.Name, AttachedRoutes: int32(len(l.routes)), SupportedKinds: []gatewayv1.RouteGroupKind{}}
		if i := slices.IndexFunc(before, func(b gatewayv1.ListenerStatus) bool { return b.Name == s.Name }); i >= 0 {
			s.Conditions = before[i].Conditions
		}
		for _, kind := range l.kinds {
			s.SupportedKinds = append(s.SupportedKinds, gatewayv1.RouteGroupKind{Group: new(gatewayv1.Group(gatewayv1.GroupName)), Kind: gatewayv1.Kind(kind)})
		}
		c := t.editConditions(&s.Conditions, obj)
		c.set(accepted, cmp.Or(l.conflict, l.refused))
		c.set(programmed, cmp.Or(l.conflict, asInvalid(l.refused), l.unusable, unserved))
		c.set(resolvedRefs, l.unresolved)
		c.warn(string(gatewayv1.ListenerConditionConflicted), l.conflict)
		c.warn(string(gatewayv1.ListenerConditionOverlappingTLSConfig), findOverlap(l, p.gateway.claims))
		out = append(out, s)
	}
	return out
}

// findOverlap warns of listeners between which browsers may carry a connection over (GEP-3567).
func findOverlap(l *listener, others []*listener) *fault {
	if l.out.Protocol.HasTLS() && l.conflict == nil && slices.ContainsFunc(others, func(o *listener) bool {
		return l.sharesPort(o) && intersect(l.out.Hostname, o.out.Hostname)
	}) {
		return newFault(gatewayv1.ListenerReasonOverlappingHostnames, "its hostname overlaps with another listener's; requests for it on that listener's connections get status 421")
	}
	return nil
}

// intersect reports whether a host matches both names, which may have wildcards or be empty.
func intersect(a, b string) bool { return route.Covers(a, b) || route.Covers(b, a) }

package gateway

import (
	"cmp"
	"slices"

	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"skein.dev/skein/ingress/route"
)

// policyTarget is a Service, or the port of that name.
type policyTarget struct {
	service types.NamespacedName
	port    string
}

// policy is a BackendTLSPolicy (GEP-1897).
type policy struct {
	obj *gatewayv1.BackendTLSPolicy
	tls route.BackendTLS // without a Gateway's certificate
	// rivals are younger policies that want one of its targets.
	rivals []*policy
	// gateways lead to its targets.
	gateways []*gateway

	refused, conflict, unresolved *fault
}

// addPolicy gives a policy those of its targets that no older one has.
func (t *translator) addPolicy(obj *gatewayv1.BackendTLSPolicy) *policy {
	v := obj.Spec.Validation
	p := &policy{obj: obj, tls: route.BackendTLS{ServerName: string(v.Hostname)}}
	for _, name := range v.SubjectAltNames {
		if name.Type == gatewayv1.URISubjectAltNameType {
			p.tls.URIs = append(p.tls.URIs, string(name.URI))
		} else {
			p.tls.Hosts = append(p.tls.Hosts, string(name.Hostname))
		}
	}
	var refs []reference
	for _, r := range v.CACertificateRefs {
		refs = append(refs, reference{string(r.Group), string(r.Kind), types.NamespacedName{Namespace: obj.Namespace, Name: string(r.Name)}})
	}
	a := t.readAuthorities(referrer{"BackendTLSPolicy", obj.Namespace}, refs, string(gatewayv1.BackendTLSPolicyReasonInvalidKind))
	p.tls.Roots, p.unresolved = a.pool, a.unresolved
	p.tls.Key = describeGeneration(obj) + "/" + a.digest
	switch known := valueOr(v.WellKnownCACertificates, ""); {
	case len(obj.Spec.Options) > 0:
		p.refused = newFault(gatewayv1.PolicyReasonInvalid, "%s does not support options", Controller)
	case len(refs) > 0 && a.pool == nil:
		p.refused = newFault(gatewayv1.BackendTLSPolicyReasonNoValidCACertificate, "none of the caCertificateRefs contains a certificate")
	case len(refs) == 0 && known != string(gatewayv1.WellKnownCACertificatesSystem):
		p.refused = newFault(gatewayv1.PolicyReasonInvalid, "wellKnownCACertificates %q is not supported", known)
	}
	for _, ref := range obj.Spec.TargetRefs {
		if ref.Group != "" || ref.Kind != "Service" {
			continue
		}
		target := policyTarget{types.NamespacedName{Namespace: obj.Namespace, Name: string(ref.Name)}, valueOr(ref.SectionName, "")}
		if older := t.policies[target]; older != nil {
			p.conflict = newFault(gatewayv1.PolicyReasonConflicted, "the older policy %s has the same target %s", older.obj.Name, ref.Name)
			older.rivals = append(older.rivals, p)
		} else {
			t.policies[target] = p
		}
	}
	return p
}

// applyPolicy returns how a Gateway speaks to a port of a Service; nil: no policy says. It reports
// false if there is one that cannot be followed: nothing may be sent then.
func (t *translator) applyPolicy(g *gateway, service types.NamespacedName, port string) (_ *route.BackendTLS, usable bool) {
	p := cmp.Or(t.policies[policyTarget{service, port}], t.policies[policyTarget{service, ""}])
	if p == nil {
		return nil, true
	}
	for _, one := range append([]*policy{p}, p.rivals...) {
		if !slices.Contains(one.gateways, g) {
			one.gateways = append(one.gateways, g)
			g.inputs = append(g.inputs, one.tls.Key)
		}
	}
	if p.refused != nil || g.unresolved != nil {
		return nil, false
	}
	out := p.tls
	if out.Certificate = g.client; g.client != nil {
		out.Lent = service.Namespace != g.obj.Namespace
		out.Key += "/" + string(g.obj.UID) + "/" + Digest(string(g.client.Certificate[0]))
	}
	t.plan.TLSKeys[out.Key] = true
	return &out, true
}

// updatePolicy plans the status of a policy: an entry for each Gateway that leads to its targets.
func (t *translator) updatePolicy(p *policy) {
	const most = 16 // as the API has it
	want := p.obj.DeepCopy()
	status := &want.Status.Ancestors
	refTo := func(g *gateway) gatewayv1.ParentReference {
		return gatewayv1.ParentReference{
			Group: new(gatewayv1.Group(gatewayv1.GroupName)), Kind: new(gatewayv1.Kind(kindGateway)),
			Namespace: new(gatewayv1.Namespace(g.obj.Namespace)), Name: gatewayv1.ObjectName(g.obj.Name),
		}
	}
	isOf := func(s gatewayv1.PolicyAncestorStatus, g *gateway) bool {
		return s.ControllerName == Controller && isSameParent(s.AncestorRef)(refTo(g))
	}
	*status = slices.DeleteFunc(*status, func(s gatewayv1.PolicyAncestorStatus) bool {
		return s.ControllerName == Controller && !slices.ContainsFunc(p.gateways, func(g *gateway) bool { return isOf(s, g) })
	})
	var after []*route.Gateway
	for _, g := range p.gateways {
		i := slices.IndexFunc(*status, func(s gatewayv1.PolicyAncestorStatus) bool { return isOf(s, g) })
		if i < 0 && len(*status) >= most {
			continue
		}
		if i < 0 {
			i, *status = len(*status), append(*status, gatewayv1.PolicyAncestorStatus{AncestorRef: refTo(g), ControllerName: Controller})
		}
		c := t.editConditions(&(*status)[i].Conditions, p.obj)
		c.set(accepted, cmp.Or(p.conflict, p.refused))
		c.set(resolvedRefs, p.unresolved)
		after = append(after, g.out)
	}
	t.addUpdate(want, want.Status, p.obj.Status, after...)
}

package gateway

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/cert"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

// referrer is the kind and the namespace of an object that refers to another.
type referrer struct{ kind, namespace string }

// reference is a reference of any form, with its defaults.
type reference struct {
	group, kind string
	types.NamespacedName
}

// checkGrant returns a fault unless the reference stays in its namespace, or a ReferenceGrant
// allows it. It is asked before the object is looked for: a status must not tell what others have.
func (t *translator) checkGrant(from referrer, to reference) *fault {
	if from.namespace == to.Namespace || slices.ContainsFunc(t.grants[to.Namespace], func(g *gatewayv1.ReferenceGrant) bool {
		return slices.Contains(g.Spec.From, gatewayv1.ReferenceGrantFrom{
			Group: gatewayv1.GroupName, Kind: gatewayv1.Kind(from.kind), Namespace: gatewayv1.Namespace(from.namespace),
		}) && slices.ContainsFunc(g.Spec.To, func(x gatewayv1.ReferenceGrantTo) bool {
			return string(x.Group) == to.group && string(x.Kind) == to.kind && valueOr(x.Name, to.Name) == to.Name
		})
	}) {
		return nil
	}
	return newFault(gatewayv1.RouteReasonRefNotPermitted, "no ReferenceGrant in namespace %s lets a %s of namespace %s use %s %s",
		to.Namespace, from.kind, from.namespace, to.kind, to.Name)
}

// readCertificate returns the certificate in a Secret. reason is that of the fault if it has none.
func (t *translator) readCertificate(from referrer, ref gatewayv1.SecretObjectReference, reason string) (*tls.Certificate, *fault) {
	to := reference{valueOr(ref.Group, ""), valueOr(ref.Kind, "Secret"), types.NamespacedName{Namespace: valueOr(ref.Namespace, from.namespace), Name: string(ref.Name)}}
	if to.group != "" || to.kind != "Secret" {
		return nil, newFault(reason, "%s %s of group %q is not a Secret", to.kind, to.Name, to.group)
	}
	if f := t.checkGrant(from, to); f != nil {
		return nil, f
	}
	pair, err := t.Certificate(to.NamespacedName)
	if err != nil {
		return nil, newFault(reason, "Secret %s: %v", to.NamespacedName, err)
	}
	return pair, nil
}

// authorities are the certificates in some ConfigMaps.
type authorities struct {
	pool       *x509.CertPool // nil: there are none
	digest     string
	unresolved *fault // of the first reference that has none
}

const (
	// authoritiesKey is where a ConfigMap has them.
	authoritiesKey = "ca.crt"
	// maxAuthorities bounds the bytes of those that are trusted together. All public ones have half of it.
	maxAuthorities = 512 << 10
)

// bundle has the certificates of one ConfigMap.
type bundle struct {
	certs  []*x509.Certificate
	size   int
	digest string
}

// readBundle parses a ConfigMap once, however many objects name it.
func (t *translator) readBundle(name types.NamespacedName) bundle {
	b, known := t.bundles[name]
	if known {
		return b
	}
	if m := t.ConfigMap(name); m != nil {
		text := m.Data[authoritiesKey]
		b.certs, _ = cert.ParseCertsPEM([]byte(text)) // of one that is damaged, those before it
		b.size, b.digest = len(text), Digest(text)
	}
	t.bundles[name] = b
	return b
}

// readAuthorities reads ConfigMaps. wrongKind is the reason for a reference to anything else.
func (t *translator) readAuthorities(from referrer, refs []reference, wrongKind string) (a authorities) {
	size := 0
	for _, to := range refs {
		f := t.checkGrant(from, to)
		if to.group != "" || to.kind != "ConfigMap" {
			f = newFault(wrongKind, "%s %s of group %q is not a ConfigMap", to.kind, to.Name, to.group)
		}
		if f != nil {
			a.unresolved = cmp.Or(a.unresolved, f)
			continue
		}
		b := t.readBundle(to.NamespacedName)
		if size += b.size; len(b.certs) == 0 || size > maxAuthorities {
			a.unresolved = cmp.Or(a.unresolved, newFault(gatewayv1.ListenerReasonInvalidCACertificateRef,
				"there is no ConfigMap %s with a certificate in its key %s, or the certificates exceed %d bytes in total", to.NamespacedName, authoritiesKey, maxAuthorities))
			continue
		}
		a.pool, a.digest = cmp.Or(a.pool, x509.NewCertPool()), a.digest+b.digest
		for _, c := range b.certs {
			a.pool.AddCert(c)
		}
	}
	return a
}

// allowsNamespace reports whether an object of namespace own lets those of another attach to it.
func (t *translator) allowsNamespace(from string, selector *metav1.LabelSelector, own, other string) bool {
	switch gatewayv1.FromNamespaces(from) {
	case gatewayv1.NamespacesFromAll:
		return true
	case gatewayv1.NamespacesFromSame:
		return own == other
	case gatewayv1.NamespacesFromSelector:
		s, err := metav1.LabelSelectorAsSelector(selector)
		has := t.NamespaceLabels(other)
		return err == nil && has != nil && s.Matches(has)
	default:
		return false
	}
}

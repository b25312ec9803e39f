package route

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"
)

// Verify says which client certificates pass, as nginx's ssl_verify_client does.
type Verify string

// The values of auth-tls-verify-client.
const (
	VerifyOn       Verify = "on"             // only a good one
	VerifyOptional Verify = "optional"       // a good one, or none
	VerifyNoCA     Verify = "optional_no_ca" // any, or none: the pod is told
	VerifyOff      Verify = "off"            // none is asked for
)

// ClientCheck says how the clients of an Ingress prove by a certificate who they are.
type ClientCheck struct {
	// Secret has the authorities in "ca.crt", and may have their lists of revocations in "ca.crl". Empty: the
	// annotations cannot be used, and nobody passes.
	Secret types.NamespacedName
	Verify Verify
	// Depth is how many intermediate authorities a chain may have.
	Depth int
	// Subject must match the certificate's, in the form of RFC 2253; nil: any does.
	Subject *regexp.Regexp
	// ErrorPage is where clients without a good certificate are sent; may be empty.
	ErrorPage string
	// PassCertificate has the pod get all of the certificate.
	PassCertificate bool
}

func listClientCheckAnnotations() []string {
	return []string{"auth-tls-verify-client", "auth-tls-verify-depth", "auth-tls-match-cn", "auth-tls-error-page", "auth-tls-pass-certificate-to-upstream"}
}

// readClientCheck returns nil if the Ingress asks for none.
func (g *guardReader) readClientCheck(waived map[string]bool) *ClientCheck {
	before := len(g.faults)
	text, has := g.readMain("auth-tls-secret", listClientCheckAnnotations())
	if !has {
		return nil
	}
	c := &ClientCheck{
		Secret: nameSecret(g.ingress, text), Verify: VerifyOn, Depth: cmp.Or(g.readNumber("auth-tls-verify-depth", 1), 1),
		PassCertificate: g.readFlag("auth-tls-pass-certificate-to-upstream"),
	}
	if c.Secret.Name == "" || c.Secret.Namespace != g.ingress.Namespace {
		if waived[annotationPrefix+"auth-tls-secret"] {
			return nil
		}
		g.noteFault("auth-tls-secret", "does not refer to a Secret in this namespace")
	}
	if verify, has := g.readText("auth-tls-verify-client"); slices.Contains([]Verify{VerifyOn, VerifyOptional, VerifyNoCA, VerifyOff}, Verify(verify)) {
		c.Verify = Verify(verify)
	} else if has {
		g.noteFault("auth-tls-verify-client", "must be on, off, optional or optional_no_ca")
	}
	if pattern, has := g.readText("auth-tls-match-cn"); has {
		if c.Subject, _ = new(Patterns).Compile(pattern); c.Subject == nil || !strings.HasPrefix(pattern, "CN=") {
			g.noteFault("auth-tls-match-cn", "must be a regular expression that begins with CN=")
		}
	}
	if page := g.readTemplate("auth-tls-error-page"); isAbsolute(page) { // else isUnderstood tells
		c.ErrorPage = page
	}
	if slices.ContainsFunc(g.faults[before:], func(f fault) bool { return !waived[f.key] }) {
		c.Secret = types.NamespacedName{} // for the other Ingresses of its hosts
	}
	return c
}

// hostChecks has the client checks of a host's Ingresses.
type hostChecks struct {
	oldest      *ClientCheck
	byNamespace map[string]*ClientCheck // the oldest of each
	mixed       bool                    // they do not all want a certificate of one Secret's authorities
}

func (t *Table) addClientCheck(host, namespace string, c *ClientCheck) {
	if c == nil || c.Verify == VerifyOff {
		return
	}
	if t.clientChecks[host] == nil {
		t.clientChecks[host] = &hostChecks{oldest: c, byNamespace: map[string]*ClientCheck{}}
	}
	all := t.clientChecks[host]
	all.byNamespace[namespace] = cmp.Or(all.byNamespace[namespace], c)
	all.mixed = all.mixed || c.Secret != all.oldest.Secret || c.Verify == VerifyNoCA
}

// spreadClientChecks gives rules without a check that of their host, for which it holds in ingress-nginx.
func (t *Table) spreadClientChecks() {
	for host, all := range t.clientChecks {
		for _, r := range t.byHost[host] {
			if a := &r.Options.Access; !r.Match.Path.isForChallenge() {
				a.Certificate = cmp.Or(a.Certificate, all.byNamespace[r.Owner.Namespace], all.oldest)
			}
		}
	}
}

// FindClientAuthorities reports whether the clients of a host are asked for a certificate, and returns the Secret
// whose authorities they are told of; empty: they may choose any.
func (t *Table) FindClientAuthorities(host string) (secret types.NamespacedName, asked bool) {
	if len(t.clientChecks) == 0 {
		return secret, false
	}
	known := false
	for name := range t.listNames(host) {
		if name == "" && known { // an Ingress for all hosts is not to make every browser ask its user
			break
		}
		if all := t.clientChecks[name]; all != nil {
			if all.mixed || asked && secret != all.oldest.Secret {
				return types.NamespacedName{}, true
			}
			secret, asked = all.oldest.Secret, true
		}
		rules := t.byHost[name]
		if slices.ContainsFunc(rules, func(r *Rule) bool { return !r.Match.Path.Exact && r.Match.Path.matches("/") }) {
			break // nothing is left to the wildcard
		}
		known = known || len(rules) > 0
	}
	return secret, asked
}

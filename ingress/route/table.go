// Package route decides where an HTTP request goes by the cluster's Ingresses.
//
// Its invariant: equal Ingresses give equal answers, in whatever order they are listed. What an
// older one has claimed a younger one does not take.
package route

import (
	"cmp"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Table leads requests by host and path. It is never changed.
type Table struct {
	byHost map[string][]*Rule // "*.example.com" for all names with one label more, "" for all hosts
	// Certificates are the Secrets with the certificates of hosts, which may have a wildcard.
	Certificates map[string]types.NamespacedName
	secrets      map[string][]types.NamespacedName // by host: those with certificates of its Ingresses
	fallback     *Rule                             // the oldest default backend, for what no other rule matches
}

// Rule leads some of a host's requests to a port of a Service.
type Rule struct {
	// Ingress has the rule.
	Ingress types.NamespacedName
	// Service and Port are where requests go.
	Service types.NamespacedName
	Port    networkingv1.ServiceBackendPort
	Options Options

	path     matcher
	fallback bool // the default backend: after all others
}

// NewTable returns the table of Ingresses.
func NewTable(all []*networkingv1.Ingress) *Table {
	t := &Table{byHost: map[string][]*Rule{}, Certificates: map[string]types.NamespacedName{}, secrets: map[string][]types.NamespacedName{}}
	sorted := slices.SortedFunc(slices.Values(all), func(a, b *networkingv1.Ingress) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
	})
	for _, i := range sorted {
		t.addIngress(i)
	}
	for _, rules := range t.byHost {
		slices.SortStableFunc(rules, compareRules)
	}
	return t
}

func (t *Table) addIngress(i *networkingv1.Ingress) {
	options := readOptions(i)
	add := func(host string, b *networkingv1.IngressBackend, path matcher, fallback bool) {
		if b == nil || b.Service == nil {
			return // a resource as the backend is for controllers that know it
		}
		host = strings.ToLower(host)
		r := &Rule{
			Ingress: types.NamespacedName{Namespace: i.Namespace, Name: i.Name},
			Service: types.NamespacedName{Namespace: i.Namespace, Name: b.Service.Name}, Port: b.Service.Port,
			Options: options, path: path, fallback: fallback,
		}
		if c := &r.Options.Cookie; c.Path == "" { // else two services of a host would take each other's cookie
			c.Path = "/"
			if path.pattern == nil {
				c.Path = cmp.Or(path.text, "/")
			}
		}
		t.byHost[host] = append(t.byHost[host], r)
		if fallback && t.fallback == nil {
			t.fallback = r
		}
	}
	hosts := []string{""}
	for n, r := range i.Spec.Rules {
		if n == 0 {
			hosts = nil
		}
		hosts = append(hosts, r.Host)
		if r.HTTP == nil {
			continue
		}
		for _, p := range r.HTTP.Paths {
			if m, err := newMatcher(p.Path, p.PathType, options.regex); err == nil { // else ListUnserved tells
				add(r.Host, &p.Backend, m, false)
			}
		}
	}
	for _, host := range hosts {
		add(host, i.Spec.DefaultBackend, matcher{}, true)
	}
	for _, tls := range i.Spec.TLS {
		if tls.SecretName == "" {
			continue
		}
		secret := types.NamespacedName{Namespace: i.Namespace, Name: tls.SecretName}
		for _, host := range tls.Hosts {
			host = strings.ToLower(host)
			if _, taken := t.Certificates[host]; !taken {
				t.Certificates[host] = secret
			}
		}
		for _, host := range hosts {
			host = strings.ToLower(host)
			if !slices.Contains(t.secrets[host], secret) {
				t.secrets[host] = append(t.secrets[host], secret)
			}
		}
	}
}

// compareRules orders the rules of a host: the longest path first, of equal ones the exact one
// (KEP-1453).
func compareRules(a, b *Rule) int {
	order := func(is bool) int {
		if is {
			return 1
		}
		return 0
	}
	return cmp.Or(
		cmp.Compare(order(a.fallback), order(b.fallback)),
		cmp.Compare(len(b.path.text), len(a.path.text)),
		cmp.Compare(order(b.path.exact), order(a.path.exact)),
	)
}

// IsEmpty reports whether no request leads anywhere.
func (t *Table) IsEmpty() bool { return len(t.byHost) == 0 }

// Find returns the rule for a request; nil if there is none. The host has no port. No rule is for a
// path with "..": it could leave what an Ingress shows. What no rule of the host itself matches goes
// by those of its wildcard, then by those for all hosts.
func (t *Table) Find(host, path string) *Rule {
	if hasDots(path) {
		return nil
	}
	path = mergeSlashes(path)
	for _, name := range listNames(host) {
		for _, r := range t.byHost[name] {
			if r.path.matches(path) {
				return r
			}
		}
	}
	return t.fallback
}

// FindCertificate returns the Secret whose Ingress lists the host for it.
func (t *Table) FindCertificate(host string) (types.NamespacedName, bool) {
	for _, name := range listNames(host) {
		if secret, ok := t.Certificates[name]; ok {
			return secret, true
		}
	}
	return types.NamespacedName{}, false
}

// ListCertificates returns the Secrets of all Ingresses that lead the host. They may be for
// other hosts: an Ingress need not list for which ones its certificates are.
func (t *Table) ListCertificates(host string) (out []types.NamespacedName) {
	for _, name := range listNames(host) {
		out = append(out, t.secrets[name]...)
	}
	return out
}

// listNames returns the names under which a host may be listed, the closest first.
func listNames(host string) []string {
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	_, parent, _ := strings.Cut(host, ".")
	return []string{host, "*." + parent, ""}
}

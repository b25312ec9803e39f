// Package route decides where a request or a connection goes. Its tables are made of Ingresses, and
// by package gateway of the routes of the Gateway API.
//
// Its invariant: equal objects give equal answers, in whatever order they are listed. What an
// older one has claimed a younger one does not take.
package route

import (
	"iter"
	"net/http"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"
)

// Table leads requests by host, path and headers. Once it is in use it is never changed.
type Table struct {
	byHost  map[string][]*Rule // may have a wildcard; "" for all hosts
	deep    bool               // a wildcard stands for any number of labels, not for one
	guarded map[site]bool      // those that have a rule with a guard

	// The rest is of Ingresses alone.
	certificates map[string]types.NamespacedName   // by host, which may have a wildcard: the Secret listed for it
	secrets      map[string][]types.NamespacedName // by host: those with certificates of its Ingresses
	fallback     *Rule                             // a default backend, for what no other rule matches
	clientChecks map[string]*hostChecks            // by host
	loneCanaries map[types.NamespacedName][]string // by Ingress: the paths that no other one has
	shadowed     map[types.NamespacedName][]string // by Ingress: its guarded paths that an older one has
}

// NewListenerTable returns an empty table for a listener of a Gateway.
func NewListenerTable() *Table {
	return &Table{byHost: map[string][]*Rule{}, deep: true, guarded: map[site]bool{}}
}

// Add adds a rule for a host name, after those that it has.
func (t *Table) Add(hostname string, r *Rule) {
	t.byHost[hostname] = append(t.byHost[hostname], r)
	if !r.Options.Access.isOpen() {
		t.guarded[site{hostname, r.Owner.Namespace}] = true
	}
}

// Sort orders the rules of each host; equal ones stay as they were added.
func (t *Table) Sort(compare func(a, b *Rule) int) {
	for _, rules := range t.byHost {
		slices.SortStableFunc(rules, compare)
	}
}

// IsEmpty reports whether no request leads anywhere.
func (t *Table) IsEmpty() bool { return len(t.byHost) == 0 }

// Find returns the rule for a request; nil if there is none. The host has no port. No rule is for a
// path with "..": it could leave what a rule shows. What no rule of the host itself matches goes
// by those of its wildcards, then by those for all hosts. The rule may be a copy with the guards of another one.
func (t *Table) Find(host string, r *http.Request) *Rule {
	if hasDots(r.URL.Path) {
		return nil
	}
	path := mergeSlashes(r.URL.Path)
	for rule := range t.listRules(host) {
		if rule.Match.matches(r, path) {
			return t.guardReadings(rule, host, r)
		}
		if rule.reserved != nil && rule.reserved.matches(path) {
			break
		}
	}
	return nil
}

// listRules yields the rules that may get a host's requests, in their order.
func (t *Table) listRules(host string) iter.Seq[*Rule] {
	return func(yield func(*Rule) bool) {
		for name := range t.listNames(host) {
			for _, rule := range t.byHost[name] {
				if !yield(rule) {
					return
				}
			}
		}
		if t.fallback != nil {
			yield(t.fallback)
		}
	}
}

// FindStream returns the rule for a connection whose client names the host, or none; nil if there
// is no rule.
func (t *Table) FindStream(host string) *Rule {
	for name := range t.listNames(host) {
		if rules := t.byHost[name]; len(rules) > 0 {
			return rules[0]
		}
	}
	return nil
}

// FindCertificate returns the Secret whose Ingress lists the host for it.
func (t *Table) FindCertificate(host string) (types.NamespacedName, bool) {
	for name := range t.listNames(host) {
		if secret, ok := t.certificates[name]; ok {
			return secret, true
		}
	}
	return types.NamespacedName{}, false
}

// ListCertificates returns the Secrets of all Ingresses that lead the host. They may be for
// other hosts: an Ingress need not list for which ones its certificates are.
func (t *Table) ListCertificates(host string) (out []types.NamespacedName) {
	for name := range t.listNames(host) {
		out = append(out, t.secrets[name]...)
	}
	return out
}

// ListBackends yields the backends that have a Service, those of mirrors too, and the servers of auth-url. It may repeat some.
func (t *Table) ListBackends() iter.Seq[*Backend] {
	return func(yield func(*Backend) bool) {
		seen := map[*Backend]bool{} // hosts share rules, and these their backends
		for _, rules := range t.byHost {
			for _, r := range rules {
				if seen[&r.Backends[0]] {
					continue
				}
				seen[&r.Backends[0]] = true
				if a := r.Options.Access.Server; a != nil && a.Backend.Host != "" && !yield(&a.Backend) {
					return
				}
				for i := range r.Backends {
					b := &r.Backends[i]
					if b.Service.Name == "" {
						continue
					}
					if !yield(b) || slices.ContainsFunc(b.Filters.Mirrors, func(m Mirror) bool { return !yield(&m.Backend) }) {
						return
					}
				}
			}
		}
	}
}

// ListSecrets returns all that its Ingresses name, for certificates, users and the authorities of clients.
func (t *Table) ListSecrets() map[types.NamespacedName]bool {
	all := map[types.NamespacedName]bool{}
	for _, name := range t.certificates {
		all[name] = true
	}
	for _, names := range t.secrets {
		for _, name := range names {
			all[name] = true
		}
	}
	for _, rules := range t.byHost {
		for _, r := range rules {
			if name := r.Options.Access.Users; name.Name != "" {
				all[name] = true
			}
			if c := r.Options.Access.Certificate; c != nil && c.Secret.Name != "" {
				all[c.Secret] = true
			}
		}
	}
	return all
}

// ListLoneCanaries returns the paths of a canary Ingress that lead nowhere, since no ordinary one of
// its namespace has them, or another canary was first.
func (t *Table) ListLoneCanaries(ingress types.NamespacedName) []string {
	return slices.Sorted(slices.Values(t.loneCanaries[ingress]))
}

// ListShadowed returns the paths of an Ingress with a guard that an older one has too, each with that one's name.
func (t *Table) ListShadowed(ingress types.NamespacedName) []string {
	return slices.Sorted(slices.Values(t.shadowed[ingress]))
}

// maxHost is the length of the longest name (RFC 1035, 2.3.4).
const maxHost = 253

// listNames yields the names under which a host may be listed, the closest first.
func (t *Table) listNames(host string) iter.Seq[string] {
	return func(yield func(string) bool) {
		host := normalizeHost(host)
		if !yield(host) {
			return
		}
		if t.deep { // a client could name a million labels
			host = host[max(0, len(host)-maxHost):]
		}
		for _, parent, more := strings.Cut(host, "."); more; _, parent, more = strings.Cut(parent, ".") {
			if !yield("*." + parent) {
				return
			}
			if !t.deep {
				break
			}
		}
		yield("")
	}
}

func normalizeHost(host string) string { return strings.ToLower(strings.TrimSuffix(host, ".")) }

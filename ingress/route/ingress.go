package route

import (
	"cmp"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// CompareAge orders objects as their claims count: the oldest first, then by namespace and name. Of
// those of different kinds the UID decides.
func CompareAge[T metav1.Object](a, b T) int {
	return cmp.Or(
		a.GetCreationTimestamp().Compare(b.GetCreationTimestamp().Time),
		strings.Compare(a.GetNamespace(), b.GetNamespace()), strings.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetUID(), b.GetUID()),
	)
}

// NewTable returns the table of Ingresses.
func NewTable(all []*networkingv1.Ingress) *Table {
	t := &Table{
		byHost: map[string][]*Rule{}, certificates: map[string]types.NamespacedName{}, secrets: map[string][]types.NamespacedName{},
		loneCanaries: map[types.NamespacedName][]string{}, clientChecks: map[string]*hostChecks{},
		shadowed: map[types.NamespacedName][]string{}, guarded: map[site]bool{},
	}
	sorted := slices.SortedFunc(slices.Values(all), CompareAge)
	ordinary := slices.DeleteFunc(slices.Clone(sorted), func(i *networkingv1.Ingress) bool { return readCanary(i) != nil })
	regex := findRegexHosts(ordinary...)
	for _, i := range ordinary {
		t.addRules(i, regex)
		t.addCertificates(i)
	}
	for _, i := range sorted {
		if c := readCanary(i); c != nil {
			t.addCanary(i, c)
		}
	}
	t.closeHosts(ordinary)
	t.spreadClientChecks()
	t.spreadIdentity()
	t.Sort(compareRules)
	for _, rules := range t.byHost {
		t.noteGuards(rules)
	}
	t.fallback = t.chooseFallback(ordinary)
	return t
}

// chooseFallback returns the oldest default backend whose namespace has no guard on its hosts: under another name,
// clients would get past that. nil: there is none.
func (t *Table) chooseFallback(all []*networkingv1.Ingress) *Rule {
	for _, i := range all {
		if b := i.Spec.DefaultBackend; b == nil || b.Service == nil {
			continue
		}
		hosts := listHosts(i)
		if slices.ContainsFunc(hosts, func(host string) bool { return t.guarded[site{host, i.Namespace}] }) {
			continue
		}
		for _, r := range t.byHost[hosts[0]] {
			if r.fallback && r.Owner.Namespace == i.Namespace && r.Owner.Name == i.Name {
				return r
			}
		}
	}
	return nil
}

// site is what a namespace has on a host.
type site struct{ host, namespace string }

// closeHosts closes all that a namespace has on the hosts of an Ingress which a server-snippet closes: in nginx that
// is for the host, whatever paths the Ingress has.
func (t *Table) closeHosts(all []*networkingv1.Ingress) {
	closed := map[site]string{}
	for _, i := range all {
		if key := findClosingServerSnippet(i); key != "" {
			for _, host := range listHosts(i) {
				closed[site{host, i.Namespace}] = "annotation " + key + " of Ingress " + i.Name + ", which has the same host, is not supported"
			}
		}
	}
	for host, rules := range t.byHost {
		for _, r := range rules {
			if a := &r.Options.Access; !r.Match.Path.isForChallenge() {
				a.Closed = cmp.Or(a.Closed, closed[site{host, r.Owner.Namespace}])
			}
		}
	}
}

// findClosingServerSnippet returns the name of that annotation; empty: there is none.
func findClosingServerSnippet(i *networkingv1.Ingress) string {
	waived := listWaived(i)
	for _, key := range listForeign(i) {
		if strings.Contains(key, "/server-snippet") && !waived[key] && restrictsAccess(key, i.Annotations[key], false) {
			return key
		}
	}
	return ""
}

// noteGuards notes who has guards among the sorted rules of a host, and which of these no request gets to.
func (t *Table) noteGuards(rules []*Rule) {
	first := map[Path]*Rule{}
	for _, r := range rules {
		m := r.Match.Path
		key := Path{Text: m.Text, Exact: m.Exact, partial: m.partial, caseless: m.caseless}
		first[key] = cmp.Or(first[key], r)
		if r.Options.Access.isOpen() {
			continue
		}
		t.guarded[site{r.host, r.Owner.Namespace}] = true
		if older := first[key]; older.Owner != r.Owner && m.written != "" {
			t.shadowed[r.Owner.NamespacedName] = append(t.shadowed[r.Owner.NamespacedName], r.host+m.written+" (Ingress "+older.Owner.String()+")")
		}
	}
}

func (t *Table) addRules(i *networkingv1.Ingress, regex regexHosts) {
	options := readOptions(i)
	filters := Filters{Host: readText(i, "upstream-vhost"), CORS: readCORS(i)}
	add := func(host string, b *networkingv1.IngressBackend, path Path, reserved *Path, fallback bool) {
		if b == nil || b.Service == nil {
			return // a resource as the backend is for controllers that know it
		}
		r := &Rule{
			Owner:    Owner{KindIngress, types.NamespacedName{Namespace: i.Namespace, Name: i.Name}, i.UID},
			Backends: []Backend{{Service: types.NamespacedName{Namespace: i.Namespace, Name: b.Service.Name}, Port: b.Service.Port, Weight: 1, Filters: filters}},
			Match:    Match{Path: path}, Options: options.forPath(i, path), host: strings.ToLower(host), reserved: reserved, fallback: fallback,
		}
		t.Add(r.host, r)
	}
	var patterns, lent Patterns // what others ask for must not use up the room for its own
	for _, r := range i.Spec.Rules {
		if r.HTTP == nil || len(r.HTTP.Paths) == 0 {
			continue
		}
		for _, p := range r.HTTP.Paths {
			own := regex.holdFor(r.Host, i.Namespace)
			m, err := readPath(p, own, &patterns) // ListUnserved tells
			var reserved *Path
			switch {
			case options.Access.isOpen():
			case err != nil:
				reserved = readReserved(p, &patterns)
			case !own && len(regex[strings.ToLower(r.Host)]) > 0:
				reserved = readReserved(p, &lent)
			}
			add(r.Host, &p.Backend, m, reserved, false)
		}
		if options.AppRoot != "" && readCanary(i) == nil { // it is for the host, whatever paths the Ingress has
			add(r.Host, &r.HTTP.Paths[0].Backend, Path{Text: "/", Exact: true}, nil, false)
		}
	}
	for _, host := range listHosts(i) {
		add(host, i.Spec.DefaultBackend, Path{}, nil, true)
		t.addClientCheck(host, i.Namespace, options.Access.Certificate)
	}
}

// maxCandidates bounds the Secrets among which the certificate of a host is looked for that no Ingress lists.
const maxCandidates = 32

func (t *Table) addCertificates(i *networkingv1.Ingress) {
	add := func(all []types.NamespacedName, one types.NamespacedName) []types.NamespacedName {
		if len(all) >= maxCandidates || slices.Contains(all, one) {
			return all
		}
		return append(all, one)
	}
	var secrets []types.NamespacedName
	for _, tls := range i.Spec.TLS {
		if tls.SecretName == "" {
			continue
		}
		secret := types.NamespacedName{Namespace: i.Namespace, Name: tls.SecretName}
		secrets = add(secrets, secret)
		for _, host := range tls.Hosts {
			host = strings.ToLower(host)
			if _, taken := t.certificates[host]; !taken {
				t.certificates[host] = secret
			}
		}
	}
	for _, host := range listHosts(i) {
		if t.secrets[host] == nil {
			t.secrets[host] = slices.Clip(secrets)
			continue
		}
		for _, secret := range secrets {
			t.secrets[host] = add(t.secrets[host], secret)
		}
	}
}

// listHosts returns the hosts of an Ingress's rules; one without rules is for all.
func listHosts(i *networkingv1.Ingress) (out []string) {
	for _, r := range i.Spec.Rules {
		out = append(out, strings.ToLower(r.Host))
	}
	if out == nil {
		return []string{""}
	}
	return out
}

// compareRules orders the rules of a host: the longest path first, of equal ones the exact one
// (KEP-1453), then that of whole parts.
func compareRules(a, b *Rule) int {
	order := func(is bool) int {
		if is {
			return 1
		}
		return 0
	}
	return cmp.Or(
		cmp.Compare(order(a.fallback), order(b.fallback)),
		cmp.Compare(len(b.Match.Path.Text), len(a.Match.Path.Text)),
		cmp.Compare(order(b.Match.Path.Exact), order(a.Match.Path.Exact)),
		cmp.Compare(order(a.Match.Path.partial), order(b.Match.Path.partial)),
	)
}

package route

import (
	"cmp"
	"net/http"
	"strconv"

	networkingv1 "k8s.io/api/networking/v1"
)

// canary is an Ingress that takes some requests from the rules of another one, as ingress-nginx has
// it: a header decides, else a cookie, else the weight.
type canary struct {
	header        Field // without a value or a pattern: "always" and "never" decide
	cookie        string
	weight, total int
}

// The backends of a rule with a canary.
const (
	mainBackend = iota
	canaryBackend
)

// readCanary returns nil if the Ingress is an ordinary one.
func readCanary(i *networkingv1.Ingress) *canary {
	get := func(name string) string { return readText(i, name) }
	if !readFlag(i, "canary", false) {
		return nil
	}
	c := &canary{header: Field{Name: get("canary-by-header"), Value: get("canary-by-header-value")}, cookie: get("canary-by-cookie")}
	if pattern := get("canary-by-header-pattern"); pattern != "" && c.header.Value == "" {
		var err error
		if c.header.Pattern, err = new(Patterns).Compile(pattern); err != nil {
			c.header.Name = ""
		}
	}
	total, _ := strconv.ParseInt(get("canary-weight-total"), 10, 32) // without: 0
	weight, _ := strconv.ParseInt(get("canary-weight"), 10, 32)      // likewise
	c.total = cmp.Or(max(int(total), 0), 100)
	c.weight = min(max(int(weight), 0), c.total)
	return c
}

// chooseBackend returns the backend that a request asks for; false: the weights decide.
func (c *canary) chooseBackend(r *http.Request) (int, bool) {
	if c == nil {
		return 0, false
	}
	var wishes []string
	switch value := r.Header.Get(c.header.Name); {
	case value == "":
	case c.header.Value == "" && c.header.Pattern == nil:
		wishes = append(wishes, value)
	case c.header.matches(value):
		return canaryBackend, true
	}
	if c.cookie != "" {
		if cookie, err := r.Cookie(c.cookie); err == nil {
			wishes = append(wishes, cookie.Value)
		}
	}
	for _, wish := range wishes {
		switch wish {
		case "always":
			return canaryBackend, true
		case "never":
			return mainBackend, true
		}
	}
	return 0, false
}

// addCanary has the rules with the hosts and paths of i share their requests with its backends.
// They must be of its namespace, and keep their own options: a canary opens no door.
func (t *Table) addCanary(i *networkingv1.Ingress, c *canary) {
	alone := &Table{byHost: map[string][]*Rule{}, clientChecks: map[string]*hostChecks{}, guarded: map[site]bool{}}
	alone.addRules(i, nil)
	for host, rules := range alone.byHost {
		for _, own := range rules {
			main := t.findTwin(host, own)
			if main == nil {
				t.loneCanaries[own.Owner.NamespacedName] = append(t.loneCanaries[own.Owner.NamespacedName], host+cmp.Or(own.Match.Path.Text, "/"))
				continue
			}
			second := main.Backends[mainBackend]
			second.Service, second.Port, second.Weight = own.Backends[0].Service, own.Backends[0].Port, c.weight
			main.Backends[mainBackend].Weight = c.total - c.weight
			main.Backends, main.canary = append(main.Backends, second), c
		}
	}
}

// findTwin returns the rule of which own may be the canary; nil: there is none, or it has one.
func (t *Table) findTwin(host string, own *Rule) *Rule {
	for _, r := range t.byHost[host] {
		if r.Owner.Namespace == own.Owner.Namespace && r.fallback == own.fallback && r.canary == nil &&
			r.Match.Path.written == own.Match.Path.written && r.Match.Path.Exact == own.Match.Path.Exact {
			return r
		}
	}
	return nil
}

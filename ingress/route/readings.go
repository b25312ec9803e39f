package route

import (
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"unicode"
)

// guardReadings returns the rule for a request that found matches. Pods read paths more freely than rules do, so
// one that only seems to miss a guard of the same namespace has to pass it all the same. nil: there are several
// different guards to pass.
func (t *Table) guardReadings(found *Rule, host string, r *http.Request) *Rule {
	guarded := false
	for name := range t.listNames(host) {
		guarded = guarded || t.guarded[site{name, found.Owner.Namespace}]
	}
	if !guarded {
		return found
	}
	out := found
	for _, path := range listReadings(r.URL) {
		folded := strings.ToLower(strings.ToUpper(path)) // as Java and .NET compare: "ſ" is "s"
		for rule := range t.listRules(host) {
			if rule == found && rule.Match.Path.matches(path) {
				break
			}
			switch {
			case rule == found, rule.Owner.Namespace != found.Owner.Namespace, rule.Options.Access.isOpen(), !rule.Match.matchesBesidesPath(r):
			case !rule.Match.Path.resembles(folded) && (rule.reserved == nil || !rule.reserved.resembles(folded)):
			case out.Options.Access.isOpen():
				out = found.withGuardsOf(rule)
			case !reflect.DeepEqual(&out.Options.Access, &rule.Options.Access):
				return nil
			}
		}
	}
	return out
}

// withGuardsOf returns a copy of an open rule that lets in only whom another one does.
func (r *Rule) withGuardsOf(guard *Rule) *Rule {
	out, from := new(*r), &guard.Options
	out.Owner, out.host, out.Options.Access = guard.Owner, guard.host, from.Access // rate limits count by the owner
	out.Options.ForceHTTPS, out.Options.PreferHTTPS = r.Options.ForceHTTPS || from.ForceHTTPS, r.Options.PreferHTTPS || from.PreferHTTPS
	return out
}

// resembles is like matches, but minds neither the case nor a final slash, as Express and ASP.NET do not.
func (m Path) resembles(path string) bool {
	if m.caseless = true; m.Exact {
		m.Text = strings.TrimSuffix(m.Text, "/")
	}
	short, cut := strings.CutSuffix(path, "/")
	return m.matches(path) || cut && m.matches(short)
}

// listReadings returns the paths that common servers make of a request's.
func listReadings(u *url.URL) []string {
	all := []string{mergeSlashes(u.Path)}
	add := func(path string) {
		if path = cleanParts(path); !slices.Contains(all, path) {
			all = append(all, path)
		}
	}
	add(u.Path)
	if end := strings.IndexAny(u.Path, ";?#\x00"); end >= 0 { // some end the path there, or a proxy in the pod decodes it
		add(u.Path[:end])
	}
	if strings.Contains(u.RawPath, ";") { // Tomcat decodes only after it has dropped parameters, which may have %2F
		if path, err := url.PathUnescape(cleanParts(u.RawPath)); err == nil {
			add(path)
		}
	}
	if strings.HasPrefix(u.Path, "//") { // parsers of URLs take the first part for a host
		_, path, _ := strings.Cut(strings.TrimLeft(u.Path, "/"), "/")
		add("/" + path)
	}
	return all
}

// cleanParts drops from each part of a path what servers of Java or on Windows do: parameters, spaces around it
// and final dots. A backslash ends a part, too.
func cleanParts(path string) string {
	parts := strings.Split(strings.ReplaceAll(path, `\`, "/"), "/")
	for n, part := range parts {
		parts[n] = strings.TrimRightFunc(trimPart(part), func(r rune) bool { return r == '.' || isBlank(r) })
	}
	return mergeSlashes(strings.Join(parts, "/"))
}

func trimPart(part string) string {
	if end := strings.IndexAny(part, ";\x00"); end >= 0 {
		part = part[:end]
	}
	return strings.TrimFunc(part, isBlank)
}

// isBlank is true also of a byte that is no UTF-8, such as the space 0xA0 of Latin-1.
func isBlank(r rune) bool {
	return unicode.IsSpace(r) || unicode.IsControl(r) || r == '\uFEFF' || r == unicode.ReplacementChar
}

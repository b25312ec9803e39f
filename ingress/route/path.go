package route

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
)

// Path matches paths. The zero value matches all.
type Path struct {
	// Text is a prefix of whole parts, without a slash at its end, or with Exact the whole path.
	Text  string
	Exact bool
	// Pattern matches in place of Text, which then only orders.
	Pattern *regexp.Regexp

	partial  bool   // Text may end within a part
	caseless bool   // and may have any case
	written  string // as an Ingress has it
}

// readPath reads the path of an Ingress. What is left to the implementation is a prefix of characters, as in
// ingress-nginx, also in the form /path/* that tutorials print. With regex all but exact paths are regular
// expressions, and none minds the case. With an error the path is taken literally.
func readPath(p networkingv1.HTTPIngressPath, regex bool, patterns *Patterns) (m Path, err error) {
	m = Path{Text: p.Path, caseless: regex, written: p.Path}
	free := p.PathType == nil || *p.PathType == networkingv1.PathTypeImplementationSpecific
	switch {
	case !free && *p.PathType == networkingv1.PathTypeExact:
		m.Exact = true
		return m, nil
	case regex && regexp.QuoteMeta(p.Path) != p.Path:
		if m.Pattern, err = patterns.Compile("^(?i:" + p.Path + ")"); err == nil {
			return m, nil
		}
	case free:
		m.Text = strings.TrimSuffix(m.Text, "*")
	}
	text, whole := strings.CutSuffix(m.Text, "/")
	m.Text, m.partial = text, (free || regex) && !whole && text != ""
	return m, err
}

func (m Path) matches(path string) bool {
	if m.Pattern != nil {
		return m.Pattern.MatchString(path)
	}
	if len(path) < len(m.Text) {
		return false
	}
	start, rest := path[:len(m.Text)], path[len(m.Text):]
	if start != m.Text && (!m.caseless || !strings.EqualFold(start, m.Text)) {
		return false
	}
	return rest == "" || !m.Exact && (m.partial || rest[0] == '/' || m.Text == "")
}

// isForChallenge reports whether an authority of ACME asks here for the proof that a host is one's own. It
// comes without TLS and without a login.
func (m Path) isForChallenge() bool {
	return strings.HasPrefix(m.written, "/.well-known/acme-challenge")
}

// regexHosts has the hosts whose paths are regular expressions, each with the namespaces that ask for that.
type regexHosts map[string]map[string]bool

// findRegexHosts follows ingress-nginx: use-regex, or a rewrite-target that changes a path, holds for all
// Ingresses of a host.
func findRegexHosts(all ...*networkingv1.Ingress) regexHosts {
	found := regexHosts{}
	for _, i := range all {
		asks := func(p networkingv1.HTTPIngressPath) bool {
			return readFlag(i, "use-regex", false) || readRewrite(i, p.Path) != ""
		}
		for _, r := range i.Spec.Rules {
			if host := strings.ToLower(r.Host); r.HTTP != nil && slices.ContainsFunc(r.HTTP.Paths, asks) {
				if found[host] == nil {
					found[host] = map[string]bool{}
				}
				found[host][i.Namespace] = true
			}
		}
	}
	return found
}

// holdFor reports whether the paths of a namespace are regular expressions. Another namespace does not make them
// so: they would lead other requests to its pods, and might not match their own text.
func (all regexHosts) holdFor(host, namespace string) bool {
	return all[strings.ToLower(host)][namespace]
}

// readReserved returns what a guard's path would match in ingress-nginx, on a host with regular expressions. Of an
// expression that cannot be used that is all which begins with its plain text.
func readReserved(p networkingv1.HTTPIngressPath, patterns *Patterns) *Path {
	m, err := readPath(p, true, patterns)
	if err == nil {
		return &m
	}
	end := strings.IndexAny(p.Path, `\.+*?()|[]{}^$`) // else it would not have been compiled
	if strings.Contains(p.Path, "|/") {
		end = 0
	} else if strings.IndexByte("*?{", p.Path[end]) >= 0 { // the character before it may be missing
		end--
	}
	return &Path{Text: p.Path[:max(end, 0)], partial: true, caseless: true}
}

// readRewrite returns the rewrite-target for a path; empty: requests keep theirs.
func readRewrite(i *networkingv1.Ingress, path string) string {
	if to := readText(i, "rewrite-target"); to != cmp.Or(path, "/") {
		return to
	}
	return ""
}

// hasDots reports whether a path has a part "." or "..". Clients resolve them before they ask; a
// pod that does it later would answer for another path than the one that was looked up. Servers on
// Windows end a part also at a backslash, and those of Java leave out spaces, and what follows ";" in it.
func hasDots(path string) bool {
	for part := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' || r == '\\' }) {
		if part = trimPart(part); part == "." || part == ".." {
			return true
		}
	}
	return false
}

// mergeSlashes makes one of several slashes in a row, as most servers do before they choose what
// answers.
func mergeSlashes(path string) string {
	for strings.Contains(path, "//") {
		path = strings.ReplaceAll(path, "//", "/")
	}
	return path
}

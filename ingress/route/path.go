package route

import (
	"regexp"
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

	written string // as an Ingress has it
}

// readPath reads the path of an Ingress. What is left to the implementation is a prefix, also
// in the form /path/* that tutorials print. Where an annotation says so it is a regular
// expression; then a prefix with groups is one, too, as in manifests from before ingress-nginx
// refused that.
func readPath(path string, kind *networkingv1.PathType, regex bool, patterns *Patterns) (Path, error) {
	free := kind == nil || *kind == networkingv1.PathTypeImplementationSpecific
	switch {
	case !free && *kind == networkingv1.PathTypeExact:
		return Path{Text: path, Exact: true}, nil
	case regex && (free || strings.ContainsAny(path, `()[]|*+?^$\`)):
		re, err := patterns.Compile("^(?i:" + path + ")")
		if err != nil {
			return Path{}, err
		}
		return Path{Text: path, Pattern: re}, nil
	case free:
		path = strings.TrimSuffix(path, "*")
	}
	return Path{Text: strings.TrimSuffix(path, "/")}, nil
}

func (m Path) matches(path string) bool {
	switch {
	case m.Pattern != nil:
		return m.Pattern.MatchString(path)
	case m.Exact:
		return path == m.Text
	}
	rest, ok := strings.CutPrefix(path, m.Text)
	return ok && (rest == "" || rest[0] == '/' || m.Text == "")
}

// hasDots reports whether a path has a part "." or "..". Clients resolve them before they ask; a
// pod that does it later would answer for another path than the one that was looked up.
func hasDots(path string) bool {
	for part := range strings.SplitSeq(path, "/") {
		if part == "." || part == ".." {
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

// numbered is a group of a regular expression in the path to rewrite to.
var numbered = regexp.MustCompile(`\$(\d+)`)

// RewritePath returns the path under which the backend is asked.
func (r *Rule) RewritePath(path string) string {
	to := r.Options.rewrite
	if to == "" {
		return path
	}
	if r.Match.Path.Pattern == nil {
		return numbered.ReplaceAllString(to, "")
	}
	path = mergeSlashes(path)
	to = numbered.ReplaceAllString(to, "$${$1}") // or $1x would be a group named 1x
	return string(r.Match.Path.Pattern.ExpandString(nil, to, path, r.Match.Path.Pattern.FindStringSubmatchIndex(path)))
}

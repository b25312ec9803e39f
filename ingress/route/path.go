package route

import (
	"fmt"
	"regexp"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
)

// matcher matches paths. The zero value matches all.
type matcher struct {
	text    string // without a slash at its end
	exact   bool
	pattern *regexp.Regexp // in place of text, which then only orders
}

// newMatcher returns the matcher of a path. What is left to the implementation is a prefix, also
// in the form /path/* that tutorials print. Where an annotation says so it is a regular
// expression; then a prefix with groups is one, too, as in manifests from before ingress-nginx
// refused that.
func newMatcher(path string, kind *networkingv1.PathType, regex bool) (matcher, error) {
	free := kind == nil || *kind == networkingv1.PathTypeImplementationSpecific
	switch {
	case !free && *kind == networkingv1.PathTypeExact:
		return matcher{text: path, exact: true}, nil
	case regex && (free || strings.ContainsAny(path, `()[]|*+?^$\`)):
		re, err := regexp.Compile("^(?i:" + path + ")")
		if err != nil {
			return matcher{}, fmt.Errorf("is no regular expression of Go's: %w", err)
		}
		return matcher{text: path, pattern: re}, nil
	case free:
		path = strings.TrimSuffix(path, "*")
	}
	return matcher{text: strings.TrimSuffix(path, "/")}, nil
}

func (m matcher) matches(path string) bool {
	switch {
	case m.pattern != nil:
		return m.pattern.MatchString(path)
	case m.exact:
		return path == m.text
	}
	rest, ok := strings.CutPrefix(path, m.text)
	return ok && (rest == "" || rest[0] == '/' || m.text == "")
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
	if r.path.pattern == nil {
		return numbered.ReplaceAllString(to, "")
	}
	path = mergeSlashes(path)
	to = numbered.ReplaceAllString(to, "$${$1}") // or $1x would be a group named 1x
	return string(r.path.pattern.ExpandString(nil, to, path, r.path.pattern.FindStringSubmatchIndex(path)))
}

package route

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
)

// Match says which requests a rule is for: those that meet all of it. The zero value matches all.
type Match struct {
	Path Path
	// Method is empty for all methods.
	Method string
	// Headers have names in the form of [http.CanonicalHeaderKey]. The values of a header that is
	// repeated are joined by commas; of a repeated parameter the first counts.
	Headers, Query []Field
}

// Field matches a header or a query parameter.
type Field struct {
	Name, Value string
	Pattern     *regexp.Regexp // in place of Value
}

// matches reports whether a request, whose path is given without repeated slashes, meets m.
func (m *Match) matches(r *http.Request, path string) bool {
	return m.Path.matches(path) && m.matchesBesidesPath(r)
}

func (m *Match) matchesBesidesPath(r *http.Request) bool {
	if m.Method != "" && m.Method != r.Method {
		return false
	}
	for _, f := range m.Headers {
		values := r.Header[f.Name]
		if f.Name == "Host" { // the server has taken it out
			values = []string{r.Host}
		}
		if len(values) == 0 || !f.matches(strings.Join(values, ",")) {
			return false
		}
	}
	for _, f := range m.Query {
		if value, has := findParameter(r.URL.RawQuery, f.Name); !has || !f.matches(value) {
			return false
		}
	}
	return true
}

// findParameter returns the first value with that name. Unlike [url.ParseQuery] it passes over none
// for having ";" or a bare "%": the pod gets these, too.
func findParameter(query, name string) (string, bool) {
	unescape := func(text string) string {
		if plain, err := url.QueryUnescape(text); err == nil {
			return plain
		}
		return text
	}
	for pair := range strings.SplitSeq(query, "&") {
		if key, value, _ := strings.Cut(pair, "="); unescape(key) == name {
			return unescape(value), true
		}
	}
	return "", false
}

func (f Field) matches(value string) bool {
	if f.Pattern != nil {
		return f.Pattern.MatchString(value)
	}
	return value == f.Value
}

package route

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"strings"
)

// escapeBytes writes the bytes of text for which must is true as %XX.
func escapeBytes(text string, must func(byte) bool) string {
	var out []byte
	for i := range len(text) {
		switch c := text[i]; {
		case must(c):
			if out == nil {
				out = []byte(text[:i])
			}
			out = fmt.Appendf(out, "%%%02X", c)
		case out != nil:
			out = append(out, c)
		}
	}
	if out == nil {
		return text
	}
	return string(out)
}

// escapeURL escapes what no URL may have, and the bytes of also.
func escapeURL(text, also string) string {
	return escapeBytes(text, func(c byte) bool {
		return c <= ' ' || c > '~' || strings.IndexByte("\"#<>\\^`{|}", c) >= 0 || strings.IndexByte(also, c) >= 0
	})
}

// rawPath returns a path as the client wrote it. [url.URL.EscapedPath] escapes all anew, and so makes
// a slash of %2F, if there is one byte that it does not like.
func rawPath(u *url.URL) string {
	if u.RawPath != "" {
		return u.RawPath
	}
	return cmp.Or(u.EscapedPath(), "/")
}

// newTarget returns the URL that package http sends as this path and query. It escapes only what some
// pods would take for the end of the path or for a slash, where the rules have seen neither.
func newTarget(path, query string) *url.URL {
	path = escapeBytes(path, func(c byte) bool { return c <= ' ' || c == '#' || c == '?' || c == '\\' })
	u := &url.URL{Path: path, RawPath: escapeURL(path, ""), RawQuery: strings.ReplaceAll(query, " ", "%20")} // HTTP/2 lets spaces in
	if plain, err := url.PathUnescape(path); err == nil {
		u.Path = plain
	}
	if u.RawPath != path && !strings.HasPrefix(path, "//") { // which would be sent as the name of a host
		u.Opaque = path
	}
	return u
}

// newExpandedTarget is like newTarget for what variables have made; nil: the path has "..".
func newExpandedTarget(path, query string) *url.URL {
	to := newTarget("/"+strings.TrimPrefix(path, "/"), query)
	if hasDots(to.Path) {
		return nil
	}
	return to
}

// FindTarget returns the path and query by which a backend of the rule is asked; nil: the rewritten path
// has "..", and could leave what the rule shows.
func (r *Rule) FindTarget(v Visit, b *Backend) *url.URL {
	from := v.Request.URL
	if r.Options.rewrite != "" {
		return newExpandedTarget(r.rewriteTarget(v))
	}
	to := newTarget(rawPath(from), from.RawQuery)
	to.ForceQuery = from.ForceQuery
	if edit := b.Filters.Path; edit != nil {
		to.Opaque = ""
		edit.Apply(to, r.Match.Path)
	}
	return to
}

// rewriteTarget does what nginx's "rewrite" does: the client's query follows that of the target, unless
// this ends with "?".
func (r *Rule) rewriteTarget(v Visit) (path, query string) {
	to, dropsQuery := strings.CutSuffix(r.Options.rewrite, "?")
	path, query, _ = strings.Cut(to, "?")
	path, query = r.Expand(path, v), r.expandVariables(query, v, "%?&+;")
	if own := v.Request.URL.RawQuery; own != "" && !dropsQuery {
		query = strings.TrimPrefix(query+"&", "&") + own
	}
	return path, query
}

// FindRedirect returns where an Ingress sends the client, and with which status; 0: nowhere.
func (r *Rule) FindRedirect(v Visit) (to string, code int) {
	switch o := &r.Options; {
	case o.Access.Closed != "":
	case o.AppRoot != "" && mergeSlashes(v.Request.URL.Path) == "/":
		return r.Expand(o.AppRoot, v), http.StatusFound
	case o.Redirect != "":
		return r.Expand(o.Redirect, v), o.RedirectCode
	case isAbsolute(o.rewrite):
		to, query := r.rewriteTarget(v)
		if query != "" {
			to += "?" + query
		}
		return to, http.StatusFound
	}
	return "", 0
}

// isAbsolute reports whether the value of an annotation is a URL with a host.
func isAbsolute(text string) bool {
	return strings.HasPrefix(text, "http://") || strings.HasPrefix(text, "https://") || strings.HasPrefix(text, "$scheme://")
}

package route

import (
	"cmp"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

// Filters are what is done to a request and its answer. The zero value does nothing.
type Filters struct {
	// Request and Response are carried out in order.
	Request, Response []HeaderEdit
	// Host is the name by which the backend is asked; empty: the client's.
	Host string
	// Path is the path by which the backend is asked; nil: the client's.
	Path *PathEdit
	// Redirect answers in place of the backend; may be nil.
	Redirect *Redirect
	// Mirrors get copies of requests.
	Mirrors []Mirror
	CORS    CORS
}

// HeaderEdit changes one header.
type HeaderEdit struct {
	Name string
	// Replace removes the values that the header has; Values are added.
	Replace bool
	Values  []string
}

// EditHeader carries out the edits on h.
func EditHeader(h http.Header, edits []HeaderEdit) {
	for _, e := range edits {
		if e.Replace {
			h.Del(e.Name)
		}
		for _, v := range e.Values {
			h.Add(e.Name, v)
		}
	}
}

// PathEdit replaces a path, or its beginning.
type PathEdit struct {
	// With is the replacement, escaped as in a URL.
	With string
	// PrefixOnly replaces only what the rule's prefix has matched.
	PrefixOnly bool
}

// Apply changes the path of u, which m has matched. What it keeps stays escaped as the client had it.
func (e *PathEdit) Apply(u *url.URL, m Path) {
	path := e.With
	if e.PrefixOnly {
		rest, ok := strings.CutPrefix(mergeSlashes(escapeURL(rawPath(u), "")), m.Text)
		if !ok || rest != "" && rest[0] != '/' { // the client has escaped some of the prefix
			rest = (&url.URL{Path: strings.TrimPrefix(mergeSlashes(u.Path), m.Text)}).EscapedPath()
		}
		path = strings.TrimSuffix(e.With, "/") + rest
	}
	if !strings.HasPrefix(path, "/") {
		path = "/" + path
	}
	u.Path, u.RawPath = path, ""
	if plain, err := url.PathUnescape(path); err == nil {
		u.Path, u.RawPath = plain, path
	}
}

// Redirect sends clients elsewhere. What is not set stays as the request has it.
type Redirect struct {
	Scheme, Host string
	// Port is by default that of Scheme, if this is set.
	Port int
	Path *PathEdit
	Code int
}

// Locate returns the Location for a request that m has matched. from is the request's URL with its
// scheme and host, but no port; port is the listener's.
func (r *Redirect) Locate(from url.URL, port int, m Path) string {
	usual := map[string]int{"http": 80, "https": 443}
	port = cmp.Or(r.Port, usual[r.Scheme], port)
	to := from
	to.RawPath = escapeURL(from.RawPath, "")
	to.User, to.Scheme, to.Host = nil, cmp.Or(r.Scheme, from.Scheme), cmp.Or(r.Host, from.Host)
	if strings.Contains(to.Host, ":") {
		to.Host = "[" + to.Host + "]"
	}
	if port != usual[to.Scheme] {
		to.Host += ":" + strconv.Itoa(port)
	}
	if r.Path != nil {
		r.Path.Apply(&to, m)
	}
	return to.String()
}

// Mirror is a backend that gets a copy of Numerator in Denominator requests. Its answers are dropped.
type Mirror struct {
	Backend                Backend
	Numerator, Denominator int
}

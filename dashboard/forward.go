package dashboard

import (
	"bytes"
	"net/http"
	"slices"
	"strings"

	"k8s.io/apiserver/pkg/endpoints/responsewriter"
)

// serveSandboxedLink serves a link on a peer, which has one origin for all: the pod's page
// runs in a sandbox, without cookies. Its own files are of another origin to it, so it needs CORS.
func (s *server) serveSandboxedLink(w http.ResponseWriter, r *http.Request) {
	id, rest, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, linkPath), "/")
	w = responsewriter.WrapForHTTP1Or2(&headerEditor{ResponseWriter: w, edit: func(h http.Header) {
		confineHeader(h, scripted)
		for _, name := range []string{"Origin", "Methods", "Headers"} {
			h.Set("Access-Control-Allow-"+name, "*")
		}
	}})
	if r.Method == http.MethodOptions && r.Header.Get("Access-Control-Request-Method") != "" {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	r.Header.Del("Cookie")
	s.forwardToPort(w, r, linkedPath{id: id, prefix: linkPath + id, path: "/" + rest})
}

// linkedPath is what the URL of a request to a link says.
type linkedPath struct {
	id     string
	prefix string // what the browser has before path
	path   string // as the pod knows it
}

// forwardToPort passes r on to the port of a link, through the API.
func (s *server) forwardToPort(w http.ResponseWriter, r *http.Request, at linkedPath) {
	l := s.links.findLink(at.id, findClient(r))
	if l == nil {
		http.Error(w, "This link has expired or was created on another machine. Create a new one in the dashboard.", http.StatusNotFound)
		return
	}
	if slices.Contains(strings.Split(at.path, "/"), "..") {
		http.Error(w, "The path is outside this link.", http.StatusBadRequest)
		return
	}
	out := l.credential.authenticateRequest(r, l.target+at.path)
	out.Header.Del("Accept-Encoding") // pages are rewritten
	rewriter := &prefixRewriter{ResponseWriter: w, from: l.target, to: at.prefix}
	s.passToAPI(responsewriter.WrapForHTTP1Or2(rewriter), out)
	rewriter.writePending()
}

// prefixRewriter replaces the prefix that the API puts before the paths in redirects and in HTML
// by the link's own. It implements responsewriter.UserProvidedDecorator.
type prefixRewriter struct {
	http.ResponseWriter

	from, to string
	isHTML   bool
	pending  []byte // the end of what was written, which may be the beginning of from
}

// Unwrap implements responsewriter.UserProvidedDecorator.
func (p *prefixRewriter) Unwrap() http.ResponseWriter { return p.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (p *prefixRewriter) WriteHeader(code int) {
	h := p.Header()
	if to := h.Get("Location"); to != "" {
		h.Set("Location", strings.Replace(to, p.from, p.to, 1))
	}
	if p.isHTML = strings.HasPrefix(h.Get("Content-Type"), "text/html") && h.Get("Content-Encoding") == ""; p.isHTML {
		h.Del("Content-Length")
	}
	h.Set("Referrer-Policy", "same-origin") // the URL is the secret
	p.ResponseWriter.WriteHeader(code)
}

// Write implements http.ResponseWriter.
func (p *prefixRewriter) Write(data []byte) (int, error) {
	if !p.isHTML {
		return p.ResponseWriter.Write(data)
	}
	text := bytes.ReplaceAll(slices.Concat(p.pending, data), []byte(p.from), []byte(p.to))
	done := max(0, len(text)-len(p.from)+1)
	p.pending = text[done:]
	if _, err := p.ResponseWriter.Write(text[:done]); err != nil {
		return 0, err
	}
	return len(data), nil
}

func (p *prefixRewriter) writePending() {
	if len(p.pending) > 0 {
		_, _ = p.ResponseWriter.Write(p.pending) // the client has gone
	}
}

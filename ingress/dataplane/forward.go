package dataplane

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httputil"
	"slices"
	"strconv"
	"strings"

	"skein.dev/skein/ingress/route"
)

// rewriteRequest prepares the request to the pod: it has the client's own host, and says who the
// client is. What the client says about that itself is not believed.
func rewriteRequest(p *httputil.ProxyRequest) {
	c := findCall(p.In.Context())
	if c == nil {
		return
	}
	v, h := c.visit, p.Out.Header
	p.Out.URL = c.target // the proxy has dropped what it cannot parse of the query
	p.Out.Host = cmp.Or(c.Expand(c.backend.Filters.Host, v), p.In.Host)
	c.replaceClaims(h)
	h.Set("X-Forwarded-For", v.Client.String())
	h.Set("X-Real-Ip", v.Client.String())
	h.Set("X-Forwarded-Host", p.In.Host)
	h.Set("X-Forwarded-Proto", v.Scheme)
	h.Set("X-Forwarded-Scheme", v.Scheme)
	h.Set("X-Forwarded-Port", strconv.Itoa(v.Port))
	if c.Owner.Kind == route.KindIngress {
		h.Set("X-Scheme", v.Scheme)
	}
	if prefix := c.Options.ForwardedPrefix; prefix != "" {
		h.Set("X-Forwarded-Prefix", c.Expand(prefix, v))
	}
	route.EditHeader(h, c.backend.Filters.Request)
	if host := h.Get("Host"); host != "" { // a filter has set it
		p.Out.Host = host
	}
	dropHTTPUpgrades(h)
	if c.dropClaims(p.Out.Trailer); len(p.Out.Trailer) > 0 && p.Out.Body != nil {
		p.Out.Body = &trailed{p.Out.Body, p.In.Trailer, p.Out.Trailer}
		p.Out.ContentLength, p.Out.TransferEncoding = -1, []string{"chunked"} // HTTP/1.1 has no other place for them
	}
}

// vouchForHeader has the pod get these values of a header, or none, in place of the client's.
func (c *call) vouchForHeader(name string, values ...string) {
	if c.vouched == nil {
		c.vouched = http.Header{}
	}
	c.vouched[http.CanonicalHeaderKey(name)] = values
	if plain := route.NormalizeHeader(name); c.vouched[plain] == nil {
		c.vouched[plain] = nil // dropClaims looks for this spelling
	}
}

// vouchForRequestID gives a request an X-Request-ID like that of ingress-nginx, unless it has one.
func (c *call) vouchForRequestID() {
	if c.visit.RequestID = c.visit.Request.Header.Get("X-Request-Id"); c.visit.RequestID == "" {
		c.visit.RequestID = fmt.Sprintf("%016x%016x", rand.Uint64(), rand.Uint64())
	}
	c.vouchForHeader("X-Request-Id", c.visit.RequestID)
}

// setHSTS tells a client that has come by HTTPS to keep to it, if the port is to, and reports whether it has.
func (c *call) setHSTS(h http.Header) bool {
	if c.settings.HSTS == "" || c.visit.Scheme != "https" {
		return false
	}
	h.Set("Strict-Transport-Security", c.settings.HSTS)
	return true
}

// replaceClaims puts what has been vouched for in the place of what the client says.
func (c *call) replaceClaims(h http.Header) {
	c.dropClaims(h)
	for name, values := range c.vouched {
		if len(values) > 0 {
			h[name] = values
		}
	}
}

// dropClaims removes what a client says of itself in the place of a proxy or a login server.
func (c *call) dropClaims(h http.Header) {
	for name := range h {
		plain := route.NormalizeHeader(name)
		if _, vouched := c.vouched[plain]; vouched || c.Withholds(c.backend, plain) {
			delete(h, name)
		}
	}
}

// trailed is the body of a request whose trailers, as far as they were announced, are passed on at its end.
type trailed struct {
	io.ReadCloser

	from, to http.Header
}

// Read implements io.Reader.
func (t *trailed) Read(p []byte) (int, error) {
	n, err := t.ReadCloser.Read(p)
	if errors.Is(err, io.EOF) {
		for name := range t.to {
			t.to[name] = t.from[name]
		}
		t.to = nil // it is the transport's from now on
	}
	return n, err // the transport looks for the end
}

// listUpgrades returns the protocols that a header offers, in lower case.
func listUpgrades(h http.Header) []string {
	return strings.Fields(strings.ToLower(strings.ReplaceAll(strings.Join(h["Upgrade"], " "), ",", " ")))
}

// dropHTTPUpgrades removes a wish for a protocol that carries further requests: these would be past all rules.
func dropHTTPUpgrades(h http.Header) {
	if slices.ContainsFunc(listUpgrades(h), func(protocol string) bool {
		name, _, _ := strings.Cut(protocol, "/")
		return name == "h2c" || name == "h2" || name == "http" || name == "tls"
	}) {
		h.Del("Upgrade")
	}
}

// rewriteAnswer is called when a pod begins to answer.
func rewriteAnswer(resp *http.Response) error {
	c := findCall(resp.Request.Context())
	if c == nil {
		return nil
	}
	if c.status = resp.StatusCode; c.status == http.StatusSwitchingProtocols {
		c.liftDeadline()
		if chosen := resp.Header.Get("Upgrade"); slices.Contains(listUpgrades(resp.Request.Header), strings.ToLower(chosen)) {
			resp.Request.Header.Set("Upgrade", chosen) // the proxy wants the two equal, but a client may offer several
		}
	}
	c.watchSilence(resp)
	c.passCookies(resp)
	if c.setHSTS(c.answer) { // again: an answer with status 1xx empties the header
		resp.Header.Del("Strict-Transport-Security")
	}
	c.backend.Filters.CORS.SetHeaders(resp.Header, resp.Request.Header)
	route.EditHeader(resp.Header, c.backend.Filters.Response)
	c.answer["Content-Type"] = nil // the pod's is added to it; without one the server would guess
	return nil
}

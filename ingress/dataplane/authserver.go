package dataplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/route"
)

// authTimeout is how long the server of an auth-url may take, unless the Ingress has a proxy-read-timeout.
const authTimeout = time.Minute

// maxAuthHeader bounds the bytes of the headers that are set for that server: each may repeat the client's many times.
const maxAuthHeader = 8 * maxHeader

var (
	errNoAuthRule = errors.New("no Ingress of the same host serves it")
	errAuthDots   = errors.New(`its path contains ".."`)
	errAuthHeader = errors.New("its request headers are too large")
)

// verdict is the answer of an auth-url. As an http.ResponseWriter it drops the body.
type verdict struct {
	status  int
	header  http.Header // as it was when the status came
	pending http.Header
}

// Header implements http.ResponseWriter.
func (v *verdict) Header() http.Header { return v.pending }

// WriteHeader implements http.ResponseWriter.
func (v *verdict) WriteHeader(status int) {
	if v.status == 0 && status >= http.StatusOK {
		v.status, v.header = status, v.pending.Clone()
	}
}

// Write implements http.ResponseWriter.
func (*verdict) Write(p []byte) (int, error) { return len(p), nil }

// checkWithServer reports whether the server of an auth-url lets a request in. If not it has been answered.
func (h *handler) checkWithServer(w http.ResponseWriter, r *http.Request, c *call) bool {
	a := c.Options.Access.Server
	if r.Header.Get("X-Sent-From") == route.SentFrom { // it could go round for ever
		refuseRequest(w, r, "the Ingress denies all requests: an auth-url points to an Ingress that has an auth-url itself", http.StatusInternalServerError)
		return false
	}
	ctx, cancel := context.WithTimeout(r.Context(), cmp.Or(c.Options.Timeout, authTimeout))
	defer cancel()
	v, err := h.askServer(ctx, c)
	if err != nil {
		h.log.DebugContext(ctx, "auth-url failed", "ingress", c.Owner.String(), "err", err)
		refuseRequest(w, r, "the Ingress denies all requests: its auth-url cannot be reached", http.StatusInternalServerError)
		return false
	}
	if v.status/100 == 2 {
		for _, name := range a.Passed {
			c.vouchForHeader(name, v.header.Values(name)...)
		}
		c.cookies = v.header["Set-Cookie"]
		return true
	}
	signIn := v.status == http.StatusUnauthorized && a.SignIn != ""
	if signIn || a.AlwaysSetCookie {
		w.Header()["Set-Cookie"] = v.header["Set-Cookie"]
	}
	switch {
	case signIn:
		w.Header().Set("Location", c.Expand(a.SignIn, c.visit))
		w.WriteHeader(http.StatusFound)
	case v.status == http.StatusUnauthorized, v.status == http.StatusForbidden:
		w.Header()["Www-Authenticate"] = v.header["Www-Authenticate"]
		refuseRequest(w, r, http.StatusText(v.status), v.status)
	default:
		refuseRequest(w, r, fmt.Sprintf("the Ingress denies all requests: its auth-url returned status %d", v.status), http.StatusInternalServerError)
	}
	return false
}

// askServer asks the server as a backend of type ExternalName would be. That may lead to no address of a
// machine; so a host that these very Ingresses serve is asked by its rule, with the rights of the client.
func (h *handler) askServer(ctx context.Context, c *call) (*verdict, error) {
	a := c.Options.Access.Server
	r, err := newAuthRequest(ctx, c)
	if err != nil {
		return nil, err
	}
	v := route.Visit{Request: r, Client: c.visit.Client, Scheme: c.Expand(a.Scheme, c.visit), Host: cmp.Or(a.Backend.Host, c.visit.Host), Port: ingressclass.HTTPPort}
	if v.Scheme == "https" {
		v.Port = ingressclass.HTTPSPort
	}
	r.Host = cmp.Or(r.Header.Get("Host"), v.URLHost()) // an auth-snippet may have set it
	rule, stranger := c.table.FindAuthRule(c.Rule, v.Host, r, c.settings.LoginNamespaces)
	inner := &call{Rule: rule, visit: v, table: c.table, targets: c.targets, settings: c.settings}
	switch served := a.Backend.Host == "" || (rule != nil || stranger) && int(a.Backend.Port.Number) == v.Port &&
		c.targets.findEndpoints(c.nameBackend(&a.Backend)).Outside && h.backends.daemon.leadsInside(ctx, v.Host); { // else anybody could claim the name
	case served && stranger:
		h.backends.daemon.tell(feed.Trouble{Owner: c.Owner, Backend: c.nameBackend(c.backend), Refused: feed.ErrStranger})
		return nil, feed.ErrStranger
	case served && rule == nil:
		return nil, errNoAuthRule
	case served:
		answer := &verdict{pending: http.Header{}}
		h.serveRule(answer, r, inner)
		return answer, ctx.Err()
	}
	inner.Rule, inner.backend = &route.Rule{Owner: c.Owner, Options: route.Options{Protocol: strings.ToUpper(v.Scheme)}}, &a.Backend
	r, end := inner.begin(r)
	defer end()
	resp, err := h.backends.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.ContentLength > 0 {
		_, _ = io.CopyN(io.Discard, resp.Body, 8<<10) // so that the connection serves again
	}
	return &verdict{status: resp.StatusCode, header: resp.Header}, nil
}

// newAuthRequest returns the request for the server of an auth-url: the client's headers, and no body.
func newAuthRequest(ctx context.Context, c *call) (*http.Request, error) {
	a, from, target := c.Options.Access.Server, c.visit.Request, c.FindAuthTarget(c.visit)
	if target == nil {
		return nil, errAuthDots
	}
	told := &call{Rule: c.Rule, vouched: c.vouched.Clone()}
	for _, name := range []string{
		"Connection", "Keep-Alive", "Proxy-Authorization", "Proxy-Connection", "Te", "Upgrade", "Http2-Settings", "Expect", "Content-Length", "Host",
		"Access-Control-Request-Method", // the 204 for a preflight is no yes
	} {
		told.vouchForHeader(name)
	}
	told.vouchForHeader("User-Agent", from.UserAgent()) // else package http names itself
	size := 0
	for _, f := range a.Headers {
		value := c.Expand(f.Value, c.visit)
		if size += len(value); size > maxAuthHeader {
			return nil, errAuthHeader
		}
		if value != "" {
			told.vouchForHeader(f.Name, value)
		} else {
			told.vouchForHeader(f.Name)
		}
	}
	told.vouchForHeader("X-Sent-From", route.SentFrom)
	r := &http.Request{Method: a.Method, URL: target, Header: from.Header.Clone(), Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, TLS: from.TLS}
	told.replaceClaims(r.Header)
	return r.WithContext(ctx), nil
}

// passCookies adds those of the auth-url's server to the pod's answer, as nginx's add_header does.
func (c *call) passCookies(resp *http.Response) {
	if len(c.cookies) > 0 && (c.Options.Access.Server.AlwaysSetCookie || slices.Contains([]int{200, 201, 204, 206, 301, 302, 303, 304, 307, 308}, resp.StatusCode)) {
		resp.Header["Set-Cookie"] = append(resp.Header["Set-Cookie"], c.cookies...)
	}
}

package ingress

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	corelisters "k8s.io/client-go/listers/core/v1"

	"skein.dev/skein/ingress/route"
)

// handler answers the requests of clients from outside by the present table.
type handler struct {
	table atomic.Pointer[route.Table]
	proxy *httputil.ReverseProxy
	door  doorkeeper
	// hasCertificate reports whether a host has one of its own.
	hasCertificate func(host string) bool
	metrics        *Metrics
	log            *slog.Logger
}

func newHandler(to http.RoundTripper, secrets corelisters.SecretLister, metrics *Metrics, log *slog.Logger) *handler {
	h := &handler{door: doorkeeper{secrets: secrets}, metrics: metrics, log: log}
	h.table.Store(route.NewTable(nil))
	h.proxy = &httputil.ReverseProxy{Transport: to, Rewrite: rewriteRequest, ModifyResponse: noteAnswer, ErrorHandler: h.answerError, ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug)}
	return h
}

// ServeHTTP implements http.Handler.
func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Opaque != "" { // as "x:http://host/path": rules would see no path, and the pod that one
		http.Error(w, "the request's target is no path", http.StatusBadRequest)
		return
	}
	host := nameHost(r.Host)
	rule := h.table.Load().Find(host, r.URL.Path)
	if rule == nil {
		http.Error(w, "no Ingress leads "+host+r.URL.Path+" anywhere", http.StatusNotFound)
		return
	}
	if o := rule.Options; r.TLS == nil && (o.ForceHTTPS || o.PreferHTTPS && h.hasCertificate(host)) {
		to := *r.URL
		to.Scheme, to.Host = "https", host
		http.Redirect(w, r, to.String(), http.StatusPermanentRedirect)
		return
	}
	if answerPreflight(w, r, rule.Options.CORS) || !h.door.letIn(w, r, rule.Options.Access) || answerRedirect(w, r, rule.Options) {
		return
	}
	if limit := rule.Options.MaxBody; limit > 0 {
		if r.ContentLength > limit {
			http.Error(w, fmt.Sprintf("the request has more than %d bytes", limit), http.StatusRequestEntityTooLarge)
			return
		}
		r.Body = http.MaxBytesReader(w, r.Body, limit)
	}
	dropForeignUpgrades(r.Header)
	began := time.Now()
	r, end := beginCall(r, rule)
	defer func() { end(); h.metrics.countRequest(rule, findCall(r.Context()).status, time.Since(began)) }()
	h.proxy.ServeHTTP(w, r)
}

// noteAnswer is called when a pod begins to answer.
func noteAnswer(resp *http.Response) error {
	if c := findCall(resp.Request.Context()); c != nil {
		c.status = resp.StatusCode
		c.watchSilence(resp)
	}
	return nil
}

// answerRedirect sends the client elsewhere if the Ingress wants that.
func answerRedirect(w http.ResponseWriter, r *http.Request, o route.Options) bool {
	switch {
	case o.Redirect != "":
		http.Redirect(w, r, o.Redirect, o.RedirectCode)
	case o.AppRoot != "" && r.URL.Path == "/":
		http.Redirect(w, r, o.AppRoot, http.StatusFound)
	default:
		return false
	}
	return true
}

// nameHost returns the name in a Host header, which may have a port.
func nameHost(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	if a, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil {
		return a.String()
	}
	return host
}

// rewriteRequest prepares the request to the pod: it has the client's own host, and says who the
// client is. What the client says about that itself is not believed.
func rewriteRequest(p *httputil.ProxyRequest) {
	c := findCall(p.In.Context())
	if c == nil {
		return
	}
	p.Out.Host = cmp.Or(c.Options.Host, p.In.Host)
	dropClaims(p.Out.Header)
	p.SetXForwarded()
	scheme, port := "http", HTTPPort
	if p.In.TLS != nil {
		scheme, port = "https", HTTPSPort
	}
	p.Out.Header.Set("X-Forwarded-Scheme", scheme)
	p.Out.Header.Set("X-Forwarded-Port", strconv.Itoa(port))
	if client, _, err := net.SplitHostPort(p.In.RemoteAddr); err == nil {
		p.Out.Header.Set("X-Real-Ip", client)
	}
	if to := c.RewritePath(p.In.URL.Path); to != p.In.URL.Path {
		p.Out.URL.Path, p.Out.URL.RawPath = to, ""
	}
}

// dropClaims removes what a client says of itself in the place of a proxy. To many programs, such as
// those behind WSGI and FastCGI, X_Real_Ip is the same header as X-Real-Ip.
func dropClaims(h http.Header) {
	for name := range h {
		switch plain := strings.ReplaceAll(strings.ToLower(name), "_", "-"); {
		case plain == "forwarded", plain == "x-real-ip", strings.HasPrefix(plain, "x-forwarded-"):
			delete(h, name)
		}
	}
}

func (h *handler) answerError(w http.ResponseWriter, r *http.Request, err error) {
	var large *http.MaxBytesError
	code := http.StatusBadGateway
	switch {
	case errors.As(err, &large):
		code = http.StatusRequestEntityTooLarge
	case errors.Is(err, errNoEndpoint):
		code = http.StatusServiceUnavailable
	case errors.Is(context.Cause(r.Context()), errMachineDied):
	case errors.Is(context.Cause(r.Context()), errSilent):
		code = http.StatusGatewayTimeout
	case r.Context().Err() != nil:
		return // the client has gone
	}
	if c := findCall(r.Context()); c != nil {
		c.status = code
	}
	h.log.DebugContext(r.Context(), "request failed", "host", r.Host, "path", r.URL.Path, "err", err)
	http.Error(w, http.StatusText(code), code)
}

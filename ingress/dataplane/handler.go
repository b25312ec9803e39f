package dataplane

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/http/httpguts"

	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/ingress/route"
)

// handler answers the requests of clients from outside.
type handler struct {
	proxy       *httputil.ReverseProxy
	backends    *backends
	door        doorkeeper
	limiter     route.Limiter
	authorities authorityCache
	certs       *certificates
	metrics     *requestCounts
	accessLog   *slog.Logger // nil: there is none
	log         *slog.Logger
}

func newHandler(to *backends, certs *certificates, m *requestCounts, log *slog.Logger) *handler {
	h := &handler{door: doorkeeper{secrets: certs.secrets, comparing: make(chan struct{}, 1)}, certs: certs, metrics: m, log: log}
	h.backends, h.authorities.secrets = to, certs.secrets
	h.proxy = &httputil.ReverseProxy{
		Transport: to, Rewrite: rewriteRequest, ModifyResponse: rewriteAnswer, ErrorHandler: h.answerError, BufferPool: &buffers{},
		ErrorLog: slog.NewLogLogger(h.log.Handler(), slog.LevelDebug),
	}
	return h
}

// buffers implements httputil.BufferPool: else each answer, however short, makes 32 KiB of garbage.
type buffers struct{ pool sync.Pool }

type buffer = [32 << 10]byte

// Get implements httputil.BufferPool.
func (b *buffers) Get() []byte {
	if one, ok := b.pool.Get().(*buffer); ok {
		return one[:]
	}
	return new(buffer)[:]
}

// Put implements httputil.BufferPool.
func (b *buffers) Put(one []byte) { b.pool.Put((*buffer)(one)) }

// serveRequest answers a request that has come to a port.
func (h *handler) serveRequest(w http.ResponseWriter, r *http.Request, port *servedPort) {
	r.URL.Path = cmp.Or(r.URL.Path, "/") // of "GET http://host": rules must see what the pod gets
	visit, known := port.settings.Proxies.FindClient(newVisit(r, port.Number))
	c := &call{visit: visit, targets: port.targets, settings: &port.settings}
	c.setHSTS(w.Header())
	if h.accessLog != nil {
		rec := &recorder{ResponseWriter: w}
		w = rec
		defer h.logRequest(rec, r, c, time.Now())
	}
	if !known {
		refuseRequest(w, r, "X-Forwarded-For must contain only IP addresses", http.StatusBadRequest)
		return
	}
	if c.table = findTable(w, r, port.Port, c.visit.Host); c.table == nil {
		return
	}
	if c.Rule = c.table.Find(c.visit.Host, r); c.Rule == nil {
		refuseRequest(w, r, "no Ingress or route matches "+c.visit.Host+r.URL.Path, http.StatusNotFound)
		return
	}
	if fault := port.settings.Proxies.Fault; fault != "" && c.Options.Access.ListsAddresses() {
		refuseRequest(w, r, "the Ingress denies all requests: "+fault, http.StatusServiceUnavailable)
		return
	}
	if c.Owner.Kind == route.KindIngress {
		if r.Method == http.MethodTrace || r.Method == http.MethodConnect { // as in nginx: TRACE would show what a login server tells the pod
			refuseRequest(w, r, http.StatusText(http.StatusMethodNotAllowed), http.StatusMethodNotAllowed)
			return
		}
		c.vouchForRequestID()
	}
	h.serveRule(w, r, c)
}

func newVisit(r *http.Request, port int) route.Visit {
	v := route.Visit{Request: r, Client: readAddress(r.RemoteAddr), Scheme: "http", Host: nameHost(r.Host), Port: port}
	if r.TLS != nil {
		v.Scheme = "https"
	} else if p, ok := r.Context().Value(connKey{}).(*proxied); ok && p.to.Port() == ingressclass.HTTPSPort { // the proxy has ended TLS
		v.Scheme, v.Port = "https", ingressclass.HTTPSPort
	}
	return v
}

// readAddress returns the address of a connection's end, as ranges have it.
func readAddress(hostPort string) netip.Addr {
	at, _ := netip.ParseAddrPort(hostPort) // package net has written it
	return at.Addr().Unmap().WithZone("")
}

// serveRule answers a request as its rule says. Redirects come before guards, as in nginx.
func (h *handler) serveRule(w http.ResponseWriter, r *http.Request, c *call) {
	began := time.Now()
	if h.answerRedirect(w, c) {
		return
	}
	c.backend = c.chooseBackend(r)
	cors := &c.backend.Filters.CORS
	if cors.SetHeaders(w.Header(), r.Header); cors.IsPreflight(r) {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	leave, ok := h.admitRequest(w, r, c)
	if !ok {
		return
	}
	defer leave()
	clear(w.Header()) // those of CORS were for a refusal
	c.setHSTS(w.Header())
	if answerWithoutPod(w, r, c) {
		return
	}
	if c.target = c.FindTarget(c.visit, c.backend); c.target == nil {
		refuseRequest(w, r, `the rewritten path contains ".."`, http.StatusBadRequest)
		return
	}
	if limit := c.Options.MaxBody; limit > 0 {
		if r.ContentLength > limit {
			refuseRequest(w, r, fmt.Sprintf("the request is larger than %d bytes", limit), http.StatusRequestEntityTooLarge)
			return
		}
		r.Body = http.MaxBytesReader(w, r.Body, limit)
	}
	dropHTTPUpgrades(r.Header)
	defer c.countLoad()()
	r, end := c.begin(r)
	defer func() { end(); h.metrics.countRequest(c, time.Since(began)) }()
	c.answer = w.Header()
	h.proxy.ServeHTTP(w, r)
}

// findTable returns the table of the listener for a request's host; nil: the request has been answered.
func findTable(w http.ResponseWriter, r *http.Request, port *route.Port, host string) *route.Table {
	switch l := port.FindListener(host); {
	case r.URL.Opaque != "": // as "x:http://host/path": rules would see no path, and the pod that one
		refuseRequest(w, r, "the request target is not a path", http.StatusBadRequest)
	case !isHost(r.Host):
		refuseRequest(w, r, "the request's host is not a valid name or address with an optional port", http.StatusBadRequest)
	case l == nil || l.Closed:
		refuseRequest(w, r, "no listener serves "+host, http.StatusNotFound)
	case r.TLS != nil && (l != port.FindListener(r.TLS.ServerName) || l.Protocol != route.HTTPS): // RFC 9110, 7.4
		refuseRequest(w, r, "the connection was made for another host", http.StatusMisdirectedRequest)
	case r.TLS != nil && l.ClientAuth == tls.RequireAndVerifyClientCert && len(r.TLS.VerifiedChains) == 0:
		w.Header().Set("Connection", "close")
		refuseRequest(w, r, "the connection was opened before a client certificate became required", http.StatusMisdirectedRequest)
	default:
		return l.Table
	}
	return nil
}

// chooseBackend returns the backend of the rule that gets the request: where chance would decide, the one
// with the pod that the client's cookie names.
func (c *call) chooseBackend(r *http.Request) *route.Backend {
	rule, drawn := c.Rule, false
	chosen := rule.ChooseBackend(r, func(n int) int { drawn = true; return rand.IntN(n) })
	if !drawn || rule.Options.Cookie.Name == "" {
		return chosen
	}
	for i := range rule.Backends {
		b := &rule.Backends[i]
		if b.Weight > 0 && findPod(r, rule.Options.Cookie, c.targets.findEndpoints(c.nameBackend(b)).All) >= 0 {
			return b
		}
	}
	return chosen
}

// answerWithoutPod answers a request that its route redirects, or has no backend for.
func answerWithoutPod(w http.ResponseWriter, r *http.Request, c *call) bool {
	f := &c.backend.Filters
	switch {
	case f.Redirect != nil:
		from := *r.URL
		from.Scheme, from.Host = c.visit.Scheme, c.visit.Host
		w.Header().Set("Location", f.Redirect.Locate(from, c.visit.Port, c.Match.Path))
		f.CORS.SetHeaders(w.Header(), r.Header)
		route.EditHeader(w.Header(), f.Response)
		w.WriteHeader(f.Redirect.Code)
	case c.backend.Service.Name != "":
		return false
	default:
		refuseRequest(w, r, "the route has no usable backend", http.StatusInternalServerError)
	}
	return true
}

// answerRedirect sends the client elsewhere, or to TLS, if the Ingress wants that.
func (h *handler) answerRedirect(w http.ResponseWriter, c *call) bool {
	v, o := c.visit, &c.Options
	to, code := c.FindRedirect(v)
	if code == 0 && v.Scheme == "http" && (o.ForceHTTPS || o.PreferHTTPS && h.certs.hasCertificate(c.table, v.Host)) {
		to, code = "https://"+v.URLHost()+v.Target(), http.StatusPermanentRedirect
	}
	if code != 0 {
		w.Header().Set("Location", to)
		w.WriteHeader(code)
	}
	return code != 0
}

// isHost reports whether a Host header can stand in a URL. HTTP/2 lets "host:80/public?" in, by which
// the server of an auth-url would judge another path than the pod gets.
func isHost(host string) bool {
	_, port, _ := net.SplitHostPort(host) // it may have none
	return httpguts.ValidHostHeader(host) && strings.Trim(port, "0123456789") == ""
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

func (h *handler) answerError(w http.ResponseWriter, r *http.Request, err error) {
	var large *http.MaxBytesError
	code := http.StatusBadGateway
	switch {
	case errors.As(err, &large):
		code = http.StatusRequestEntityTooLarge
	case errors.Is(err, errNoEndpoint):
		code = http.StatusServiceUnavailable
	case errors.Is(context.Cause(r.Context()), errMachineDied):
	case errors.Is(context.Cause(r.Context()), errSilent), errors.Is(context.Cause(r.Context()), errDeadline):
		code = http.StatusGatewayTimeout
	case r.Context().Err() != nil:
		return // the client has gone
	}
	if c := findCall(r.Context()); c != nil {
		c.status = code
	}
	h.log.DebugContext(r.Context(), "request failed", "host", r.Host, "path", r.URL.Path, "err", err)
	refuseRequest(w, r, http.StatusText(code), code)
}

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
	"strconv"
	"strings"
	"sync"
	"time"

	"skein.dev/skein/ingress/route"
)

// handler answers the requests of clients from outside.
type handler struct {
	proxy     *httputil.ReverseProxy
	door      doorkeeper
	certs     *certificates
	metrics   *requestCounts
	accessLog *slog.Logger // nil: there is none
	log       *slog.Logger
}

func newHandler(to *backends, certs *certificates, m *requestCounts, log *slog.Logger) *handler {
	h := &handler{door: doorkeeper{secrets: certs.secrets, comparing: make(chan struct{}, 1)}, certs: certs, metrics: m, log: log}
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
	c, began := &call{port: port.Number, targets: port.targets}, time.Now()
	if h.accessLog != nil {
		rec := &recorder{ResponseWriter: w}
		w = rec
		defer h.logRequest(rec, r, c, began)
	}
	host := nameHost(r.Host)
	table := findTable(w, r, port.Port, host)
	if table == nil {
		return
	}
	if c.Rule = table.Find(host, r); c.Rule == nil {
		refuseRequest(w, r, "no Ingress or route leads "+host+r.URL.Path+" anywhere", http.StatusNotFound)
		return
	}
	if o := &c.Options; r.TLS == nil && (o.ForceHTTPS || o.PreferHTTPS && h.certs.hasCertificate(table, host)) {
		to := *r.URL
		to.Scheme, to.Host = "https", host
		http.Redirect(w, r, to.String(), http.StatusPermanentRedirect)
		return
	}
	c.backend = c.chooseBackend(r)
	if cors := &c.backend.Filters.CORS; cors.IsPreflight(r) {
		cors.SetHeaders(w.Header(), r.Header)
		w.WriteHeader(http.StatusNoContent)
		return
	}
	if !h.door.letIn(w, r, c.Options.Access) || answerRedirect(w, r, &c.Options) || answerWithoutPod(w, r, c, host) {
		return
	}
	if limit := c.Options.MaxBody; limit > 0 {
		if r.ContentLength > limit {
			refuseRequest(w, r, fmt.Sprintf("the request has more than %d bytes", limit), http.StatusRequestEntityTooLarge)
			return
		}
		r.Body = http.MaxBytesReader(w, r.Body, limit)
	}
	dropForeignUpgrades(r.Header)
	defer c.countLoad()()
	r, end := c.begin(r)
	defer func() { end(); h.metrics.countRequest(c, time.Since(began)) }()
	h.proxy.ServeHTTP(w, r)
}

// findTable returns the table of the listener for a request's host; nil: the request has been answered.
func findTable(w http.ResponseWriter, r *http.Request, port *route.Port, host string) *route.Table {
	switch l := port.FindListener(host); {
	case r.URL.Opaque != "": // as "x:http://host/path": rules would see no path, and the pod that one
		refuseRequest(w, r, "the request's target is no path", http.StatusBadRequest)
	case l == nil || l.Closed:
		refuseRequest(w, r, "no listener serves "+host, http.StatusNotFound)
	case r.TLS != nil && (l != port.FindListener(r.TLS.ServerName) || l.Protocol != route.HTTPS): // RFC 9110, 7.4
		refuseRequest(w, r, "the connection was made for another host", http.StatusMisdirectedRequest)
	case r.TLS != nil && l.ClientAuth == tls.RequireAndVerifyClientCert && len(r.TLS.VerifiedChains) == 0:
		w.Header().Set("Connection", "close")
		refuseRequest(w, r, "the connection was made before a client certificate was needed", http.StatusMisdirectedRequest)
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
func answerWithoutPod(w http.ResponseWriter, r *http.Request, c *call, host string) bool {
	f := &c.backend.Filters
	switch {
	case f.Redirect != nil:
		from := *r.URL
		if from.Scheme, from.Host = "http", host; r.TLS != nil {
			from.Scheme = "https"
		}
		w.Header().Set("Location", f.Redirect.Locate(from, c.port, c.Match.Path))
		f.CORS.SetHeaders(w.Header(), r.Header)
		route.EditHeader(w.Header(), f.Response)
		w.WriteHeader(f.Redirect.Code)
	case c.backend.Service.Name != "":
		return false
	default:
		refuseRequest(w, r, "the route has no backend that can be used", http.StatusInternalServerError)
	}
	return true
}

// rewriteAnswer is called when a pod begins to answer.
func rewriteAnswer(resp *http.Response) error {
	c := findCall(resp.Request.Context())
	if c == nil {
		return nil
	}
	if c.status = resp.StatusCode; c.status == http.StatusSwitchingProtocols {
		c.liftDeadline()
	}
	c.watchSilence(resp)
	c.backend.Filters.CORS.SetHeaders(resp.Header, resp.Request.Header)
	route.EditHeader(resp.Header, c.backend.Filters.Response)
	return nil
}

// answerRedirect sends the client elsewhere if the Ingress wants that.
func answerRedirect(w http.ResponseWriter, r *http.Request, o *route.Options) bool {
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
	p.Out.Host = cmp.Or(c.backend.Filters.Host, p.In.Host)
	dropClaims(p.Out.Header)
	p.SetXForwarded()
	p.Out.Header.Set("X-Forwarded-Scheme", p.Out.Header.Get("X-Forwarded-Proto"))
	p.Out.Header.Set("X-Forwarded-Port", strconv.Itoa(c.port))
	if client, _, err := net.SplitHostPort(p.In.RemoteAddr); err == nil {
		p.Out.Header.Set("X-Real-Ip", client)
	}
	if to := c.RewritePath(p.In.URL.Path); to != p.In.URL.Path {
		p.Out.URL.Path, p.Out.URL.RawPath = to, ""
	}
	if edit := c.backend.Filters.Path; edit != nil {
		edit.Apply(p.Out.URL, c.Match.Path)
	}
	route.EditHeader(p.Out.Header, c.backend.Filters.Request)
	if host := p.Out.Header.Get("Host"); host != "" { // a filter has set it
		p.Out.Host = host
	}
	dropForeignUpgrades(p.Out.Header)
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

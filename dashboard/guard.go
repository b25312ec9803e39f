package dashboard

import (
	"net/http"
	"strings"

	"k8s.io/apiserver/pkg/endpoints/responsewriter"
)

// The Content-Security-Policies of what others have written. Both give a page an origin of its
// own, which equals no other (HTML, "sandboxing").
const (
	inert    = "sandbox; frame-ancestors 'none'"
	scripted = "sandbox allow-scripts allow-forms allow-modals allow-downloads allow-popups; frame-ancestors 'none'"
)

// Guard protects users who reach api with a browser. Pods, nodes and aggregated APIs answer
// with HTML of their own from the API's origin: it is shown, but runs no script. A request that
// another site has caused may not use the browser's client certificate.
func Guard(api http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case !needsGuard(r):
			api.ServeHTTP(w, r)
		case hasCertificate(r) && isCrossOrigin(r):
			writeStatus(w, http.StatusForbidden, "another site may not use this browser's client certificate")
		default:
			api.ServeHTTP(confineResponse(w, inert), r)
		}
	})
}

// needsGuard reports whether r is a browser's, and has no credential or one that the browser adds by
// itself. Behind `kubectl proxy` the credential and the origin are the proxy's, and applications
// work as they do with upstream. A script of another origin could claim that only after a CORS
// preflight, which confineResponse lets fail; and it is not believed where the browser names it.
func needsGuard(r *http.Request) bool {
	if r.Header.Get("Sec-Fetch-Mode") == "cors" && isCrossOrigin(r) {
		return true
	}
	if r.Header.Get("Sec-Fetch-Site") == "" && !strings.HasPrefix(r.UserAgent(), "Mozilla/") {
		return false // Origin alone is no sign: WebSocket libraries send any
	}
	isProxied := hasCertificate(r) && r.Header.Get("X-Forwarded-For") != ""
	return !isProxied && !strings.HasPrefix(r.Header.Get("Authorization"), "Bearer ")
}

// IsBrowserWithCertificate reports whether r comes straight from a browser, with a client certificate that any
// page may have made it show. Servers without a [Guard] refuse that.
func IsBrowserWithCertificate(r *http.Request) bool { return hasCertificate(r) && needsGuard(r) }

func hasCertificate(r *http.Request) bool { return r.TLS != nil && len(r.TLS.PeerCertificates) > 0 }

// confineResponse returns a writer whose response has the policy, and no header that has an effect
// on the rest of the origin.
func confineResponse(w http.ResponseWriter, policy string) http.ResponseWriter {
	return responsewriter.WrapForHTTP1Or2(&headerEditor{ResponseWriter: w, edit: func(h http.Header) { confineHeader(h, policy) }})
}

// confineHeader keeps only the headers that describe the response itself, and sets the policy.
func confineHeader(h http.Header, policy string) {
	for name := range h {
		switch name {
		case "Content-Type", "Content-Length", "Content-Encoding", "Content-Disposition", "Content-Language", "Content-Range",
			"Accept-Ranges", "Date", "Etag", "Last-Modified", "Location", "Retry-After", "Vary", "Warning", "Audit-Id",
			"Connection": // the API's own, against strangers: a pod's does not pass its proxy
		default:
			delete(h, name)
		}
	}
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-store")
}

// headerEditor edits the header of a response at the moment when it is sent. To set it
// beforehand is not enough: httputil.ReverseProxy clears it after each 1xx response of a pod.
// It implements responsewriter.UserProvidedDecorator and http.Flusher.
type headerEditor struct {
	http.ResponseWriter

	edit func(http.Header)
	sent bool
}

// Unwrap implements responsewriter.UserProvidedDecorator.
func (e *headerEditor) Unwrap() http.ResponseWriter { return e.ResponseWriter }

// WriteHeader implements http.ResponseWriter. It drops 1xx responses.
func (e *headerEditor) WriteHeader(code int) {
	if e.sent || code < http.StatusOK {
		return
	}
	e.sent = true
	e.edit(e.Header())
	e.ResponseWriter.WriteHeader(code)
}

// Write implements http.ResponseWriter.
func (e *headerEditor) Write(p []byte) (int, error) {
	e.WriteHeader(http.StatusOK)
	return e.ResponseWriter.Write(p)
}

// Flush implements http.Flusher.
func (e *headerEditor) Flush() {
	e.WriteHeader(http.StatusOK)
	_ = http.NewResponseController(e.ResponseWriter).Flush() // the next write fails, too
}

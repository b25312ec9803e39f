package ingress

import (
	"cmp"
	"log/slog"
	"net/http"
	"time"
)

// recorder notes what a client is answered.
type recorder struct {
	http.ResponseWriter

	status int
	bytes  int64
}

// WriteHeader implements http.ResponseWriter.
func (r *recorder) WriteHeader(status int) {
	r.status = status
	r.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (r *recorder) Write(p []byte) (int, error) {
	n, err := r.ResponseWriter.Write(p)
	r.bytes += int64(n)
	return n, err //nolint:wrapcheck // the proxy looks at it
}

// Unwrap lets http.ResponseController flush and hijack.
func (r *recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// logRequest writes a line of the access log. It leaves out the query, which often has secrets.
func (h *handler) logRequest(w *recorder, r *http.Request, c *call, began time.Time) {
	attrs := []slog.Attr{
		slog.String("client", r.RemoteAddr), slog.String("method", r.Method), slog.String("host", clip(r.Host)), slog.String("path", clip(r.URL.EscapedPath())),
		slog.String("protocol", r.Proto), slog.Bool("tls", r.TLS != nil), slog.Int("status", cmp.Or(w.status, c.status, statusClientGone)),
		slog.Int64("bytes", w.bytes), slog.Float64("seconds", time.Since(began).Seconds()), slog.String("userAgent", clip(r.UserAgent())),
	}
	if c.Rule != nil {
		if c.Options.Unlogged {
			return
		}
		attrs = append(attrs, slog.String("kind", c.Owner.Kind), slog.String("name", c.Owner.String()))
	}
	if c.pod != "" {
		attrs = append(attrs, slog.String("service", c.backend.Service.String()), slog.String("pod", c.pod))
	}
	h.accessLog.LogAttrs(r.Context(), slog.LevelInfo, "request", attrs...)
}

// clip bounds what a client has written, so that one request cannot push all others out of the log.
func clip(text string) string { return text[:min(len(text), 1024)] }

package dataplane

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"slices"
	"sync/atomic"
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
	return n, err // the proxy looks at it
}

// Unwrap lets http.ResponseController flush and hijack.
func (r *recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// logRequest writes a line of the access log. It leaves out the query, which often has secrets.
func (h *handler) logRequest(w *recorder, r *http.Request, c *call, began time.Time) {
	client := r.RemoteAddr
	if c.visit.Client != readAddress(client) { // a proxy has named it, without a port
		client = netip.AddrPortFrom(c.visit.Client, 0).String()
	}
	attrs := []slog.Attr{
		slog.String("client", client), slog.String("method", r.Method), slog.String("host", clipText(r.Host)), slog.String("path", clipText(r.URL.EscapedPath())),
		slog.String("protocol", r.Proto), slog.Bool("tls", r.TLS != nil), slog.Int("status", cmp.Or(w.status, c.status, statusClientGone)),
		slog.Int64("bytes", w.bytes), slog.Float64("seconds", time.Since(began).Seconds()), slog.String("userAgent", clipText(r.UserAgent())),
	}
	if c.Rule != nil {
		if c.Options.Unlogged {
			return
		}
		attrs = append(attrs, slog.String("kind", c.Owner.Kind), slog.String("name", c.Owner.String()))
	}
	if id := c.visit.RequestID; id != "" {
		attrs = append(attrs, slog.String("requestId", clipText(id)))
	}
	if c.pod != "" {
		attrs = append(attrs, slog.String("service", c.backend.Service.String()), slog.String("pod", c.pod))
	}
	h.accessLog.LogAttrs(r.Context(), slog.LevelInfo, "request", attrs...)
}

// clipText bounds what a client has written, so that one request cannot push all others out of the log.
func clipText(text string) string { return text[:min(len(text), 1024)] }

// maxLines is how many lines wait for the access log's disk.
const maxLines = 4096

// lineQueue is the access log to those who write it. It never waits: a disk that hangs or is full costs
// lines, and no request.
type lineQueue struct {
	lines   chan []byte
	dropped atomic.Bool
}

// Write implements io.Writer.
func (q *lineQueue) Write(line []byte) (int, error) {
	select {
	case q.lines <- slices.Clone(line):
	default:
		q.dropped.Store(true)
	}
	return len(line), nil
}

// writeLines writes to the daemon until ctx ends, and warns now and then while lines are lost.
func (q *lineQueue) writeLines(ctx context.Context, to io.Writer, log *slog.Logger) {
	var warned time.Time
	batch := bufio.NewWriterSize(to, 64<<10) // under load the daemon wakes for many lines at once
	for {
		select {
		case <-ctx.Done():
			return
		case line := <-q.lines:
			_, err := batch.Write(line)
			if len(q.lines) == 0 {
				err = batch.Flush()
			}
			if err != nil { // the daemon has gone
				return
			}
			if q.dropped.Swap(false) && time.Since(warned) > warnAgainAfter {
				warned = time.Now()
				log.WarnContext(ctx, "access log lines were dropped: the disk is too slow")
			}
		}
	}
}

const warnAgainAfter = 10 * time.Minute

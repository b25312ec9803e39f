// Package compress compresses the API's large lists, in the place of Kubernetes' library: that uses Go's own deflate,
// which takes most of the time of such a list.
//
// Its invariant: once a client has decompressed an answer it has the same bytes as without this package.
package compress

import (
	"bytes"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/klauspost/compress/gzip"
	"k8s.io/apiserver/pkg/endpoints/request"
)

// minCompressed is the size from which on an answer is compressed: upstream's.
const minCompressed = 128 << 10

// Lists compresses large lists for clients that accept gzip. The request's context must have its RequestInfo.
func Lists(next http.Handler) http.Handler {
	writers := &sync.Pool{New: func() any {
		w, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // the level is valid
		return w
	}}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		info, ok := request.RequestInfoFrom(r.Context())
		if !ok || info.Verb != "list" || !acceptsGzip(r.Header.Get("Accept-Encoding")) {
			next.ServeHTTP(w, r)
			return
		}
		plain := r.WithContext(r.Context())
		plain.Header = r.Header.Clone()
		plain.Header.Del("Accept-Encoding")
		c := &compressor{ResponseWriter: w, writers: writers, status: http.StatusOK}
		next.ServeHTTP(c, plain)
		c.finishBody() // not after a panic: what was cut off must not look whole
	})
}

func acceptsGzip(header string) bool {
	return slices.ContainsFunc(strings.Split(header, ","), func(name string) bool { return strings.TrimSpace(name) == "gzip" })
}

// compressor holds an answer back until it knows whether that is large.
type compressor struct {
	http.ResponseWriter

	writers *sync.Pool
	status  int
	head    bytes.Buffer
	packed  *gzip.Writer // nil until it is large
}

func (c *compressor) WriteHeader(status int) { c.status = status }

func (c *compressor) Write(b []byte) (int, error) {
	if c.packed == nil && c.head.Len()+len(b) <= minCompressed {
		return c.head.Write(b)
	}
	if c.packed == nil {
		c.Header().Set("Content-Encoding", "gzip")
		c.Header().Add("Vary", "Accept-Encoding")
		c.Header().Del("Content-Length")
		c.ResponseWriter.WriteHeader(c.status)
		c.packed = c.writers.Get().(*gzip.Writer) // the pool has no other
		c.packed.Reset(c.ResponseWriter)
		if _, err := c.head.WriteTo(c.packed); err != nil {
			return 0, err
		}
	}
	return c.packed.Write(b)
}

// finishBody sends the rest. An error means that the client has gone.
func (c *compressor) finishBody() {
	if c.packed == nil {
		c.ResponseWriter.WriteHeader(c.status)
		_, _ = c.head.WriteTo(c.ResponseWriter)
		return
	}
	_ = c.packed.Close()
	c.packed.Reset(io.Discard)
	c.writers.Put(c.packed)
}

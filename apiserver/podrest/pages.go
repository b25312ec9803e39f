package podrest

import (
	"compress/flate"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	utilnet "k8s.io/apimachinery/pkg/util/net"
)

// maxPage bounds the bytes of a proxied HTML page, which is held in memory while its links are rewritten.
const maxPage = 8 << 20

// pageLimiter has HTML pages fail beyond maxPage. It decompresses them, so that this is their true size.
type pageLimiter struct{ next http.RoundTripper }

var _ utilnet.RoundTripperWrapper = pageLimiter{}

// WrappedRoundTripper implements utilnet.RoundTripperWrapper. By it upgrades find the dialer that checks addresses.
func (l pageLimiter) WrappedRoundTripper() http.RoundTripper { return l.next }

// RoundTrip implements http.RoundTripper.
func (l pageLimiter) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := l.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	kind, _, _ := strings.Cut(resp.Header.Get("Content-Type"), ";")
	if strings.TrimSpace(kind) != "text/html" || resp.Header.Get("Location") != "" { // it is not rewritten
		return resp, nil
	}
	var page io.Reader = resp.Body
	switch resp.Header.Get("Content-Encoding") {
	case "":
	case "gzip":
		if page, err = gzip.NewReader(page); err != nil {
			return nil, errors.Join(fmt.Errorf("read page: %w", err), resp.Body.Close())
		}
	case "deflate":
		page = flate.NewReader(page)
	default: // nor is this
		return resp, nil
	}
	resp.Header.Del("Content-Encoding")
	resp.Body = http.MaxBytesReader(nil, struct {
		io.Reader
		io.Closer
	}{page, resp.Body}, maxPage)
	return resp, nil
}

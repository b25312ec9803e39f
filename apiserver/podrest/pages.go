package podrest

import (
	"bytes"
	"compress/flate"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	utilnet "k8s.io/apimachinery/pkg/util/net"
)

const (
	// maxPage bounds the bytes of a proxied HTML page. It is held in memory until the client has it,
	// about pageCopies times: as it came, rewritten, and in the spare room of buffers.
	maxPage    = 4 << 20
	pageCopies = 4
)

// pageLimiter has HTML pages fail beyond maxPage, or beyond the request's share of the budget. It
// decompresses them, so that this is their true size.
type pageLimiter struct {
	next  http.RoundTripper
	share *proxyShare
}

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
	defer func(body io.Closer) { _ = body.Close() }(resp.Body) // only read
	// The library has put into these what it puts before each link.
	prefix := url.QueryEscape(r.Header.Get("X-Forwarded-Host") + r.Header.Get("X-Forwarded-Uri"))
	held := &heldPage{share: l.share, prefixBytes: len(prefix)}
	if _, err := io.Copy(held, page); err != nil {
		return nil, fmt.Errorf("read page: %w", err)
	}
	l.share.beginRewriting()
	resp.Body = held
	return resp, nil
}

// heldPage is a page in memory, paid for by a share of the budget.
type heldPage struct {
	share       *proxyShare
	prefixBytes int // by which a link grows
	text        bytes.Buffer
}

// Write implements io.Writer. Each = may begin a link.
func (p *heldPage) Write(data []byte) (int, error) {
	if p.text.Len()+len(data) > maxPage {
		return 0, fmt.Errorf("it is larger than %d MiB", maxPage>>20)
	}
	if err := p.share.takeBytes(pageCopies*len(data) + p.prefixBytes*bytes.Count(data, []byte("="))); err != nil {
		return 0, err
	}
	return p.text.Write(data)
}

// Read implements io.Reader.
func (p *heldPage) Read(data []byte) (int, error) { return p.text.Read(data) }

// Close implements io.Closer. The library calls it when it has rewritten the page.
func (p *heldPage) Close() error {
	p.text = bytes.Buffer{}
	p.share.endRewriting()
	return nil
}

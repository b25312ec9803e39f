package podrest

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/proxy"
	"k8s.io/streaming/pkg/httpstream"
)

// maxAnswerHeader bounds the header with which a pod or a kubelet answers, and the body of its
// refusal to upgrade.
const maxAnswerHeader = 32 << 10

// boundUpgrades returns h with a bound on the answers to upgrades.
func boundUpgrades(h *proxy.UpgradeAwareHandler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		own := *h
		if httpstream.IsUpgradeRequest(r) {
			own.Location, own.Transport = newUpgradeTransport(h.Location, h.Transport)
		}
		own.ServeHTTP(w, r)
	})
}

// newUpgradeTransport returns the URL and transport by which the libraries ask u for an upgrade. They read
// the answer from the connection by themselves, without any bound. So they are told that it is
// plain HTTP, and get a connection above TLS that has the bound.
func newUpgradeTransport(u *url.URL, transport http.RoundTripper) (*url.URL, http.RoundTripper) {
	plain := *u
	plain.Scheme = "http"
	return &plain, &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		conn, err := proxy.DialURL(ctx, u, transport)
		if err != nil {
			return nil, err
		}
		return &upgradeConn{Conn: conn, keepOpen: context.AfterFunc(ctx, func() { _ = conn.Close() })}, nil
	}}
}

// upgradeConn is a connection on which an upgrade is asked for. Until that is granted it ends with
// its request: a pod may never answer.
type upgradeConn struct {
	net.Conn

	keepOpen func() bool
	answer   io.Reader // once its header was read
}

// Read implements net.Conn.
func (c *upgradeConn) Read(p []byte) (int, error) {
	if c.answer == nil {
		var seen bytes.Buffer
		header := bufio.NewReader(io.TeeReader(io.LimitReader(c.Conn, maxAnswerHeader), &seen))
		resp, err := http.ReadResponse(header, nil) //nolint:bodyclose // the caller reads the body
		if err != nil {
			return 0, apierrors.NewServiceUnavailable(fmt.Sprintf("read the response header (at most %d KiB): %v", maxAnswerHeader>>10, err))
		}
		rest := io.LimitReader(c.Conn, maxAnswerHeader)
		if resp.StatusCode == http.StatusSwitchingProtocols {
			c.keepOpen()
			rest = c.Conn
		}
		c.answer = io.MultiReader(&seen, rest)
	}
	return c.answer.Read(p)
}

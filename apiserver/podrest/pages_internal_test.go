package podrest

import (
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/proxy"
)

func TestAProxiedPageIsBoundedByItsTrueSize(t *testing.T) {
	for size, fits := range map[int]bool{100: true, maxPage + 1: false} {
		pod := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/html; charset=utf-8")
			w.Header().Set("Content-Encoding", "gzip")
			page, _ := gzip.NewWriterLevel(w, gzip.HuffmanOnly)
			_, _ = io.WriteString(page, strings.Repeat("a", size))
			_ = page.Close()
		}))
		u, _ := url.Parse(pod.URL)
		rewriter := &proxy.Transport{RoundTripper: pageLimiter{pod.Client().Transport, &proxyShare{budget: &ProxyBudget{}}}}
		resp, err := rewriter.RoundTrip(&http.Request{URL: u, Header: http.Header{"Accept-Encoding": {"gzip"}}})
		if err == nil {
			if page, _ := io.ReadAll(resp.Body); len(page) != size {
				t.Errorf("got %d bytes of %d", len(page), size)
			}
			_ = resp.Body.Close()
		}
		if fits != (err == nil) {
			t.Errorf("a page of %d bytes: got %v", size, err)
		}
		pod.Close()
	}
}

package compress_test

import (
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"k8s.io/apiserver/pkg/endpoints/request"

	"skein.dev/skein/apiserver/compress"
)

func TestOnlyLargeListsAreCompressedAndNoByteChanges(t *testing.T) {
	var body string
	h := compress.Lists(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusGone)
		for part := range slices.Chunk([]byte(body), 1000) {
			_, _ = w.Write(part)
		}
	}))
	for _, row := range []struct {
		verb, accepts string
		size          int
		want          string
	}{
		{"list", "br, gzip", 1 << 20, "gzip"},
		{"list", "gzip", 3<<20 + 17, "gzip"},
		{"list", "", 3<<20 + 17, ""},
		{"list", "gzip", 128<<10 + 1, "gzip"},
		{"list", "gzip", 128 << 10, ""},
		{"list", "gzip", 0, ""},
		{"list", "gzip;q=0", 1 << 20, ""},
		{"watch", "gzip", 1 << 20, ""},
	} {
		body = strings.Repeat("0123456", row.size)[:row.size]
		w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(request.WithRequestInfo(t.Context(), &request.RequestInfo{Verb: row.verb}), http.MethodGet, "/", nil)
		r.Header.Set("Accept-Encoding", row.accepts)
		h.ServeHTTP(w, r)
		from, err := io.Reader(w.Body), error(nil)
		if row.want != "" {
			if from, err = gzip.NewReader(w.Body); err != nil {
				t.Fatalf("%+v: %v", row, err)
			}
		}
		if got, err := io.ReadAll(from); err != nil || string(got) != body || w.Code != http.StatusGone || w.Header().Get("Content-Encoding") != row.want {
			t.Errorf("%+v: status %d, %d bytes, headers %v, %v", row, w.Code, len(got), w.Header(), err)
		}
	}
}

// goneClient takes so many bytes.
type goneClient struct {
	http.ResponseWriter

	left int
}

func (c *goneClient) Write(b []byte) (int, error) {
	if c.left -= len(b); c.left < 0 {
		return 0, io.ErrClosedPipe
	}
	return len(b), nil
}

func TestAListEndsWithItsClientAndLeavesNoGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := httptest.NewRequestWithContext(request.WithRequestInfo(t.Context(), &request.RequestInfo{Verb: "list"}), http.MethodGet, "/", nil)
		r.Header.Set("Accept-Encoding", "gzip")
		compress.Lists(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if n, err := w.Write(make([]byte, 8<<20)); n > 1<<20 || err == nil {
				t.Errorf("%d bytes were taken: %v", n, err)
			}
		})).ServeHTTP(&goneClient{httptest.NewRecorder(), 100}, r)
	})
}

func TestWhatIsFlushedArrivesAtOnce(t *testing.T) {
	client := httptest.NewRecorder()
	compress.Lists(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "first")
		if err := http.NewResponseController(w).Flush(); err != nil || !client.Flushed || client.Body.String() != "first" {
			t.Errorf("the client has %q: %v", client.Body, err)
		}
	})).ServeHTTP(client, httptest.NewRequestWithContext(request.WithRequestInfo(t.Context(), &request.RequestInfo{Verb: "list"}), http.MethodGet, "/", nil))
}

package podrest

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/endpoints/handlers/responsewriters"
	"k8s.io/apiserver/pkg/endpoints/request"
)

type plainResponder struct{ w http.ResponseWriter }

func (plainResponder) Object(int, runtime.Object) {}

func (r plainResponder) Error(err error) {
	http.Error(r.w, err.Error(), int(responsewriters.ErrorToAPIStatus(err).Code))
}

// startProxy returns what sends a request with further header lines through the proxy to a pod with
// TLS. The first segment of its path is the namespace.
func startProxy(t *testing.T, serve http.HandlerFunc) (ask func(path, header string) net.Conn) {
	t.Helper()
	pod, budget := httptest.NewTLSServer(serve), &ProxyBudget{}
	t.Cleanup(pod.Close)
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		u, _ := url.Parse(pod.URL + "/page")
		transport := newPodTransport().(*http.Transport)
		transport.DialContext = new(net.Dialer).DialContext // that of pods refuses loopback
		ctx := request.WithNamespace(r.Context(), strings.Split(r.URL.Path, "/")[1])
		budget.newProxyHandler(u, transport, plainResponder{w}).ServeHTTP(w, r.WithContext(ctx))
	}))
	t.Cleanup(api.Close)
	return func(path, header string) net.Conn {
		conn, err := net.Dial("tcp", api.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: api\r\n%s\r\n", path, header)
		return conn
	}
}

func readAnswer(t *testing.T, conn net.Conn) (code int, body string) {
	t.Helper()
	in := bufio.NewReader(conn)
	resp, err := http.ReadResponse(in, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	if resp.StatusCode == http.StatusSwitchingProtocols {
		text, _ = io.ReadAll(in)
	}
	return resp.StatusCode, string(text)
}

const upgradeHeader = "Connection: Upgrade\r\nUpgrade: websocket\r\n"

func TestAPodsHeaderIsBoundedAndItsStreamIsNot(t *testing.T) {
	long := strings.Repeat("x", 1<<20)
	for _, row := range []struct {
		rule, header, answer string
		code, bytes          int
	}{
		{"a long stream", upgradeHeader, "101 Switching Protocols\r\n\r\n" + long, 101, len(long)},
		{"a refusal", upgradeHeader, "403 Forbidden\r\nContent-Length: 2\r\n\r\nno", 403, 2},
		{"a long header of an upgrade", upgradeHeader, "101 Switching Protocols\r\nX: " + long + "\r\n\r\n", 503, 0},
		{"a long header", "", "200 OK\r\nX: " + long + "\r\n\r\n", 503, 0},
	} {
		ask := startProxy(t, func(w http.ResponseWriter, _ *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack()
			fmt.Fprint(conn, "HTTP/1.1 ", row.answer)
			_ = conn.Close()
		})
		if code, body := readAnswer(t, ask("/a/page", row.header)); code != row.code || row.bytes > 0 && len(body) != row.bytes {
			t.Errorf("%s: got %d with %d bytes: %.100s", row.rule, code, len(body), body)
		}
	}
}

func TestOneNamespaceHasHalfOfTheProxiedRequests(t *testing.T) {
	const most = 256
	arrived, ended := make(chan bool, 2*most), make(chan bool, 2*most)
	ask := startProxy(t, func(_ http.ResponseWriter, r *http.Request) {
		if arrived <- true; r.Header.Get("Upgrade") != "" {
			<-r.Context().Done() // it never answers
			ended <- true
		}
	})
	var waiting []net.Conn
	for range most {
		waiting = append(waiting, ask("/a/page", upgradeHeader))
		<-arrived
	}
	for path, want := range map[string]int{"/a/page": http.StatusTooManyRequests, "/b/page": http.StatusOK} {
		if code, body := readAnswer(t, ask(path, "")); code != want {
			t.Fatalf("%s: got %d %s, want %d", path, code, body, want)
		}
	}
	for _, conn := range waiting {
		_ = conn.Close()
		<-ended
	}
	if code, body := readAnswer(t, ask("/a/page", "")); code != http.StatusOK {
		t.Errorf("after the clients have gone: got %d %s", code, body)
	}
}

func TestAPageCountsWithWhatItsLinksWillHave(t *testing.T) {
	ask := startProxy(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		fmt.Fprint(w, strings.Repeat("<a href=/x>", 10_000))
	})
	if code, body := readAnswer(t, ask("/a/page", "")); code != http.StatusOK || strings.Count(body, `<a href="/a/x">`) != 10_000 {
		t.Errorf("got %d %.100s", code, body)
	}
	if code, body := readAnswer(t, ask("/a/"+strings.Repeat("p", 5000)+"/page", "")); code != http.StatusServiceUnavailable {
		t.Errorf("with a long path: got %d and %d bytes", code, len(body))
	}
}

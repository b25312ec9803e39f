package dashboard_test

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"skein.dev/skein/dashboard"
)

// podPath is where fakeAPI forwards to a pod.
const podPath = "/api/v1/namespaces/shop/pods/web:80/proxy"

// serveFakeAPI authenticates as the API does, a certificate before a token, which is
// "token-of-NAME". It answers with the user and what else it was sent; its pod is hostile.
func serveFakeAPI(w http.ResponseWriter, r *http.Request) {
	user, known := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer token-of-")
	if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
		user, known = r.TLS.PeerCertificates[0].Subject.CommonName, true
	}
	switch {
	case !known:
		http.Error(w, "who?", http.StatusUnauthorized)
	case strings.HasSuffix(r.URL.Path, "/selfsubjectreviews"):
		_, _ = fmt.Fprintf(w, `{"status":{"userInfo":{"username":%q}}}`, user)
	case r.URL.Path == podPath+"/":
		w.WriteHeader(http.StatusEarlyHints)
		clear(w.Header()) // as httputil.ReverseProxy does
		for _, name := range []string{"Set-Cookie", "Service-Worker-Allowed", "Access-Control-Allow-Credentials", "Content-Security-Policy"} {
			w.Header().Set(name, "hostile=1")
		}
		w.Header().Set("Content-Type", "text/html")
		w.Header().Set("Location", podPath+"/next")
		w.WriteHeader(http.StatusOK)
		for _, c := range `<a href="` + podPath + `/next">` {
			_, _ = fmt.Fprintf(w, "%c", c)
		}
	default:
		h := r.Header
		_, _ = fmt.Fprint(w, user, " ", r.URL.RequestURI(), h.Get("Cookie"), h.Get("X-Skein-Session"), h.Get("Impersonate-User"), h.Get("Sec-Websocket-Protocol"))
	}
}

// peer serves the dashboard without a network, so in fake time too.
type peer struct{ http.Handler }

func newPeer() peer { return peer{dashboard.Wrap(http.HandlerFunc(serveFakeAPI))} }

// newBrowser returns a browser with the client certificate of a user; "": with none.
func (p peer) newBrowser(user string) *browser {
	b := &browser{origin: "https://peer:6443", address: "192.0.2.1:1234"}
	b.roundTrip = func(r *http.Request) (*http.Response, error) {
		r.RemoteAddr, r.TLS = b.address, &tls.ConnectionState{}
		if user != "" {
			r.TLS.PeerCertificates = []*x509.Certificate{{Subject: pkix.Name{CommonName: user}}}
		}
		w := httptest.NewRecorder()
		p.ServeHTTP(finalRecorder{w}, r)
		return w.Result(), nil
	}
	return b
}

// finalRecorder passes over 1xx responses, as clients do.
type finalRecorder struct{ *httptest.ResponseRecorder }

func (f finalRecorder) WriteHeader(code int) {
	if code >= http.StatusOK {
		f.ResponseRecorder.WriteHeader(code)
	}
}

// browser keeps the two parts of a session.
type browser struct {
	origin, address string
	roundTrip       func(*http.Request) (*http.Response, error)
	cookie, session string
}

type response struct {
	code   int
	header http.Header
	body   string
}

// send makes a request such as "GET /path". Headers are "Name: value"; without a value one is left out.
func (b *browser) send(t *testing.T, line, body string, headers ...string) response {
	t.Helper()
	method, path, _ := strings.Cut(line, " ")
	r, err := http.NewRequestWithContext(t.Context(), method, b.origin+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	usual := []string{"User-Agent: Mozilla/5.0", "Content-Type: application/json", "Cookie: " + b.cookie, "X-Skein-Session: " + b.session}
	for _, h := range append(usual, headers...) {
		name, value, _ := strings.Cut(h, ": ")
		if r.Header.Set(name, value); value == "" {
			r.Header.Del(name)
		}
	}
	if host := r.Header.Get("Host"); host != "" {
		r.Host = host
	}
	resp, err := b.roundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response{resp.StatusCode, resp.Header, string(text)}
}

func (r response) readField(name string) string {
	var fields map[string]any
	_ = json.Unmarshal([]byte(r.body), &fields) // the field is missing then
	text, _ := fields[name].(string)
	return text
}

// signIn asks for a session, and keeps what it gets.
func (b *browser) signIn(t *testing.T, token string, headers ...string) response {
	t.Helper()
	got := b.send(t, "POST /ui/api/session", fmt.Sprintf(`{"token":%q}`, token), headers...)
	b.cookie, _, _ = strings.Cut(got.header.Get("Set-Cookie"), ";")
	b.session = got.readField("session")
	return got
}

// makeLink returns the URL of a new link to the pod.
func (b *browser) makeLink(t *testing.T) string {
	t.Helper()
	got := b.send(t, "POST /ui/api/links", `{"namespace":"shop","resource":"pods","name":"web","port":80}`)
	if got.code != http.StatusCreated {
		t.Fatalf("make link: got %+v", got)
	}
	return got.readField("url")
}

func wantCode(t *testing.T, what string, got response, want int) {
	t.Helper()
	if got.code != want {
		t.Errorf("%s: got %d %q, want %d", what, got.code, got.body, want)
	}
}

func wantBody(t *testing.T, what string, got response, want string) {
	t.Helper()
	if got.body != want {
		t.Errorf("%s: got %d %q, want %q", what, got.code, got.body, want)
	}
}

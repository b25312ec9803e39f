package dashboard_test

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"testing"

	"k8s.io/client-go/transport"

	"skein.dev/skein/dashboard"
)

// startLocal runs what `skein ui` does for the user ann, and returns a browser and the codes that are shown.
func startLocal(t *testing.T) (*dashboard.Local, *browser, <-chan string) {
	t.Helper()
	api := httptest.NewServer(http.HandlerFunc(serveFakeAPI))
	t.Cleanup(api.Close)
	codes := make(chan string, 8)
	l, err := dashboard.OpenLocal(t.Context(), dashboard.LocalConfig{
		Server: &url.URL{Scheme: "http", Host: api.Listener.Addr().String()}, ShowCode: func(code string) { codes <- code },
		Transport: transport.NewBearerAuthRoundTripper("token-of-ann", api.Client().Transport),
	})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() { done <- l.Run(t.Context()) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return l, &browser{origin: strings.TrimSuffix(l.URL(), dashboard.Path), roundTrip: api.Client().Transport.RoundTrip}, codes
}

func TestLocalAdmitsOneBrowserForEachCode(t *testing.T) {
	_, b, codes := startLocal(t)
	code := <-codes
	wantCode(t, "no code", b.signIn(t, ""), http.StatusUnauthorized)
	wantCode(t, "a wrong one", b.signIn(t, "guess"), http.StatusUnauthorized)
	wantCode(t, "by a name that was rebound", b.signIn(t, code, "Host: evil.example"), http.StatusMisdirectedRequest)
	wantCode(t, "from another site", b.signIn(t, code, "Origin: http://127.0.0.1:1"), http.StatusForbidden)
	b.signIn(t, code)
	wantBody(t, "with the code", b.send(t, getPods, ""), "ann /api/v1/pods?limit=1")
	wantCode(t, "the API itself", b.send(t, "GET /api/v1/pods", ""), http.StatusNotFound)
	wantCode(t, "the code again", b.signIn(t, code), http.StatusUnauthorized)
	wantCode(t, "the next code", b.signIn(t, <-codes), http.StatusOK)

	forger := newPeer().newBrowser("") // anybody can seal a session
	forger.signIn(t, "token-of-ann")
	b.cookie, b.session = forger.cookie, forger.session
	wantCode(t, "a session that it has not made", b.send(t, getPods, ""), http.StatusUnauthorized)
}

func TestLocalAdmitsTheExpectedBrowserOnceByItsUser(t *testing.T) {
	l, b, _ := startLocal(t)
	l.ExpectBrowser(os.Getuid() + 1)
	wantCode(t, "another user's", b.signIn(t, ""), http.StatusUnauthorized)
	l.ExpectBrowser(os.Getuid())
	wantCode(t, "the user's", b.signIn(t, ""), http.StatusOK)
	wantCode(t, "a second one", b.signIn(t, ""), http.StatusUnauthorized)
}

func TestLocalLinkHasAnOriginOfItsOwn(t *testing.T) {
	_, b, codes := startLocal(t)
	b.signIn(t, <-codes)
	link, err := url.Parse(b.makeLink(t))
	if err != nil || !strings.HasSuffix(link.Hostname(), ".localhost") {
		t.Fatalf("got link %v, %v", link, err)
	}
	got := b.send(t, "GET /", "", "Host: "+link.Host)
	if got.body != `<a href="/next">` || got.header.Get("Set-Cookie") == "" {
		t.Errorf("got %+v, want the pod's page with its cookie", got)
	}
	wantBody(t, "the dashboard is not there", b.send(t, "GET /ui/", "", "Host: "+link.Host, "Cookie", "X-Skein-Session"), "ann "+podPath+"/ui/")
	wantCode(t, "a guessed name", b.send(t, "GET /", "", "Host: guess.localhost"), http.StatusNotFound)
}

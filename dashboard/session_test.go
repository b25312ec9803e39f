package dashboard_test

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"

	"skein.dev/skein/dashboard"
)

const getPods = "GET /ui/api/cluster/api/v1/pods?limit=1"

func TestSessionNeedsBothPartsAndTheOwnOrigin(t *testing.T) {
	p := newPeer()
	b, other := p.newBrowser("admin"), p.newBrowser("")
	other.signIn(t, "token-of-eve")
	login := b.signIn(t, "token-of-ann")
	if got := login.header.Get("Set-Cookie"); !strings.HasSuffix(got, "; Path=/ui/api/; HttpOnly; Secure; SameSite=Strict") {
		t.Errorf("got cookie %q", got)
	}
	wantBody(t, "the token outranks the certificate, and the API gets no part of the session", b.send(t, getPods, ""), "ann /api/v1/pods?limit=1")
	wantBody(t, "a WebSocket", b.send(t, getPods, "", "X-Skein-Session", "Origin: "+b.origin, "Sec-WebSocket-Protocol: v5, session.skein.dev."+b.session), "ann /api/v1/pods?limit=1v5")
	for header, want := range map[string]int{
		"Cookie":                     http.StatusUnauthorized,
		"X-Skein-Session":            http.StatusUnauthorized,
		"Cookie: " + other.cookie:    http.StatusUnauthorized,
		"Sec-Fetch-Site: same-site":  http.StatusForbidden,
		"Sec-Fetch-Site: cross-site": http.StatusForbidden,
		"Origin: https://peer:30443": http.StatusForbidden,
		"Origin: http://peer:6443":   http.StatusForbidden,
		"Origin: null":               http.StatusForbidden,
	} {
		wantCode(t, header, b.send(t, getPods, "", header), want)
	}
	wantCode(t, "the session outside of /ui/", other.send(t, "GET /api/v1/pods", ""), http.StatusUnauthorized)
	wantCode(t, "a form signs in", b.signIn(t, "token-of-eve", "Content-Type: text/plain"), http.StatusUnsupportedMediaType)
	wantCode(t, "another site signs in", b.signIn(t, "token-of-eve", "Origin: https://evil.example"), http.StatusForbidden)
}

func TestSessionHoldsAtAnyPeerForTwelveHours(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, later := newPeer().newBrowser(""), newPeer().newBrowser("")
		first.signIn(t, "token-of-ann")
		later.cookie, later.session = first.cookie, first.session
		time.Sleep(12*time.Hour - time.Second)
		wantCode(t, "before its end", later.send(t, getPods, ""), http.StatusOK)
		time.Sleep(2 * time.Second)
		wantCode(t, "after its end", later.send(t, getPods, ""), http.StatusUnauthorized)
	})
}

func TestSessionOfACertificateIsWorthNothingWithoutIt(t *testing.T) {
	p := newPeer()
	b, thief := p.newBrowser("admin"), p.newBrowser("")
	wantCode(t, "no certificate, no token", thief.signIn(t, ""), http.StatusUnauthorized)
	b.signIn(t, "")
	wantBody(t, "with it", b.send(t, getPods, ""), "admin /api/v1/pods?limit=1")
	thief.cookie, thief.session = b.cookie, b.session
	wantCode(t, "without it", thief.send(t, getPods, ""), http.StatusUnauthorized)
}

func TestAPIConfinesBrowsersAndNoOtherClients(t *testing.T) {
	b := newPeer().newBrowser("admin")
	got := b.send(t, "GET "+podPath+"/", "")
	if policy := got.header.Get("Content-Security-Policy"); !strings.HasPrefix(policy, "sandbox;") {
		t.Errorf("a pod's page has the policy %q", policy)
	}
	wantNoHostileHeader(t, got)
	for _, header := range []string{"Sec-Fetch-Site: cross-site", "Sec-Fetch-Site: same-site", "Origin: null", "Origin: http://peer:6443"} {
		wantCode(t, header, b.send(t, "POST /api/v1/pods", "", header), http.StatusForbidden)
	}
	for _, claim := range []string{"X-Forwarded-For: 127.0.0.1", "Authorization: Bearer junk"} {
		wantCode(t, claim, b.send(t, "POST /api/v1/pods", "", "Sec-Fetch-Site: cross-site", "Sec-Fetch-Mode: cors", claim), http.StatusForbidden)
	}
	for name, headers := range map[string][]string{
		"a WebSocket library": {"User-Agent: Go-http-client/1.1", "Origin: http://localhost"},
		"kubectl proxy":       {"X-Forwarded-For: 127.0.0.1", "Sec-Fetch-Site: same-site"},
	} {
		if got := b.send(t, "GET "+podPath+"/", "", headers...); got.header.Get("Set-Cookie") == "" {
			t.Errorf("%s: got %+v, want the pod's own response", name, got)
		}
	}
}

func wantNoHostileHeader(t *testing.T, got response) {
	t.Helper()
	for name, values := range got.header {
		if strings.Contains(strings.Join(values, ""), "hostile") {
			t.Errorf("the pod has set %s", name)
		}
	}
}

func TestUsersLearnOnlyOfNamespacesThatBindThem(t *testing.T) {
	var bindings []*rbacv1.RoleBinding
	bind := func(namespace string, s rbacv1.Subject) {
		bindings = append(bindings, &rbacv1.RoleBinding{ObjectMeta: metav1.ObjectMeta{Namespace: namespace}, Subjects: []rbacv1.Subject{s}})
	}
	bind("shop", rbacv1.Subject{Kind: "ServiceAccount", Name: "ci"})
	bind("shop", rbacv1.Subject{Kind: "Group", Name: "dev"})
	bind("lab", rbacv1.Subject{Kind: "ServiceAccount", Name: "ci", Namespace: "shop"})
	bind("bank", rbacv1.Subject{Kind: "ServiceAccount", Name: "ci"})
	bind("vault", rbacv1.Subject{Kind: "User", Name: "dev"})
	ctx := request.WithUser(t.Context(), &user.DefaultInfo{Name: "system:serviceaccount:shop:ci", Groups: []string{"dev"}})
	w := httptest.NewRecorder()
	dashboard.OwnNamespaces(slices.Values(bindings)).
		ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, dashboard.OwnNamespacesPath, nil))
	if got, want := w.Body.String(), `{"namespaces":["lab","shop"]}`+"\n"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// deadlineRecorder keeps the deadlines that a handler has set last.
type deadlineRecorder struct {
	*httptest.ResponseRecorder

	read, write time.Time
}

func (d *deadlineRecorder) SetReadDeadline(at time.Time) error  { d.read = at; return nil }
func (d *deadlineRecorder) SetWriteDeadline(at time.Time) error { d.write = at; return nil }

func TestStrangersHoldLittleAndNotForLong(t *testing.T) {
	p := newPeer()
	b := p.newBrowser("")
	wantCode(t, "a large header", b.signIn(t, "x", "Cookie: a="+strings.Repeat("a", 32<<10)), http.StatusRequestHeaderFieldsTooLarge)
	if got := b.send(t, getPods, ""); got.header.Get("Connection") != "close" {
		t.Errorf("a refusal leaves the connection open: %+v", got)
	}
	var last *deadlineRecorder
	b.roundTrip = func(r *http.Request) (*http.Response, error) {
		last = &deadlineRecorder{ResponseRecorder: httptest.NewRecorder()}
		p.ServeHTTP(last, r)
		return last.Result(), nil
	}
	if b.signIn(t, "token-of-ann"); last.read.IsZero() || last.write.IsZero() {
		t.Error("signing in has no deadline")
	}
	for _, line := range []string{getPods, "GET " + b.makeLink(t) + "a"} {
		if b.send(t, line, ""); !last.read.IsZero() || !last.write.IsZero() {
			t.Errorf("%s has a deadline, though it may last", line)
		}
	}
}

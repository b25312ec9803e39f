package dashboard_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestLinkLeadsToItsPortAndNowhereElse(t *testing.T) {
	p := newPeer()
	b := p.newBrowser("admin")
	b.signIn(t, "token-of-ann")
	link := b.makeLink(t)
	got := b.send(t, "GET "+link, "")
	wantBody(t, "a page", got, `<a href="`+link+`next">`)
	wantNoHostileHeader(t, got)
	policy := got.header.Get("Content-Security-Policy")
	if !strings.HasPrefix(policy, "sandbox ") || strings.Contains(policy, "same-origin") || got.header.Get("Location") != link+"next" {
		t.Errorf("got header %v", got.header)
	}
	wantBody(t, "as its maker, without cookies", b.send(t, "GET "+link+"a?b=c", "", "X-Skein-Session", "Impersonate-User: root"), "ann "+podPath+"/a?b=c")
	for _, path := range []string{"../../secrets", "%2e%2e/exec", "a/..%2f..%2fexec"} {
		wantCode(t, path, b.send(t, "GET "+link+path, ""), http.StatusBadRequest)
	}
	for _, target := range []string{`"resource":"nodes","name":"p1"`, `"resource":"pods","name":"web/exec?"`} {
		wantCode(t, target, b.send(t, "POST /ui/api/links", `{"namespace":"shop","port":80,`+target+`}`), http.StatusBadRequest)
	}
	elsewhere := p.newBrowser("")
	elsewhere.address = "192.0.2.2:1234"
	wantCode(t, "from another machine", elsewhere.send(t, "GET "+link, ""), http.StatusNotFound)
	elsewhere.signIn(t, "no good")
	wantCode(t, "by a stranger", elsewhere.send(t, "POST /ui/api/links", `{"namespace":"shop","resource":"pods","name":"web","port":80}`), http.StatusForbidden)
}

func TestLinkEndsWithItsHourOrItsSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newPeer().newBrowser("")
		b.signIn(t, "token-of-ann")
		old := b.makeLink(t)
		time.Sleep(59 * time.Minute)
		young := b.makeLink(t)
		time.Sleep(2 * time.Minute)
		wantCode(t, "after an hour", b.send(t, "GET "+old, ""), http.StatusNotFound)
		wantCode(t, "within its hour", b.send(t, "GET "+young, ""), http.StatusOK)
		if got := b.send(t, "DELETE /ui/api/session", "").header.Get("Set-Cookie"); !strings.Contains(got, "Max-Age=0") {
			t.Errorf("signing out sets the cookie %q", got)
		}
		wantCode(t, "after signing out", b.send(t, "GET "+young, ""), http.StatusNotFound)
	})
}

func TestLinksAreBoundedAndNoUserPushesOutAnothers(t *testing.T) {
	p := newPeer()
	ann, eve := p.newBrowser(""), p.newBrowser("")
	ann.signIn(t, "token-of-ann")
	eve.signIn(t, "token-of-eve")
	anns, eves := ann.makeLink(t), eve.makeLink(t)
	for range 16 {
		eve.makeLink(t)
	}
	wantCode(t, "the oldest of 17", eve.send(t, "GET "+eves, ""), http.StatusNotFound)
	for i := range 1024 - 17 {
		eve.signIn(t, fmt.Sprint("token-of-", i))
		eve.makeLink(t)
	}
	wantCode(t, "one too many", ann.send(t, "POST /ui/api/links", `{"namespace":"shop","resource":"pods","name":"web","port":80}`), http.StatusTooManyRequests)
	wantCode(t, "another user's", ann.send(t, "GET "+anns, ""), http.StatusOK)
}

func TestTheAccountsOfOneNamespaceLeaveLinksToOthers(t *testing.T) {
	b := newPeer().newBrowser("")
	for i := range 128 {
		b.signIn(t, fmt.Sprint("token-of-system:serviceaccount:shop:a", i))
		b.makeLink(t)
	}
	wantCode(t, "one too many", b.send(t, "POST /ui/api/links", `{"namespace":"shop","resource":"pods","name":"web","port":80}`), http.StatusTooManyRequests)
	b.signIn(t, "token-of-system:serviceaccount:shop2:a")
	b.makeLink(t)
}

package join

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/identity"
)

// FuzzJoin posts any bytes to where joiners are admitted, with any token;
// TOKEN stands for one that is good. The answer is a decision; nobody is let in without
// the token, and who is let in has a record and no authority.
func FuzzJoin(f *testing.F) {
	s := newJoinServer(f)
	token, err := s.Tokens.createToken(f.Context(), 1000, time.Hour, tokenClass{})
	if err != nil {
		f.Fatal(err)
	}
	_, requests := joinRequests(f, "p")
	good, err := json.Marshal(identity.JoinRequest{
		Name: "p", ServerID: "s", Addresses: []netip.Addr{netip.MustParseAddr("127.0.0.2")}, Port: 6443, Zone: "z", Requests: requests,
	})
	if err != nil {
		f.Fatal(err)
	}
	f.Add("TOKEN", good)
	f.Add(goodLookingToken, good)
	for _, change := range [][2]string{
		{`"zone":"z"`, `"zone":"not a label"`},
		{`"serverID":"s"`, `"serverID":"\u0000/.."`},
		{`"127.0.0.2"`, `"fe80::1%eth0"`},
		{`"name":"p"`, `"name":"P"`},
		{`6443`, `65536`},
		{`"zone":"z"`, `"apiOnly":true,"declines":["scheduler",""]`},
	} {
		f.Add("TOKEN", bytes.ReplaceAll(good, []byte(change[0]), []byte(change[1])))
	}
	f.Add("TOKEN", []byte(`{}`))
	f.Fuzz(func(t *testing.T, shown string, body []byte) {
		w := httptest.NewRecorder()
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, identity.JoinPath, bytes.NewReader(body))
		r.Header.Set("Authorization", "Bearer "+strings.ReplaceAll(shown, "TOKEN", token.String()))
		r.RemoteAddr = "127.0.0.1:54321"
		s.ServeHTTP(w, r)
		if w.Code >= http.StatusInternalServerError {
			t.Fatalf("%d %s", w.Code, w.Body)
		}
		known := s.joined(t)
		for _, p := range known {
			s.removePeer(t, p.Name)
		}
		if w.Code != http.StatusOK {
			if len(known) > 0 {
				t.Fatalf("refused with %d %s, but recorded as %+v", w.Code, w.Body, known[0].Spec)
			}
			return
		}
		var reply identity.JoinReply
		if err := json.Unmarshal(w.Body.Bytes(), &reply); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(shown, "TOKEN") || len(known) != 1 {
			t.Fatalf("let in with %q, %d records", shown, len(known))
		}
		for use, chain := range reply.Bundle.Certificates {
			leaf, err := identity.Pair{Chain: chain}.Leaf()
			if err != nil || leaf.IsCA || leaf.KeyUsage&x509.KeyUsageCertSign != 0 {
				t.Fatalf("certificate for %s: %v, %+v", use, err, leaf)
			}
		}
	})
}

const goodLookingToken = "skein1.abcdef.0123456789abcdef.e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

package access

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"testing"

	"k8s.io/apiserver/pkg/authentication/authenticatorfactory"
	"k8s.io/apiserver/pkg/authentication/request/headerrequest"
)

// Verifying each client's certificate twice made a GET three times as dear.
func TestOnlyWhoNamesAUserIsHeldAgainstTheFrontProxysAuthority(t *testing.T) {
	for name, want := range map[string]bool{"": false, "ann": true} {
		asked := false
		verify := func() (x509.VerifyOptions, bool) {
			asked = true
			return x509.VerifyOptions{}, false
		}
		fixed := headerrequest.StaticStringSlice{"X-Remote-User"}
		a := newFrontProxyAuthn(&authenticatorfactory.RequestHeaderConfig{
			UsernameHeaders: fixed, UIDHeaders: fixed, GroupHeaders: fixed, ExtraHeaderPrefixes: fixed, AllowedClientNames: fixed,
		}, verify)
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/api", nil)
		r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{{}}}
		r.Header.Set("X-Remote-User", name)
		if _, ok, _ := a.AuthenticateRequest(r); ok {
			t.Errorf("user %q: known without an authority", name)
		}
		if asked != want {
			t.Errorf("user %q: held against the authority: %t, want %t", name, asked, want)
		}
	}
}

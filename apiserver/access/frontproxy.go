package access

import (
	"net/http"

	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/authenticatorfactory"
	"k8s.io/apiserver/pkg/authentication/request/headerrequest"
	authx509 "k8s.io/apiserver/pkg/authentication/request/x509"
)

// frontProxyName is the common name of the certificate with which an API server
// passes requests on to another one.
const frontProxyName = "front-proxy-client"

// newRequestHeaderConfig names the headers in which a front proxy says for which user
// it asks.
func newRequestHeaderConfig() *authenticatorfactory.RequestHeaderConfig {
	fixed := func(v string) headerrequest.StringSliceProvider { return headerrequest.StaticStringSlice{v} }
	return &authenticatorfactory.RequestHeaderConfig{
		UsernameHeaders: fixed("X-Remote-User"), UIDHeaders: fixed("X-Remote-Uid"), GroupHeaders: fixed("X-Remote-Group"),
		ExtraHeaderPrefixes: fixed("X-Remote-Extra-"), AllowedClientNames: fixed(frontProxyName),
	}
}

// newFrontProxyAuthn knows the user in whose name a front proxy asks. Requests
// that name none, which are nearly all, are not held against the proxies'
// authority: verifying a certificate costs more than the rest of a GET.
func newFrontProxyAuthn(c *authenticatorfactory.RequestHeaderConfig, verify authx509.VerifyOptionFunc) authenticator.Request {
	proxied := headerrequest.NewDynamicVerifyOptionsSecure(verify, c.AllowedClientNames,
		c.UsernameHeaders, c.UIDHeaders, c.GroupHeaders, c.ExtraHeaderPrefixes)
	return authenticator.RequestFunc(func(r *http.Request) (*authenticator.Response, bool, error) {
		for _, name := range c.UsernameHeaders.Value() {
			if r.Header.Get(name) != "" {
				return proxied.AuthenticateRequest(r)
			}
		}
		return nil, false, nil
	})
}
